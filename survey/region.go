package survey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// MayStop returns nil if any one server of a region may be stopped now, such as the next one in a rolling restart. Otherwise its error
// has all reasons against that.
//
// The region needs a leader that responds, and one more server than it needs for a quorum. And all servers that it has had must be
// there: each is alive, votes, has responded to the leader after MayStop was called, and has stored what the leader had then. A server
// that has left counts too, until it is removed with nomad server force-leave -prune, because Nomad takes one that has died for one
// that has left. What cannot be found out is a reason too, such as an ACL token that the region does not know.
//
// A full disk shows when something is written, and Nomad itself does that once a minute.
//
// It takes 2 to 4 s, 2 s more in a busy region, and up to 10 s if a server does not respond. It sends all requests to the agent of the
// client, which may be a client agent or a load balancer. It requires the ACL capabilities node:read and operator:read.
func MayStop(ctx context.Context, client *nomad.Client, region string) error {
	regions, err := Regions(ctx, client, region)
	if err != nil {
		return err
	}
	return regions[0].MayStop()
}

// Region is how a region's leader and the gossip pool see its servers.
type Region struct {
	Name             string
	Leader           string         // the name of the server that leads, such as server-1.global; empty if none responds as the leader
	FailureTolerance *int           // how many more servers can fail without an outage; nil if that is unknown
	Servers          []RegionServer // all that the pool has, also those that have left, in the order of nomad.CompareMembers
	Problems         []error        // what is wrong beside the problems of Servers
}

// String returns the answer to an operator's first question, such as "global: server-1 leads, 1 more can fail safely".
func (r Region) String() string {
	more := "it is unknown how many more can fail safely"
	if r.FailureTolerance != nil {
		more = fmt.Sprint(*r.FailureTolerance, " more can fail safely")
	}
	if r.Leader == "" {
		return show.Line(r.Name) + ": NO LEADER"
	}
	return show.Line(r.Name+": "+strings.TrimSuffix(r.Leader, "."+r.Name)) + " leads, " + more
}

// RegionServer is a server of a Region.
type RegionServer struct {
	Member      nomad.Member  // as the pool sees it; but it has failed if the leader says so, which knows it earlier
	InRaft      bool          // whether the leader says anything about it; otherwise the next fields are unknown
	Voter       bool          // whether it takes part in elections
	Healthy     bool          // whether the leader calls it healthy, and nothing contradicts that
	LastContact time.Duration // how long it had not heard from the leader; 0 for the leader
	Problem     string        // what is wrong with it, such as "failed"; empty if it was seen to be well
}

// String returns the name of the server and what is wrong with it, such as "server-1.global: failed".
func (s RegionServer) String() string {
	return show.Line(s.Member.Name + ": " + cmp.Or(s.Problem, "healthy"))
}

// MarshalJSON encodes the server as an object with name, status, voter, healthy, last_contact (such as "1.5s") and problem. What is unknown is
// absent.
func (s RegionServer) MarshalJSON() ([]byte, error) {
	server := struct {
		Name        string             `json:"name"`
		Status      nomad.MemberStatus `json:"status"`
		Voter       *bool              `json:"voter,omitempty"`
		Healthy     *bool              `json:"healthy,omitempty"`
		LastContact string             `json:"last_contact,omitempty"`
		Problem     string             `json:"problem,omitempty"`
	}{Name: s.Member.Name, Status: s.Member.Status, Problem: s.Problem}
	if s.InRaft {
		server.Voter, server.Healthy, server.LastContact = &s.Voter, &s.Healthy, show.Duration(s.LastContact)
	}
	return show.JSON(server)
}

// MarshalJSON encodes the region as an object with name, leader, failure_tolerance, servers and problems. What is unknown is absent.
func (r Region) MarshalJSON() ([]byte, error) {
	problems := []string{}
	for _, problem := range r.Problems {
		problems = append(problems, show.Error(problem))
	}
	return show.JSON(struct {
		Name             string         `json:"name"`
		Leader           string         `json:"leader,omitempty"`
		FailureTolerance *int           `json:"failure_tolerance,omitempty"`
		Servers          []RegionServer `json:"servers"`
		Problems         []string       `json:"problems"`
	}{r.Name, r.Leader, r.FailureTolerance, r.Servers, problems})
}

// MayStop answers what the function MayStop does.
func (r Region) MayStop() error {
	var reasons []string
	for _, problem := range r.Problems {
		reasons = append(reasons, "region "+show.Line(r.Name)+": "+strings.TrimPrefix(show.Error(problem), "nomad: "))
	}
	for _, s := range r.Servers {
		if s.Problem != "" {
			reasons = append(reasons, show.Line(s.Member.Name)+" "+s.Problem)
		}
	}
	switch {
	case r.FailureTolerance != nil && *r.FailureTolerance == 0:
		reasons = append(reasons, "region "+show.Line(r.Name)+" has no server to spare")
	case r.FailureTolerance == nil && reasons == nil:
		reasons = []string{"region " + show.Line(r.Name) + ": it is unknown how many more servers can fail"}
	}
	if reasons == nil {
		return nil
	}
	return against{strings.Join(reasons, "; "), r.Problems}
}

// against has the reasons against stopping a server.
type against struct {
	text   string
	errors []error
}

func (a against) Error() string   { return a.text }
func (a against) Unwrap() []error { return a.errors }

// Regions asks the leaders of some regions, or of all, about their servers. They are in the order of the names. It fails if the pool
// does not have a region.
//
// It takes and requires what MayStop does. Without operator:read, only the leader and what gossip knows is in a Region.
func Regions(ctx context.Context, client *nomad.Client, names ...string) ([]*Region, error) {
	members, err := client.Agent.Members(ctx)
	if err != nil {
		return nil, err
	}
	var known []string
	servers := map[string][]nomad.Member{} // by region
	for m := range members.All() {
		if servers[m.Region()] == nil {
			known = append(known, m.Region())
		}
		servers[m.Region()] = append(servers[m.Region()], m)
	}
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("%w: there is no region %q, but %s", nomad.ErrNotFound, name, show.Line(strings.Join(known, ", ")))
		}
	}
	var regions []*Region
	var asking sync.WaitGroup
	for _, name := range known {
		if len(names) == 0 || slices.Contains(names, name) {
			region := new(Region)
			regions = append(regions, region)
			asking.Go(func() { *region = ask(ctx, client, name, servers[name]) })
		}
	}
	asking.Wait()
	return regions, ctx.Err()
}

// raft is what a leader reports of its servers.
type raft struct {
	FailureTolerance int
	Servers          []raftServer
}

type raftServer struct {
	ID, Name, LastContact  string
	LastIndex              uint64
	Leader, Healthy, Voter bool
}

// server returns what the leader reports of the server with an ID, and whether it reports anything.
func (r raft) server(id string) (raftServer, bool) {
	for _, s := range r.Servers {
		if s.ID == id {
			return s, true
		}
	}
	return raftServer{}, false
}

// history has the reports that a leader has returned since the question was asked, the oldest first.
//
// A leader checks its servers in rounds, every 2 s. It publishes a report at the end of a round, and only then starts the next one.
// For a server that did not respond, the report repeats the last response, and nothing says how old that is.
type history []raft

// latest returns the newest report, or an empty one.
func (h history) latest() raft {
	if len(h) == 0 {
		return raft{}
	}
	return h[len(h)-1]
}

// hasResponded reports whether a follower has responded to the leader after the question was asked.
//
// Each response has another LastContact, which is measured in nanoseconds. The first change can come from a round that was already
// running when the question was asked. The second one comes from a round that started after that one had ended.
func (h history) hasResponded(id string) bool {
	changes := 0
	for i := 1; i < len(h); i++ {
		before, _ := h[i-1].server(id)
		after, _ := h[i].server(id)
		if after.LastContact != before.LastContact {
			changes++
		}
	}
	// A follower has "0s" if it has not heard from a leader since it started, or has never responded to this one.
	latest, _ := h.latest().server(id)
	return changes >= 2 && latest.LastContact != "0s"
}

// requiredIndex returns the Raft index that each server must have stored: the leader's, in the first round that is known to have
// started after the question was asked. It returns 0 until there is such a round.
func (h history) requiredIndex() uint64 {
	for i, report := range h {
		isNew := slices.ContainsFunc(report.Servers, func(s raftServer) bool { return h[:i+1].hasResponded(s.ID) })
		leader := slices.IndexFunc(report.Servers, func(s raftServer) bool { return s.Leader })
		if isNew && leader >= 0 {
			return report.Servers[leader].LastIndex
		}
	}
	return 0
}

// ask asks the leader of a region until its reports settle whether each of the members is well, or for 7 s. That is enough for three
// rounds: a busy follower may need the third one to store what the leader had in the second.
func ask(ctx context.Context, client *nomad.Client, name string, members []nomad.Member) Region {
	client, err := client.With(nomad.WithRegion(name), nomad.WithTimeout(3*time.Second)) // Another leader is elected sooner.
	if err != nil {
		return unknown(name, members, "", err)
	}
	var reports history
	var end time.Time
	for {
		report, leader, err := look(ctx, client)
		if err != nil {
			return unknown(name, members, leader, err)
		}
		if len(reports) == 0 {
			end = time.Now().Add(7 * time.Second)
		}
		reports = append(reports, report)
		region, isSettled := judge(name, members, reports)
		if isSettled || !time.Now().Before(end) {
			return region
		}
		select {
		case <-time.After(300 * time.Millisecond):
		case <-ctx.Done():
			return unknown(name, members, "", ctx.Err())
		}
	}
}

// look asks the leader once for its report. If there is none although a leader responds, it returns the leader's RPC address with the
// error.
func look(ctx context.Context, client *nomad.Client) (report raft, leader string, err error) {
	var address string // A stale read does not wait for a leader. For some seconds it names one that has crashed.
	_, err = client.Do(ctx, &nomad.Request{Path: "/v1/status/leader", Query: url.Values{"stale": {""}}}, &address)
	if err == nil && address == "" {
		return raft{}, "", nomad.ErrNoLeader
	}
	if err == nil {
		_, err = client.Do(ctx, &nomad.Request{Path: "/v1/operator/autopilot/health"}, &report)
	}
	switch {
	case len(report.Servers) > 0:
		return report, "", nil // An error says that one of them is unhealthy.
	case errors.Is(err, nomad.ErrPermissionDenied):
		why := "the ACL token lacks operator:read"
		if _, refused := client.Do(ctx, &nomad.Request{Path: "/v1/acl/token/self"}, nil); errors.Is(refused, nomad.ErrPermissionDenied) {
			why = "it does not know the ACL token"
		}
		err = fmt.Errorf("%s: %w", why, err)
	case err == nil, errors.Is(err, nomad.ErrUnhealthy):
		err = errors.New("the leader does not know its servers yet")
	default:
		return raft{}, "", fmt.Errorf("no leader responds: %w", err)
	}
	leader, failed := client.Status.Leader(ctx) // The leader itself responds to this.
	if failed != nil {
		return raft{}, "", fmt.Errorf("no leader responds: %w", failed)
	}
	return raft{}, leader, err
}

// unknown returns what gossip knows of a region whose leader gives no report. leader is its RPC address, or empty if none responds.
func unknown(name string, members []nomad.Member, leader string, why error) Region {
	region := Region{Name: name}
	expected := 0
	for _, m := range members {
		region.Servers = append(region.Servers, RegionServer{Member: m, Problem: gossipProblem(m)})
		if leader != "" && m.IsLeader(leader) {
			region.Leader = m.Name
		}
		n, _ := strconv.Atoi(m.Tags["expect"])
		expected = max(expected, n)
	}
	// bootstrap_expect matters only for the first election. A region that has a leader may have been made smaller on purpose.
	if region.Leader == "" && len(members) < expected {
		region.Problems = append(region.Problems, fmt.Errorf("it has %d of the %d servers that bootstrap_expect asks for", len(members), expected))
	}
	region.Problems = append(region.Problems, why)
	return region
}

// Problems that a later report of the leader can end.
const (
	silent    = "did not respond to the leader"
	notStored = "did not store what the leader has: its disk may be full"
	behind    = "fell behind the leader"
)

// judge returns a region as gossip and the reports of its leader show it, and whether waiting for another report is of no use.
func judge(name string, members []nomad.Member, reports history) (region Region, isSettled bool) {
	latest := reports.latest()
	region = Region{Name: name}
	isSettled = true
	for _, m := range members {
		report, inRaft := latest.server(m.ID())
		contact, _ := time.ParseDuration(report.LastContact)
		problem := gossipProblem(m)
		if problem == "" {
			problem = raftProblem(m, reports)
		}
		if problem == silent {
			m.Status = nomad.StatusFailed
		}
		if problem == silent || problem == notStored || problem == behind {
			isSettled = false
		}
		if report.Leader {
			region.Leader = m.Name
		}
		region.Servers = append(region.Servers, RegionServer{Member: m, InRaft: inRaft, Voter: report.Voter,
			Healthy: report.Healthy && problem == "", LastContact: contact, Problem: problem})
	}
	tolerance := latest.FailureTolerance
	for _, report := range latest.Servers {
		isWell := slices.ContainsFunc(region.Servers, func(s RegionServer) bool { return s.Member.ID() == report.ID && s.Healthy })
		if isWell {
			continue
		}
		if report.Voter && report.Healthy { // For most of a minute the leader counts on one that has died.
			tolerance = max(0, tolerance-1)
		}
		if !slices.ContainsFunc(members, func(m nomad.Member) bool { return m.Name == report.Name }) {
			region.Problems = append(region.Problems, fmt.Errorf("%s is in Raft, and gone", show.Line(report.Name)))
		}
	}
	region.FailureTolerance = &tolerance
	return region, isSettled
}

// gossipProblem returns what gossip knows to be wrong with a server, or an empty string.
func gossipProblem(m nomad.Member) string {
	switch m.Status {
	case nomad.StatusAlive:
		return ""
	case nomad.StatusLeft:
		return "left: start it, or remove it with nomad server force-leave -prune"
	}
	return string(m.Status)
}

// raftProblem returns what the reports of the leader leave in doubt about a server, or an empty string. The leader itself has
// responded with each of them.
func raftProblem(m nomad.Member, reports history) string {
	report, inRaft := reports.latest().server(m.ID())
	needsNoVote := m.Tags["nonvoter"] != "" || m.Tags["ap_zone"] != "" // in Nomad Enterprise
	switch {
	case !report.Voter && !needsNoVote:
		return "cannot vote yet"
	case !inRaft, !report.Leader && !reports.hasResponded(report.ID):
		return silent
	case report.LastIndex < reports.requiredIndex():
		return notStored
	case !report.Healthy:
		return behind
	}
	return ""
}
