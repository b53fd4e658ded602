package survey_test

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// assertOwnTimeout checks that err has the same meaning as a timeout of the Client.
func assertOwnTimeout(t *testing.T, err error) {
	t.Helper()
	assert.ErrorIs(t, err, nomad.ErrUnavailable)
	assert.ErrorIs(t, err, context.DeadlineExceeded)
	assert.NotErrorIs(t, err, context.Canceled)
}

func TestTimeoutOfPatience(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-1").Inject(nomadtest.Stall(), nomadtest.On("/v1/operator/autopilot/health"))
		assertOwnTimeout(t, lookAt(t, cluster, "server-1", survey.WithPatience(2*time.Second)).MayStop())
	})
}

// TestTimeoutOfServer lets a server hang or become full in each phase of a Look, because each phase
// has a deadline of its own.
func TestTimeoutOfServer(t *testing.T) {
	for name, test := range map[string]struct {
		given string
		opts  []survey.Option

		// responses is how often the server lists its members before it fails.
		responses int
	}{
		"at a guessed address":     {given: "server-1"},
		"at the end of the check":  {given: "server-1", responses: 1},
		"while waiting for health": {given: "server-3", responses: 1, opts: []survey.Option{survey.WithHealth()}},
	} {
		// errorsWith returns the three errors in which Look reports the fault of the server.
		errorsWith := func(t *testing.T, fault nomadtest.Fault) []error {
			cluster := nomadtest.New(t, nomadtest.Servers(3))
			cluster.Agent("server-3").Inject(failMembersAfter(test.responses, fault))
			found := lookAt(t, cluster, test.given, test.opts...)
			server := found.Regions[0].Servers[2]
			return []error{server.NotChecked, server.Err, found.Report.Servers[2].Err}
		}
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				for _, err := range errorsWith(t, nomadtest.Stall()) {
					assertOwnTimeout(t, err)
					assert.NotErrorIs(t, err, nomad.ErrTooManyRequests)
				}
				for _, err := range errorsWith(t, testkit.RefuseConnection) {
					assertOwnTimeout(t, err)
					assert.ErrorIs(t, err, nomad.ErrTooManyRequests)
				}
			})
		})
	}
}

// failMembersAfter lets n requests for the members pass, and applies fault to all later ones. It closes
// each connection after its response, because a full agent refuses only new connections.
func failMembersAfter(n int, fault nomadtest.Fault) nomadtest.Fault {
	var requests atomic.Int64
	return func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
		if r.URL.Path != "/v1/agent/members" || requests.Add(1) <= int64(n) {
			w.Header().Set("Connection", "close")
			respond(w, r)
			return
		}
		fault(w, r, respond)
	}
}

// TestTimeoutOfGivenAgents checks the grace period that the other given agents get once the first one
// has responded.
func TestTimeoutOfGivenAgents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
		cluster.Agent("server-2").Inject(nomadtest.Stall())
		cluster.Agent("server-3").Inject(testkit.RefuseConnection)
		cluster.Agent("client-1").Inject(nomadtest.Stall())
		h := newHosts(cluster, 4646)
		var given []*nomad.Client
		for _, ip := range []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"} {
			given = append(given, h.client(t, nomad.WithAddress(ip+":4646")))
		}
		found, err := survey.Look(t.Context(), given)
		require.NoError(t, err)

		servers := found.Regions[0].Servers
		assertOwnTimeout(t, servers[1].NotChecked)
		assertOwnTimeout(t, found.Report.Servers[1].Err)
		assertOwnTimeout(t, servers[2].NotChecked)
		assert.ErrorIs(t, servers[2].NotChecked, nomad.ErrTooManyRequests)
		require.Len(t, found.Problems, 1)
		assertOwnTimeout(t, found.Problems[0])
	})
}

func TestTimeoutOfDetails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t)
		cluster.Agent("server-1").Inject(nomadtest.Stall(), nomadtest.On("self"))
		assertOwnTimeout(t, lookAt(t, cluster, "server-1", survey.WithSelf()).Report.Servers[0].Err)
	})
}

// TestTimeoutOfGuessedPorts checks the deadline for verifying one port of a server, and the deadline
// for all of its ports together.
func TestTimeoutOfGuessedPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		h := newHosts(cluster, 8080)
		cluster.Agent("server-2").Inject(nomadtest.Stall())

		// The first port of server-3 hangs too. The second one passes verification, and then hangs.
		h.routes["192.0.2.3:4646"] = h.routes["192.0.2.3:8080"]
		h.routes["192.0.2.3:8080"] = h.routes["192.0.2.2:8080"]
		cluster.Agent("server-3").Inject(nomadtest.Stall(), nomadtest.On("members"))

		report, err := survey.Run(t.Context(), h.client(t, nomad.WithAddress("192.0.2.1:8080")))
		require.NoError(t, err)
		assertOwnTimeout(t, report.Servers[1].Err)
		assert.Equal(t, "http://192.0.2.3:4646", report.Servers[2].Address)
		assertOwnTimeout(t, report.Servers[2].Err)
	})
}

// TestTimeoutOfReportAtFullAgent lets the agent become full between two reports of the leader.
func TestTimeoutOfReportAtFullAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Servers(3)).Agent("server-1")
		time.AfterFunc(450*time.Millisecond, func() { agent.Inject(testkit.RefuseConnection) })
		err := mayStopByReport(t, agent.Client(), "global")
		assertOwnTimeout(t, err)
		assert.ErrorIs(t, err, nomad.ErrTooManyRequests)
	})
}

// TestDeadlineOfCaller checks that the caller's own deadline is not blamed on a server.
func TestDeadlineOfCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		cluster.Agent("server-3").Inject(nomadtest.Stall())
		addresses := survey.WithAddress(func(m nomad.Member) string { return cluster.URL(m.Name) })
		for _, given := range [][]*nomad.Client{
			{cluster.Client("server-1")},
			{cluster.Client("server-1"), cluster.Client("server-3")},
		} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			found, err := survey.Look(ctx, given, addresses)
			cancel()
			require.NotNil(t, found)
			for _, err := range append(found.Problems, err, found.Regions[0].Servers[2].NotChecked) {
				assert.ErrorIs(t, err, context.DeadlineExceeded)
				assert.NotErrorIs(t, err, nomad.ErrUnavailable)
			}
		}
	})
}

// TestTimeoutDelaysNoWrite checks that an agent which is merely too slow for a survey does not make
// the caller's Client suspect an outage, in which it would hold back its next write.
func TestTimeoutDelaysNoWrite(t *testing.T) {
	for name, test := range map[string]struct {
		delay time.Duration
		looks int
		opts  []survey.Option

		// hasFastAgent gives Look a second agent, whose response starts the grace period.
		hasFastAgent bool

		// region is the Client's region. The poll of the leader names its region, so its timeout can
		// hold back only a write that names the region too.
		region string
	}{
		"a little slow":       {delay: 1210 * time.Millisecond, looks: 2},
		"very slow":           {delay: 9 * time.Second, looks: 1},
		"with short patience": {delay: 4 * time.Second, looks: 2, opts: []survey.Option{survey.WithPatience(time.Second)}},
		"slower than another": {delay: 4 * time.Second, looks: 2, hasFastAgent: true},
		"too slow for the details": {delay: 4 * time.Second, looks: 2,
			opts: []survey.Option{survey.WithSelf(), survey.WithTimeout(time.Second), survey.WithPatience(0)}},
		"too slow for polling the leader": {delay: 4 * time.Second, looks: 2, region: "global",
			opts: []survey.Option{survey.WithPatience(time.Second)}},
		"too slow for the second probe": {delay: 4 * time.Second, looks: 2,
			opts: []survey.Option{survey.WithHealth(), survey.WithTimeout(time.Second), survey.WithPatience(0)}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(3))
				client := cluster.Client("server-1", nomad.WithRegion(test.region))
				_, err := client.Agent.Members(t.Context())
				require.NoError(t, err)
				cluster.Agent("server-1").Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
					if r.Method == http.MethodPut {
						respond = testkit.Responding(http.StatusOK, "application/json", `{"EvalID":"1"}`).ServeHTTP
					}
					nomadtest.Delay(test.delay)(w, r, respond)
				})
				given := []*nomad.Client{client}
				if test.hasFastAgent {
					given = append(given, cluster.Client("server-2"))
				}
				addresses := survey.WithAddress(func(m nomad.Member) string { return cluster.URL(m.Name) })
				for range test.looks {
					_, err := survey.Look(t.Context(), given, append(test.opts, addresses)...)
					require.NoError(t, err)
				}

				began := time.Now()
				assert.NoError(t, testkit.Call(t.Context(), client, http.MethodPut, "/v1/job/pay/dispatch", nil, nil, nil))
				assert.Equal(t, test.delay, time.Since(began))
			})
		})
	}
}
