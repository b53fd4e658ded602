package ops

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/watch"
)

// clusterSection returns the manifest's section with the files about the cluster and its regions. It
// also sets up the redactor, which needs the gossip keys, so it must run before any file is saved.
func (b *bundler) clusterSection(ctx context.Context) *bundleAgent {
	agent := b.client.Agent
	self, _ := agent.Self(ctx)
	keys, keysErr := agent.ListKeys(ctx)
	if keysErr != nil {
		keysErr = fmt.Errorf("gossip keys: %w", keysErr)
	}
	b.redactor = newRedactor(b.conn.token, keys, b.conn.secrets...)

	keyring := jsonPart("keyring.json", func(context.Context) (*nomad.Keyring, error) { return keys, keysErr })
	if hasUnencryptedGossip(self) {
		keyring.Skipped = "gossip is not encrypted"
	}
	parts := append(directParts(b.client),
		jsonPart("members.json", agent.Members),
		jsonPart("leader.json", b.client.Status.Leader),
		keyring,
	)
	for _, region := range b.cluster.Regions {
		client := b.conn.clientFor(b.cluster, region.Name)
		folder := "../region/" + safeFileName(region.Name) + "/"
		parts = append(parts, setRegion(region.Name, regionParts(client, folder))...)
	}
	return &bundleAgent{Name: "cluster", Folder: "cluster", Parts: parts}
}

func setRegion(region string, parts []*part) []*part {
	for _, p := range parts {
		p.region = region
	}
	return parts
}

// regionParts returns the files that describe the Raft peers, the nodes and the workloads of a region.
func regionParts(client *nomad.Client, folder string) []*part {
	const readJob = "read-job in all namespaces"
	return []*part{
		raftPart(client, folder),
		endpointPart(folder+"operator-autopilot-health.json", client, "/v1/operator/autopilot/health", "operator:read"),
		endpointPart(folder+"nodes.json", client, "/v1/nodes", "node:read"),
		endpointPart(folder+"jobs.json", client, "/v1/jobs", "list-jobs in all namespaces"),
		endpointPart(folder+"evaluations.json", client, "/v1/evaluations", readJob),
		endpointPart(folder+"allocations.json", client, "/v1/allocations", readJob),
		endpointPart(folder+"deployments.json", client, "/v1/deployments", readJob),
	}
}

// raftPart returns the file with a region's Raft configuration. That endpoint requires a management
// token, which nobody should need for a support case, so a refusal only skips the file. Autopilot's
// report lists the same servers.
func raftPart(client *nomad.Client, folder string) *part {
	raft := endpointPart(folder+"operator-raft.json", client, "/v1/operator/raft/configuration", "")
	fetch := raft.fetch
	raft.fetch = func(ctx context.Context, p *part) error {
		err := fetch(ctx, p)
		if acltoken.IsRefused(err) {
			p.Skipped = "it requires a management token"
			p.Notes = append(p.Notes, "operator-raft.json is left out, because "+p.Skipped)
		}
		// Unless the token is a management token, Nomad filters its lists without saying so. A proxy's
		// refusal has other words, and says nothing about the token.
		if acltoken.IsRefused(err) && responseContains(err, "Permission denied") {
			p.Notes = append(p.Notes, "the bundle has only the namespaces that the ACL token may read")
		}
		return err
	}
	return raft
}

// directParts returns the files that need a direct connection to an agent, because Nomad cannot
// forward the requests for them.
func directParts(client *nomad.Client) []*part {
	health := func(ctx context.Context) (*nomad.Health, error) { return client.Agent.Health(ctx) }
	metrics := func(ctx context.Context) (json.RawMessage, error) {
		var response json.RawMessage
		_, err := client.Do(ctx, &nomad.Request{Path: "/v1/metrics"}, &response)
		return response, err
	}
	return []*part{
		setEndpoint("/v1/agent/self", jsonPart("agent-self.json", client.Agent.Self)),
		setEndpoint("/v1/agent/health", jsonPart("agent-health.json", health)),
		setEndpoint("/v1/agent/schedulers", jsonPart("schedulers.json", client.Agent.Schedulers)),
		setEndpoint("/v1/metrics", jsonPart("metrics.json", metrics)),
	}
}

func setEndpoint(path string, p *part) *part {
	p.endpoint = path
	return p
}

// agentParts returns the files that a bundle contains for one agent.
func (b *bundler) agentParts(r route, requests *requestLog) []*part {
	var parts []*part
	switch {
	case requests.isNeeded(&r):
		parts = requests.confirmedParts(r)
	case r.directErr == nil:
		parts = directParts(r.client)
	default:
		// One failing placeholder stands for all the files that need a direct connection.
		fail := func(context.Context, *part) error { return r.directErr }
		parts = []*part{{File: "agent-self.json", fetch: fail}}
	}
	parts = append(parts,
		profilePart("goroutine_0000.prof", r, nomad.ProfileOptions{Type: nomad.ProfileGoroutine}),
		profilePart("goroutine-debug2_0000.txt", r, nomad.ProfileOptions{Type: nomad.ProfileGoroutine, Debug: 2}),
		profilePart("heap_0000.prof", r, nomad.ProfileOptions{Type: nomad.ProfileHeap}),
	)
	if b.opts.cpuDuration > 0 {
		cpu := nomad.ProfileOptions{Type: nomad.ProfileCPU, Duration: b.opts.cpuDuration}
		parts = append(parts, profilePart("profile_0000.prof", r, cpu))
	}
	parts = append(parts, hostPart(r))
	if b.opts.logDuration == 0 {
		return parts
	}
	parts = append(parts, liveLogPart(r, nomad.LogLevel(b.opts.logLevel), b.opts.logDuration))
	if b.opts.since.IsZero() {
		return parts
	}
	return append(parts, b.storedLogPart(r, requests))
}

// hostPart returns the file with information about an agent's machine.
func hostPart(r route) *part {
	return jsonPart("agent-host.json", func(ctx context.Context) (*nomad.Host, error) {
		host, err := r.client.Agent.Host(ctx, r.target)
		// The forwarding agent checks its own enable_debug too, but its error does not say which of
		// the two agents has refused.
		if r.directErr != nil && errors.Is(err, nomad.ErrPermissionDenied) && isDebugDisabled(ctx, r.client) {
			err = fmt.Errorf("%s forwards the request for host data, so it needs enable_debug too", r.client.Address())
		}
		return host, err
	})
}

// isDebugDisabled reports whether an agent has neither ACLs nor enable_debug, in which case it refuses
// all requests for debug data.
func isDebugDisabled(ctx context.Context, client *nomad.Client) bool {
	self, err := client.Agent.Self(ctx)
	return err == nil && !self.Config.ACL.Enabled && !self.Config.EnableDebug
}

// liveLogPart returns the file that records an agent's new log entries for the given duration.
func liveLogPart(r route, level nomad.LogLevel, duration time.Duration) *part {
	fetch := func(ctx context.Context, p *part) error {
		log, err := r.Monitor(ctx, nomad.MonitorOptions{Level: level})
		if err != nil {
			return err
		}
		// Closing the stream ends the loop below without an error.
		timer := time.AfterFunc(duration, func() { log.Close() })
		defer timer.Stop()
		for entry, err := range log.Entries() {
			if err != nil {
				return err
			}
			if err := p.addEntry(entry); err != nil {
				return err
			}
		}
		return nil
	}
	return &part{File: "monitor.log", isLog: true, fetch: fetch}
}

// storedLogPart returns the file with an agent's stored log entries since the time of -since.
func (b *bundler) storedLogPart(r route, requests *requestLog) *part {
	fetch := func(ctx context.Context, p *part) error {
		marking := &markingRoute{route: &r, requestLog: requests}
		err := b.addStoredLog(ctx, marking, p)
		return requests.confirm(ctx, &r, p, err, marking.answered...)
	}
	return &part{File: "monitor_export.log", isLog: true, fetch: fetch}
}

// addStoredLog appends an agent's stored log entries to a part.
func (b *bundler) addStoredLog(ctx context.Context, r *markingRoute, p *part) error {
	since := b.opts.since
	agentSince, _ := r.toAgentClock(ctx, since) // After an error, the local time has to do.
	// The clock was read from whichever agent received the request. If the route is forwarded, that
	// is another agent, so the offset is only reported for an agent that has responded itself.
	if note := clockNote(agentSince.Sub(since)); note != "" && r.self != nil {
		p.Notes = append(p.Notes, note)
	}
	opts := watch.LogOptions{
		Level:   nomad.LevelTrace,
		Target:  r.target,
		Service: b.opts.service,
	}
	for event, err := range watch.LogSince(ctx, r, agentSince, opts) {
		if event.Kind == watch.Entry {
			if err := p.addEntry(event.Entry); err != nil {
				return err
			}
			continue
		}
		// Any event other than an entry means that the stored log has ended.
		note := lateStartNote(event)
		mayLackEntries := errors.Is(event.Err, watch.ErrLogBeginsLater)
		if mayLackEntries && b.opts.hasSince {
			return errors.New(note)
		}
		if note != "" {
			p.Notes = append(p.Notes, note)
		}
		if mayLackEntries {
			// Nobody has asked for the default period, and the agent may just be younger than it.
			return nil
		}
		if err != nil {
			return err
		}
		return event.Err
	}
	return nil
}
