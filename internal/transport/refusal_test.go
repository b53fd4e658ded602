package transport_test

import (
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

// failBothWays lets an agent fail a write with a message. It returns the errors of Client.Do and of
// another client, and how many requests the agent got for each of them.
func failBothWays(t *testing.T, path string, status int, message string) (errs []error, requests int) {
	agent := nomadtest.New(t).Agent("server-1")
	var count atomic.Int32
	agent.Inject(func(w http.ResponseWriter, r *http.Request, respond http.HandlerFunc) {
		if r.Method == http.MethodGet {
			respond(w, r)
			return
		}
		count.Add(1)
		w.WriteHeader(status)
		io.WriteString(w, message)
	})
	client := agent.Client()
	_, own := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: path}, nil)
	return []error{own, nomad.Classify(postTo(client, path))}, int(count.Load()) / 2
}

func TestRefusals(t *testing.T) {
	const (
		dispatch = "/v1/job/pay/dispatch"
		signal   = "/v1/client/allocation/1/signal"
		noConn   = "rpc error: failed to get conn: dial tcp 10.0.0.1:4647: connect: connection refused"
		reset    = "rpc error: write tcp 10.1.2.3:50123->10.1.2.9:4647: "
	)
	invalid, missing := nomad.ErrInvalidArgument, nomad.ErrNotFound
	unknown, unavailable := nomad.ErrOutcomeUnknown, nomad.ErrUnavailable
	for _, row := range []struct {
		path    string
		status  int
		message string
		want    []error
	}{
		{"/v1/jobs", 500, "rpc error: 1 error occurred:\n\t* Missing job task groups\n\n", []error{invalid}},
		{"/v1/jobs", 500, "1 error occurred:\n\t* group \"No cluster leader\" is odd\n\n", []error{invalid}},
		{"/v1/job/web", 500, "1 error occurred:\n\t* job \"web\" is in nonexistent namespace \"x\"", []error{invalid, missing}},
		{"/v1/jobs", 500, "1 error occurred:\n\t* region eu: rpc error: something new", []error{unknown}},
		{"/v1/volume/csi/disk/create", 500, "2 errors occurred:\n\t* a\n\t* b", []error{unknown}},
		{dispatch, 500, "rpc error: parameterized job not found", []error{missing}},
		{dispatch, 500, "Dispatch did not provide required meta keys: [unknown node]", []error{invalid}},
		{dispatch, 500, "a later step failed: job not found", []error{unknown}},
		{dispatch, 500, `controller attach volume: Unknown node "1"`, []error{unknown}},
		{dispatch, 500, "unknown node pool scheduler", []error{unknown}},
		{dispatch, 500, noConn, []error{unavailable}},
		{"/v1/acl/token/1", 500, "No path to region", []error{unavailable}},
		{"/v1/jobs", 500, "1 error occurred:\n\t* failed to lookup Vault token: Vault is sealed", []error{unknown}},
		{"/v1/jobs", 500, "1 error occurred:\n\t* failed to lookup Vault token: Code: 403. Errors: bad token", []error{invalid}},
		{dispatch, 500, "one-time token lookup failed: index error: UUID must be 36 characters", []error{invalid}},
		{dispatch, 500, "No cluster leader was found for the next step", []error{unavailable, unknown}},
		{dispatch, 500, "RPC Error:: 404,Unknown job", []error{missing}},
		{dispatch, 500, "RPC Error:: 500,the disk is full", []error{unknown}},
		{dispatch, 500, "rpc error: RPC Error:: 503,try again", []error{unavailable, unknown}},
		{dispatch, 500, "RPC Error:: 500,node lookup failed: index error: UUID must be 36 characters", []error{invalid}},
		{"/v1/volume/host/create", 500, `validating volume "disk" against state failed: node lookup failed: index error: UUID must be 36 characters`, []error{invalid}},
		{dispatch, 408, "", []error{unavailable, unknown}},
		{dispatch, 499, "", nil},
		{dispatch, 400, "<html>Bad Request</html>", []error{invalid}},
		{dispatch, 403, "<html>Forbidden</html>", []error{unknown}},
		{dispatch, 502, "<html>Bad Gateway</html>", []error{unavailable, unknown}},
		{dispatch, 503, "<html>Service Unavailable</html>", []error{unavailable, unknown}},
		{dispatch, 504, "<html>Gateway Timeout</html>", []error{unavailable, unknown}},

		{signal, 404, "rpc error: No path to node", []error{unavailable, unknown}},
		{signal, 500, noConn, []error{unavailable, unknown}},
		{signal, 500, "rpc error: No cluster leader", []error{unavailable, unknown}},
		{"/v1/client/metadata", 500, "rpc error: Unknown node 5f6ca7d8-9be8-4d2a-8b26-0d5a2c6f9e9c", []error{missing}},
		{signal, 404, `Unknown allocation "1"`, []error{missing}},

		{dispatch, 500, reset + "wsasend: An existing connection was forcibly closed by the remote host.", []error{unavailable, unknown}},
		{dispatch, 500, reset + "wsarecv: Eine vorhandene Verbindung wurde geschlossen.", []error{unavailable, unknown}},
		{dispatch, 500, reset + "write: connection timed out", []error{unavailable, unknown}},
	} {
		synctest.Test(t, func(t *testing.T) {
			errs, requests := failBothWays(t, row.path, row.status, row.message)
			for _, err := range errs {
				var got []error
				for _, kind := range []error{invalid, missing, unavailable, unknown} {
					if errors.Is(err, kind) {
						got = append(got, kind)
					}
				}
				assert.Equal(t, row.want, got, "%v", err)
			}
			assert.ErrorContains(t, errs[1], strings.TrimSpace(row.message), "the other client gets the whole message")
			if errors.Is(errs[0], unknown) {
				assert.Equal(t, 1, requests, row.message)
			}
		})
	}
}

// Nomad stores a periodic job before it parses its schedule again, and quotes that in the error.
func TestQuotedTextProvesNothing(t *testing.T) {
	for _, text := range []string{
		"enterprise only", "server only endpoint", "acl token not found", "invalid workload identity",
		"index error: ", "illegal base64", "No cluster leader", "failed to get conn: ", "job not found",
	} {
		synctest.Test(t, func(t *testing.T) {
			message := "rpc error: failed adding job to periodic dispatcher: failed parsing cron expression: " +
				text + ": missing field(s)"
			errs, requests := failBothWays(t, "/v1/jobs", 500, message)
			for _, err := range errs {
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown, text)
				assert.NotErrorIs(t, err, nomad.ErrUnsupported, text)
			}
			assert.Equal(t, 1, requests, text)
		})
	}
}

// registerBothWays lets an agent fail the registration of a job. It returns the errors of Client.Do
// and of another client, and how many requests the agent got for each of them.
func registerBothWays(t *testing.T, job string, status int, message string) (errs []error, requests int) {
	agent := nomadtest.New(t).Agent("server-1")
	agent.Inject(nomadtest.Status(status, message), nomadtest.On("/v1/jobs"))
	client, body := agent.Client(), `{"Job":`+job+`}`
	_, own := client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/jobs", Body: []byte(body)}, nil)
	res, err := client.HTTPClient().Post(client.Address()+"/v1/jobs", "application/json", strings.NewReader(body))
	require.NoError(t, err)
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	require.NoError(t, err)
	for _, r := range agent.Requests() {
		if r.Path == "/v1/jobs" {
			assert.Empty(t, r.Query, "the Client has no defaults for the query")
			requests++
		}
	}
	return []error{own, nomad.Classify(statusError{res.StatusCode, string(text)})}, requests / 2
}

func TestMultiregionJobMayBeStored(t *testing.T) {
	for message, status := range map[string]int{
		"1 error occurred:\n\t* No path to region\n\n": 500,
		"No path to region":                            500,
		"rpc error: No cluster leader":                 500,
		"job not found":                                500,
		"Permission denied":                            403,
	} {
		synctest.Test(t, func(t *testing.T) {
			errs, requests := registerBothWays(t, `{"Region":"west","Multiregion":{"Regions":[{"Name":"east"}]}}`, status, message)
			for _, err := range errs {
				assert.ErrorIs(t, err, nomad.ErrOutcomeUnknown, message)
				assert.NotErrorIs(t, err, nomad.ErrInvalidArgument, message)
			}
			assert.Equal(t, 1, requests, message)
		})
	}
}

// Without Enterprise, Nomad refuses every multiregion job before it writes.
func TestMultiregionJobIsUnlicensed(t *testing.T) {
	for _, message := range []string{
		"1 error occurred:\n\t* Multiregion jobs are unlicensed.\n\n",
		"rpc error: 2 errors occurred:\n\t* Invalid job type: \"odd\"\n\t* Multiregion jobs are unlicensed.\n\n",
	} {
		synctest.Test(t, func(t *testing.T) {
			errs, _ := registerBothWays(t, `{"Multiregion":{"Regions":[{"Name":"east"}]}}`, 500, message)
			for _, err := range errs {
				assert.ErrorIs(t, err, nomad.ErrInvalidArgument, message)
				assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown, message)
			}
		})
	}
}

func TestRegionOfJob(t *testing.T) {
	for job, want := range map[string]error{
		`{"Region":"erope","Multiregion":null}`: nomad.ErrNotFound,
		`{"Region":"global","Multiregion":{}}`:  nomad.ErrUnavailable,
	} {
		synctest.Test(t, func(t *testing.T) {
			errs, _ := registerBothWays(t, job, 500, "No path to region")
			for _, err := range errs {
				assert.ErrorIs(t, err, want, job)
				assert.Equal(t, want == nomad.ErrUnavailable, errors.Is(err, nomad.ErrUnavailable), job)
				assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown, job)
			}
		})
	}
}

// A server that has not joined the others lists only itself, which says nothing about other regions.
func TestRegionIsNotMissingBeforeJoining(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		const alone = `{"Members":[{"Name":"a.global","Status":"alive","Tags":{"region":"global","expect":"3"}}]}`
		agent.Inject(nomadtest.Status(200, alone), nomadtest.On("/v1/agent/members"))
		request := &nomad.Request{Path: "/v1/status/peers", Query: url.Values{"region": {"eu"}}}
		_, err := agent.Client().Do(t.Context(), request, nil)
		assert.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotErrorIs(t, err, nomad.ErrNotFound)
	})
}

// Nomad calls a server unknown as soon as it has failed.
func TestFailedServerIsNotMissing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ACLs())
		cluster.Agent("server-3").Stop()
		client := cluster.Client("server-1", nomad.WithToken(nomadtest.ManagementToken))
		require.NoError(t, getPath(t.Context(), client, "/v1/regions"))
		_, err := client.Agent.Host(t.Context(), nomad.OnServer("server-3.global"))
		require.ErrorIs(t, err, nomad.ErrUnavailable)
		assert.NotErrorIs(t, err, nomad.ErrNotFound)
		_, err = client.Agent.Host(t.Context(), nomad.OnServer("server-9.global"))
		assert.ErrorIs(t, err, nomad.ErrNotFound)
	})
}

func TestFailedServerWithUnusualName(t *testing.T) {
	for name, opts := range map[string][]nomad.Option{
		"rack 7":  nil,
		"nomad-4": {nomad.WithBasicAuth("user", "nomad")}, // The password is redacted in messages.
	} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.Debug())
			cluster.AddServer(name).Stop()
			client := cluster.Client("server-1", opts...)
			require.NoError(t, getPath(t.Context(), client, "/v1/regions"))
			_, err := client.Agent.Host(t.Context(), nomad.OnServer(name+".global"))
			assert.ErrorIs(t, err, nomad.ErrUnavailable, name)
			assert.NotErrorIs(t, err, nomad.ErrNotFound, name)
			_, err = client.Agent.Host(t.Context(), nomad.OnServer(name+"0.global"))
			assert.ErrorIs(t, err, nomad.ErrNotFound, name)
		})
	}
}

// A copy whose token cannot read the members must not spoil the answer for the others.
func TestMembersOfAnotherCopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := nomadtest.New(t, nomadtest.ACLs()).Client("server-1", nomad.WithRetries(0), nomad.WithRegion("typo"))
		weak, err := client.With(nomad.WithToken(nomadtest.AgentReadToken))
		require.NoError(t, err)
		assert.ErrorIs(t, getPath(t.Context(), weak, "/v1/jobs"), nomad.ErrUnavailable)
		assert.ErrorIs(t, getPath(t.Context(), client, "/v1/jobs"), nomad.ErrNotFound)
	})
}

// The fake agent of a program's test does not send Nomad's mark, and its 404 is still an answer.
func TestNotFoundOfWriteWithoutMark(t *testing.T) {
	fake := testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		if r.Method == http.MethodGet {
			return http.StatusOK, nil, `"10.0.0.1:4647"`
		}
		return http.StatusNotFound, nil, "job not found"
	})
	err := put(t.Context(), testkit.NewClient(t, fake, nomad.WithWaitForReady()))
	assert.ErrorIs(t, err, nomad.ErrNotFound)
	assert.NotErrorIs(t, err, nomad.ErrOutcomeUnknown)
}

func TestReadOutlastsRestartOfNode(t *testing.T) {
	for message, status := range map[string]int{
		"No path to node": 404,
		"rpc error: failed to get conn: dial tcp 192.0.2.3:4647: connect: connection refused": 500,
	} {
		synctest.Test(t, func(t *testing.T) {
			const path = "/v1/client/allocation/1/stats"
			agent := nomadtest.New(t).Agent("server-1")
			agent.Inject(nomadtest.Status(status, message), nomadtest.On(path), nomadtest.For(4*time.Second))
			agent.Inject(nomadtest.Status(200, `{"Timestamp":1}`), nomadtest.On(path))
			began := time.Now()
			assert.NoError(t, getPath(t.Context(), agent.Client(), path))
			assert.GreaterOrEqual(t, time.Since(began), 4*time.Second)
		})
	}
}

func TestNodeReadWithShortTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/v1/client/allocation/1/stats"
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On(path), nomadtest.Times(1))
		agent.Inject(nomadtest.Status(200, `{"Timestamp":1}`), nomadtest.On(path))
		assert.NoError(t, getPath(t.Context(), agent.Client(nomad.WithTimeout(time.Second)), path))
	})
}

func TestNodeReadFailsFast(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/v1/client/allocation/1/stats"
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Status(500, "rpc error: EOF"), nomadtest.On(path))
		began := time.Now()
		assert.ErrorIs(t, getPath(nomad.FailFast(t.Context()), agent.Client(), path), nomad.ErrUnavailable)
		assert.Less(t, time.Since(began), 2500*time.Millisecond)
	})
}
