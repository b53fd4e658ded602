package maintain_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// urls finds the servers of nomadtest, which share an IP address.
func urls(cluster *nomadtest.Cluster) survey.Option {
	return survey.WithAddress(func(m nomad.Member) string { return cluster.URL(m.Name) })
}

// sparse makes Join pause longer, which saves a test that waits for a deadline most of its requests.
var sparse survey.Option = surveyopts.WithJoinProgress(4*time.Second, func(string) {})

// within returns a context that ends after d.
func within(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}

// receivers returns the names of the agents that have accepted a request for a path.
func receivers(cluster *nomadtest.Cluster, path string) []string {
	var names []string
	isAccepted := func(r nomadtest.Request) bool { return r.Path == path && r.Status == http.StatusOK }
	for _, agent := range cluster.Agents() {
		if slices.ContainsFunc(agent.Requests(), isAccepted) {
			names = append(names, agent.Name())
		}
	}
	return names
}

// statuses returns the status of each member that an agent lists.
func statuses(t *testing.T, agent *nomadtest.Agent) map[string]nomad.MemberStatus {
	members, err := agent.Client().Agent.Members(t.Context())
	require.NoError(t, err)
	byName := map[string]nomad.MemberStatus{}
	for member := range members.All() {
		byName[member.Name] = member.Status
	}
	return byName
}

// inEachSetUp runs a test in simulated time, with and without ACLs and mutual TLS.
func inEachSetUp(t *testing.T, test func(t *testing.T, setUp ...nomadtest.Option)) {
	for name, setUp := range map[string][]nomadtest.Option{
		"plain":   nil,
		"secured": {nomadtest.ACLs(), nomadtest.MutualTLS(), nomadtest.RealDelays()},
	} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(t, setUp...) }) })
	}
}

// only finds the given servers, as if the HTTP ports of all others were closed.
func only(agents ...*nomadtest.Agent) survey.Option {
	return survey.WithAddress(func(m nomad.Member) string {
		for _, agent := range agents {
			if m.Name == agent.MemberName() || m.Name == agent.SerfAddr() {
				return agent.URL()
			}
		}
		return ""
	})
}

// listing returns a Client that has the addresses of some agents.
func listing(agents ...*nomadtest.Agent) *nomad.Client {
	var addresses []string
	for _, agent := range agents {
		addresses = append(addresses, agent.URL())
	}
	return agents[0].Client(nomad.WithAddresses(addresses...))
}

// afterJoin calls do once an agent has made its first join.
func afterJoin(agent *nomadtest.Agent, do func()) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		next(w, r)
		do()
	}, nomadtest.On("join"), nomadtest.Times(1))
}

// balance turns an agent into a load balancer that gives each request to the next running backend.
func balance(front *nomadtest.Agent, backends ...*nomadtest.Agent) *nomad.Client {
	var turn atomic.Int32
	front.Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
		running := slices.DeleteFunc(slices.Clone(backends), func(a *nomadtest.Agent) bool { return !a.Running() })
		running[int(turn.Add(1))%len(running)].ServeHTTP(w, r)
	})
	return front.Client()
}

// editMembers changes the list of members that an agent reports.
func editMembers(agent *nomadtest.Agent, edit func(*nomad.Members)) *nomadtest.Injection {
	return agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		r.Header.Del("Accept-Encoding")
		recorder := httptest.NewRecorder()
		next(recorder, r)
		var members nomad.Members
		if json.Unmarshal(recorder.Body.Bytes(), &members) != nil {
			http.Error(w, recorder.Body.String(), recorder.Code)
			return
		}
		edit(&members)
		json.NewEncoder(w).Encode(members)
	}, nomadtest.On("members"))
}

// peersOf returns an agent's own Raft peers. It makes no connection, so that faults can call it.
func peersOf(agent *nomadtest.Agent) (peers []string) {
	recorder := httptest.NewRecorder()
	agent.ServeHTTP(recorder, httptest.NewRequest(http.MethodGet, "/v1/status/peers?stale", nil))
	json.Unmarshal(recorder.Body.Bytes(), &peers)
	return peers
}

var refusal = nomadtest.Status(http.StatusForbidden, "Permission denied")

// refuseWhileEmpty makes a server refuse every token until it has peers, as real ones do with ACLs.
func refuseWhileEmpty(agent *nomadtest.Agent) {
	agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		if len(peersOf(agent)) == 0 {
			refusal(w, r, next)
			return
		}
		next(w, r)
	}, nomadtest.On("members", "self", "schedulers"))
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
