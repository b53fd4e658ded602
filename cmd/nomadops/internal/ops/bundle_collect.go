package ops

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"math"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/survey"
)

// maxConcurrentParts limits how many files of a bundle are fetched at the same time. Logs do not count.
const maxConcurrentParts = 100

// A bundler fetches the files of a bundle from the agents and writes them to the archive.
type bundler struct {
	opts    bundleOptions
	conn    *connection
	out     *printer
	cluster *survey.Cluster

	// client is connected to the agent that supplies the files about the cluster as a whole.
	client *nomad.Client

	// rootFolder is the folder in the archive that contains all files.
	rootFolder string

	redactor redactor

	// bytesLeft is the part of -max-size that no file has used yet.
	bytesLeft atomic.Int64

	// isTokenUnknown has a function for each region, which reports whether that region does not know
	// the ACL token. Each function asks its region at most once.
	isTokenUnknown map[string]func() bool

	archiveMu sync.Mutex
	archive   *tar.Writer
}

// collect writes all files to the archive, records them in the manifest, and writes the manifest last.
func (b *bundler) collect(ctx context.Context, m *manifest) error {
	routes, err := warmUp(ctx, b.conn, b.out, func() ([]route, error) { return b.selectAgents(ctx) })
	if err != nil {
		return err
	}
	b.isTokenUnknown = map[string]func() bool{}
	for _, region := range b.cluster.Regions {
		b.isTokenUnknown[region.Name] = sync.OnceValue(func() bool {
			return b.conn.token != "" && acltoken.IsUnknown(ctx, b.conn.clientFor(b.cluster, region.Name))
		})
	}

	// Listing the gossip keys waits for any hung server. The checks for hung agents run at the same
	// time, so that the operator learns the reason for the delay.
	hangErrs := make([]error, len(routes))
	var checks sync.WaitGroup
	for i := range routes {
		r := &routes[i]
		checks.Go(func() {
			hangErrs[i] = r.checkHang(ctx, b.opts.timeout)
			if hangErrs[i] != nil {
				b.out.note("%s: %s", r.name, hangErrs[i])
			}
			r.forwardIfBalanced(ctx)
		})
	}
	m.Agents = []*bundleAgent{b.clusterSection(ctx)}
	checks.Wait()

	for i, r := range routes {
		requests := b.newRequestLog(r.name)
		defer requests.close()
		m.Agents = append(m.Agents, b.agentSection(r, requests, hangErrs[i]))
		if r.directErr != nil {
			m.Direct = false
		}
	}
	for _, agent := range m.Agents {
		for _, p := range agent.Parts {
			p.File = path.Join(agent.Folder, p.File)
		}
	}
	b.out.note("collecting from %s", plural(m.agentCount(), "agent"))
	if err := b.saveAll(ctx, m.Agents); err != nil {
		return err
	}

	m.summarize()
	// The manifest is always written, even if the other files have used up -max-size.
	b.bytesLeft.Store(math.MaxInt64)
	return b.save(ctx, jsonPart("manifest.json", func(context.Context) (*manifest, error) { return m, nil }))
}

// selectAgents returns the routes to the agents that -server-id and -node-id select.
func (b *bundler) selectAgents(ctx context.Context) ([]route, error) {
	serverIDs := slices.DeleteFunc(slices.Clone(b.opts.serverIDs), func(id string) bool { return id == "none" })
	servers, err := serverRoutes(ctx, b.conn, b.cluster, serverIDs)
	if err != nil {
		return nil, err
	}
	nodeIDs := b.opts.nodeIDs
	if b.opts.demo && len(nodeIDs) == 0 {
		nodeIDs = []string{"all"}
	}
	nodes, err := nodeRoutes(ctx, b.conn, b.cluster, nodeIDs)
	// With -node-id all, a region that cannot list its nodes does not prevent the bundle. The manifest
	// shows the same error for that region's nodes.json.
	isPartialList := errors.Is(err, errCannotListNodes) && slices.Contains(nodeIDs, "all")
	if err != nil && !isPartialList {
		return nil, err
	}
	return append(servers, nodes...), nil
}

// agentSection returns the manifest's section for one agent. If hangErr is not nil, all of the agent's
// files fail at once with that error, instead of each waiting for the whole timeout.
func (b *bundler) agentSection(r route, requests *requestLog, hangErr error) *bundleAgent {
	agent := &bundleAgent{
		Name:      r.name,
		Status:    r.status,
		Address:   r.client.Address(),
		Folder:    path.Join(string(r.role), safeFileName(r.name)),
		Parts:     setRegion(r.region, b.agentParts(r, requests)),
		directErr: r.directErr,
		hung:      hangErr != nil,
	}
	if agent.hung {
		for _, p := range agent.Parts {
			p.fetch = func(context.Context, *part) error { return hangErr }
		}
	}
	return agent
}

// saveAll fetches and saves the files of all agents concurrently. It fails only if the archive cannot
// be written or the context ends.
func (b *bundler) saveAll(ctx context.Context, agents []*bundleAgent) error {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)
	progress := newBundleProgress(b.out, agents)
	stop := progress.start(ctx, max(b.opts.logDuration, b.opts.cpuDuration))
	defer stop()

	var parts []*part
	for _, agent := range agents {
		parts = append(parts, agent.Parts...)
	}
	slots := make(chan struct{}, maxConcurrentParts)
	inParallel(len(parts), func(i int) {
		p := parts[i]
		// Logs do not wait for a slot, so that the logs of all agents cover the same period.
		if !p.isLog {
			slots <- struct{}{}
			defer func() { <-slots }()
		}
		if err := b.save(ctx, p); err != nil {
			abort(err)
		}
		progress.markDone(p)
	})
	return context.Cause(ctx)
}

// save fetches one file and adds it to the archive. If the file cannot be fetched, the reason is
// recorded in the part. An error is only returned if the archive cannot be written.
func (b *bundler) save(ctx context.Context, p *part) error {
	if p.Skipped != "" {
		return nil
	}
	p.bytesLeft = &b.bytesLeft
	p.redactor = b.redactor
	defer func() { p.content = bytes.Buffer{} }()

	err := p.fetch(ctx, p)
	if isUnknown := b.isTokenUnknown[p.region]; acltoken.IsRefused(err) && isUnknown != nil && isUnknown() {
		// The usual advice to add a capability would be wrong, because the token is not valid at all.
		err = unknownTokenError(p.region)
		p.Skipped = ""
		p.Notes = nil
	}
	if errors.Is(err, nomad.ErrServerOnly) {
		p.Skipped = "the agent is not a server"
	}
	if p.Skipped != "" {
		return nil
	}
	if err != nil {
		p.Error = b.redactor.text(explainBriefly(err))
		p.denied = errors.Is(err, nomad.ErrPermissionDenied)
		// A truncated log is still useful, but any other incomplete file is dropped.
		if !p.isLog || p.content.Len() == 0 {
			b.bytesLeft.Add(int64(p.content.Len()))
			return nil
		}
	}

	p.Bytes = int64(p.content.Len())
	b.archiveMu.Lock()
	defer b.archiveMu.Unlock()
	header := &tar.Header{Name: path.Join(b.rootFolder, p.File), Mode: 0o600, Size: p.Bytes, ModTime: time.Now()}
	if err := b.archive.WriteHeader(header); err != nil {
		return err
	}
	_, err = p.content.WriteTo(b.archive)
	return err
}
