package transport

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"regexp"
	"strconv"
)

// unknownServer matches what an agent says about a server that is not alive, whether or not it exists.
var unknownServer = regexp.MustCompile(`(?i)^(?:rpc error: |RPC Error:: \d{3},)*unknown nomad server (\S+)`)

// explainMissing finds out whether a region or a server that an agent cannot find exists. Nomad uses
// the same message for one that is down and for one that never existed.
func (t *Transport) explainMissing(attempt *attempt, err error) error {
	req := attempt.request
	response, ok := errors.AsType[*StatusError](err)
	if !ok || attempt.agent == nil {
		return err
	}
	ctx := req.original.Context()
	region := cmp.Or(req.targetRegion(), req.jobRegion)
	explained := *response
	server := unknownServer.FindStringSubmatch(response.Message)
	switch {
	case server != nil && req.wasNomadConfirmed:
		if members := t.monitor.gossip(ctx, req); members.failed[server[1]] {
			explained.addNote(serverHasFailed)
		} else if members.isUnavailable {
			explained.addNote(serverMayBeDown)
		}
	case !isNoPath(err):
		return err
	case region == "" && req.route.isAgentEndpoint():
		// Such a request involves no other region, so this is a client agent whose configuration
		// names a region that its servers do not know.
		explained.addNote(regionIsMissing)
	case region == "", req.isMultiregion:
		// The missing region is the authoritative one, or any of those that the job names.
	case t.monitor.regionExists(ctx, req, region):
		explained.addNote(regionIsDown)
	case t.monitor.gossip(ctx, req).isComplete:
		explained.addNote(regionIsMissing)
	default:
		explained.Hint = "the region does not exist, or all its servers are down"
	}
	return &explained
}

// gossip is what an agent's list of members says. Unlike the list of regions, that list keeps
// servers that have failed. The zero value means that the list could not be read.
type gossip struct {
	regions    map[string]bool
	failed     map[string]bool // the names and IDs of the servers that have failed
	isComplete bool            // it is false if the agent has not joined the other servers yet

	isUnavailable bool // the list could not be read because of a temporary failure
}

// memberList is the part of an agent's list of members that the monitor reads.
type memberList struct {
	Members []struct {
		Name, Status string
		Tags         struct {
			Region string `json:"region"`
			ID     string `json:"id"`
			Expect string `json:"expect"`
		}
	}
}

func (list *memberList) gossip() gossip {
	summary := gossip{regions: map[string]bool{}, failed: map[string]bool{}, isComplete: len(list.Members) > 0}
	for _, member := range list.Members {
		summary.regions[member.Tags.Region] = true
		if member.Status == "failed" {
			summary.failed[member.Name] = true
			summary.failed[member.Tags.ID] = true
		}
		if expected, _ := strconv.Atoi(member.Tags.Expect); expected > 1 && len(list.Members) == 1 {
			summary.isComplete = false
		}
	}
	return summary
}

// membersProbe is the probe that reads the list of members with one token, and its last result.
type membersProbe struct {
	probe
	gossip gossip
}

// gossip returns a recent list of members. Only requests with the same token share it, because not
// every token may read it. Requests call it.
func (m *monitor) gossip(ctx context.Context, req *request) gossip {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.members, func(_ string, members *membersProbe) bool { return members.isDue(maxResultAge) })
	token := cmp.Or(req.callerToken, req.token)
	members := m.members[token]
	if members == nil {
		if m.members == nil { // Few Clients ever need it.
			m.members = map[string]*membersProbe{}
		}
		members = new(membersProbe)
		m.members[token] = members
		m.probeMembers(members, req)
	}
	for members.isRunning {
		if m.wait(ctx, req) != nil {
			return gossip{isUnavailable: true}
		}
	}
	return members.gossip
}

// probeMembers reads the list of members on behalf of a request.
func (m *monitor) probeMembers(members *membersProbe, req *request) {
	var list memberList
	probe := req.newProbe(membersPath, "")
	probe.region = ""
	probe.MaxSize = cmp.Or(req.config.MaxResponseSize, largeResponse)
	m.start(&members.probe, func() error { return m.fetchFromAgentInUse(probe, probeTimeout, &list) }, func() {
		members.gossip.isUnavailable = errors.Is(members.err, ErrUnavailable)
		if members.err == nil {
			members.gossip = list.gossip()
		}
	})
}

// regionExists reports whether a region is known to exist, because it has responded
// before or has servers in the list of members. Requests call it.
func (m *monitor) regionExists(ctx context.Context, req *request, name string) bool {
	note := func(isListed bool) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		state := m.leaderOf(name)
		state.exists = state.exists || isListed
		return state.exists
	}
	return note(false) || note(m.gossip(ctx, req).regions[name])
}
