package nomad_test

import (
	"context"
	"encoding/base64"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/agentstats"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/internal/test/wire"
)

func TestMain(m *testing.M) {
	testkit.ClearEnvironment()
	flag.Set("test.parallel", "16") // most tests wait; the flag -parallel overrides it
	goleak.VerifyTestMain(m)
}

// recordings returns the stored recordings.
func recordings(t testing.TB) []wire.Recording {
	t.Helper()
	all, err := wire.Stored()
	require.NoError(t, err)
	return all
}

// TestCoreCalls checks the request that each of the seven core calls sends, and the value that it
// returns for a response.
func TestCoreCalls(t *testing.T) {
	member := nomad.Member{
		Name: "a.global", Addr: netip.MustParseAddr("10.0.0.1"), Port: 4648, Status: nomad.StatusAlive,
		Tags: map[string]string{
			"region": "global", "dc": "dc1", "build": "2.0.5", "id": "i", "rpc_addr": "10.0.0.1", "port": "4647",
		},
	}
	const memberJSON = `{"Name":"a.global","Addr":"10.0.0.1","Port":4648,"Status":"alive",` +
		`"Tags":{"region":"global","dc":"dc1","build":"2.0.5","id":"i","rpc_addr":"10.0.0.1","port":"4647"}}`
	ok := nomad.RoleHealth{OK: true, Message: "ok"}
	for _, row := range []struct {
		name, request, response string
		call                    func(context.Context, *nomad.Agent) (any, error)
		want                    any
	}{
		{
			"Members", "GET /v1/agent/members",
			`{"ServerName":"a","ServerRegion":"global","ServerDC":"dc1","Members":[` + memberJSON + `]}`,
			func(ctx context.Context, a *nomad.Agent) (any, error) { return a.Members(ctx) },
			&nomad.Members{ServerName: "a", ServerRegion: "global", ServerDC: "dc1", Members: []nomad.Member{member}},
		},
		{
			"Servers", "GET /v1/agent/servers", `["10.0.0.1:4647","10.0.0.1:4647"]`,
			func(ctx context.Context, a *nomad.Agent) (any, error) { return a.Servers(ctx) },
			[]string{"10.0.0.1:4647", "10.0.0.1:4647"},
		},
		{
			"Self", "GET /v1/agent/self",
			`{"config":{"Region":"global"},"member":` + memberJSON + `,"stats":{"nomad":{"leader":"true"}}}`,
			func(ctx context.Context, a *nomad.Agent) (any, error) {
				self, err := a.Self(ctx)
				if err != nil {
					return nil, err
				}
				return []any{self.Config.Region, self.Member, self.Stats}, nil
			},
			[]any{"global", member, agentstats.Stats{"nomad": {"leader": "true"}}},
		},
		{
			"UpdateServers", "PUT /v1/agent/servers?address=10.0.0.1%3A4647&address=b", ``,
			func(ctx context.Context, a *nomad.Agent) (any, error) {
				return nil, a.UpdateServers(ctx, "10.0.0.1:4647", "b")
			},
			nil,
		},
		{
			"Join", "PUT /v1/agent/join?address=10.0.0.1%3A4648&address=b",
			`{"error":"","num_joined":1,"warning":"careful"}`,
			func(ctx context.Context, a *nomad.Agent) (any, error) { return a.Join(ctx, "10.0.0.1:4648", "b") },
			&nomad.JoinResult{Joined: 1, Warning: "careful"},
		},
		{
			"ForceLeave", "PUT /v1/agent/force-leave?node=a.global", ``,
			func(ctx context.Context, a *nomad.Agent) (any, error) { return nil, a.ForceLeave(ctx, "a.global") },
			nil,
		},
		{
			"ForceLeave with Prune", "PUT /v1/agent/force-leave?node=a.global&prune=true", ``,
			func(ctx context.Context, a *nomad.Agent) (any, error) {
				return nil, a.ForceLeave(ctx, "a.global", nomad.RemoveFromMembers())
			},
			nil,
		},
		{
			"Health", "GET /v1/agent/health", `{"server":{"ok":true,"message":"ok"}}`,
			func(ctx context.Context, a *nomad.Agent) (any, error) { return a.Health(ctx) },
			&nomad.Health{Server: &ok},
		},
		{
			"Health of two roles", "GET /v1/agent/health?type=client&type=server",
			`{"server":{"ok":true,"message":"ok"},"client":{"ok":true,"message":"ok"}}`,
			func(ctx context.Context, a *nomad.Agent) (any, error) {
				return a.Health(ctx, nomad.RoleClient, nomad.RoleServer)
			},
			&nomad.Health{Server: &ok, Client: &ok},
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				assert.Equal(t, row.request, r.Method+" "+r.RequestURI)
				body, err := io.ReadAll(r.Body)
				assert.NoError(t, err)
				assert.Empty(t, body)
				w.Header().Set("Content-Type", "application/json")
				io.WriteString(w, row.response)
			}))
			got, err := row.call(t.Context(), client.Agent)
			require.NoError(t, err)
			assert.Equal(t, row.want, got)
		})
	}
}

// TestHealthHasOneMeaning checks that the messages of an unhealthy agent add no other meaning than that there is no leader.
func TestHealthHasOneMeaning(t *testing.T) {
	message := ""
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		io.WriteString(w, `{"server":{"ok":false,"message":"`+message+`"}}`)
	}), nomad.WithRetries(0))
	for text, noLeader := range map[string]bool{"No cluster leader": true, "No path to region": false, "rpc error: Permission denied": false} {
		message = text
		_, err := client.Agent.Health(t.Context())
		assert.ErrorIs(t, err, nomad.ErrUnhealthy)
		assert.Equal(t, noLeader, errors.Is(err, nomad.ErrNoLeader))
		assert.NotErrorIs(t, err, nomad.ErrNotFound)
		assert.NotErrorIs(t, err, nomad.ErrPermissionDenied)
	}
}

// For about a second after the leader has died, a follower reports why it cannot reach it.
func TestHealthAfterLeaderHasDied(t *testing.T) {
	for report, isTemporary := range map[string]bool{
		`{"server":{"ok":false,"message":"rpc error: EOF"}}`:                                     true,
		`{"server":{"ok":false,"message":"rpc error: failed to get conn: dial tcp: refused"}}`:   true,
		`{"server":{"ok":false,"message":"rpc error: EOF"},"client":{"ok":true,"message":"ok"}}`: true,
		`{"server":{"ok":false,"message":"rpc error: Permission denied"}}`:                       false,
		`{"client":{"ok":false,"message":"no known servers"}}`:                                   false,
	} {
		client := testkit.NewClient(t, testkit.WithResponse(http.StatusInternalServerError, report))
		health, err := client.Agent.Health(t.Context())
		assert.NotNil(t, health, report)
		assert.Equal(t, "ErrUnhealthy", testkit.Meaning(err), report)
		assert.Equal(t, isTemporary, errors.Is(err, nomad.ErrUnavailable), report)
	}
}

// A client agent first pings a restarted server over its old connection.
func TestUpdateServersAfterRestart(t *testing.T) {
	const (
		failedPing = "1 error occurred:\n\t* Server at address 10.0.0.1:4647 failed ping: rpc error: "
		dead       = failedPing + "stream closed\n\n"
		refused    = failedPing + "failed to get conn: dial tcp 10.0.0.1:4647: connect: connection refused\n\n"
		success    = ""
		lost       = "the connection is lost"
		hangs      = "the agent does not respond"
	)
	for name, test := range map[string]struct {
		retries   int
		responses []string
		want      error
	}{
		"the server was restarted":     {1, []string{dead, success}, nil},
		"it is repeated only once":     {4, []string{dead, dead}, nomad.ErrInvalidArgument},
		"the address is wrong":         {4, []string{refused}, nomad.ErrInvalidArgument},
		"retries are turned off":       {0, []string{dead}, nomad.ErrInvalidArgument},
		"an earlier attempt was lost":  {1, []string{lost, dead}, nomad.ErrOutcomeUnknown},
		"both requests have a timeout": {1, []string{dead, hangs}, nomad.ErrUnavailable},
	} {
		var requests atomic.Int32
		agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			time.Sleep(5 * time.Second)
			switch response := test.responses[requests.Add(1)-1]; response {
			case success:
			case lost:
				panic(http.ErrAbortHandler)
			case hangs:
				<-r.Context().Done()
			default:
				http.Error(w, response, http.StatusBadRequest)
			}
		})
		testkit.InBubble(t, name, agent, func(t *testing.T, client *nomad.Client) {
			client, err := client.With(nomad.WithRetries(test.retries))
			require.NoError(t, err)
			began := time.Now()
			assert.ErrorIs(t, client.Agent.UpdateServers(t.Context(), "10.0.0.1:4647"), test.want)
			assert.Len(t, test.responses, int(requests.Load()))
			assert.LessOrEqual(t, time.Since(began), nomad.DefaultTimeout)
		})
	}
}

// TestPastedNames uses names, IDs, addresses and a key with the white space that comes with them from files and terminals. Agents ignore
// a name that they do not know.
func TestPastedNames(t *testing.T) {
	sent := ""
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		sent = r.URL.RawQuery + string(body)
		w.WriteHeader(http.StatusTeapot)
	}))
	ctx, agent := t.Context(), client.Agent
	result := func(_ any, err error) error { return err }
	for want, send := range map[string]func() error{
		"node=a.global":            func() error { return agent.ForceLeave(ctx, " a.global\n") },
		"address=a%3A1&address=b":  func() error { return agent.UpdateServers(ctx, "a:1\n", " b") },
		"address=b%2F10.0.0.2%3A1": func() error { return result(agent.Join(ctx, "b/10.0.0.2:1\r\n")) },
		"node_id=1234":             func() error { return result(agent.Host(ctx, nomad.OnNode("1234\n"))) },
		"server_id=a.global":       func() error { return result(agent.Host(ctx, nomad.OnServer(" a.global"))) },
		`{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}`: func() error {
			return result(agent.InstallKey(ctx, nomad.NewSecret("AAAAAAAAAAAAAAAAAAAAAA==\n")))
		},
	} {
		assert.ErrorContains(t, send(), "418")
		assert.Equal(t, want, sent)
	}
}

// TestZeroValues prints services that have no Client.
func TestZeroValues(t *testing.T) {
	assert.Equal(t, "nomad.Agent() nomad.Status()", fmt.Sprint(nomad.Agent{}, nomad.Status{}))
}

// TestJoinWaitsForEachAddress joins two addresses of which the first does not respond for 30 s.
func TestJoinWaitsForEachAddress(t *testing.T) {
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(31 * time.Second)
		io.WriteString(w, `{"error":"","num_joined":1}`)
	})
	testkit.InBubble(t, "one is silent", agent, func(t *testing.T, client *nomad.Client) {
		_, err := client.Agent.Join(t.Context(), "127.0.0.1:1", "127.0.0.1:2")
		assert.NoError(t, err)
	})
}

// TestDiffMembers changes each field of a member.
func TestDiffMembers(t *testing.T) {
	typ := reflect.TypeFor[nomad.Member]()
	for i := range typ.NumField() {
		a, b := nomad.Member{}, nomad.Member{}
		want := typ.Field(i).Name
		switch field := reflect.ValueOf(&b).Elem().Field(i); {
		case want == "Tags":
			b.Tags, want = map[string]string{"build": ""}, "Tags.build"
		case want == "Addr":
			b.Addr = netip.MustParseAddr("10.0.0.1")
		case field.CanUint():
			field.SetUint(1)
		default:
			field.SetString("x")
		}
		assert.Equal(t, []string{want}, nomad.DiffMembers(a, b))
		assert.Equal(t, []string{want}, nomad.DiffMembers(b, a))
		assert.Empty(t, nomad.DiffMembers(b, b))
	}
	a, b := nomad.Member{Tags: map[string]string{"a": "1", "b": "1", "c": "1"}}, nomad.Member{Port: 1, Tags: map[string]string{"b": "2", "c": "1", "0": ""}}
	assert.Equal(t, []string{"Port", "Tags.0", "Tags.a", "Tags.b"}, nomad.DiffMembers(a, b))
}

func ExampleDiffMembers() {
	before := nomad.Member{Name: "server-1.global", Status: nomad.StatusFailed, Tags: map[string]string{"build": "2.0.4", "dc": "dc1"}}
	after := nomad.Member{Name: "server-1.global", Status: nomad.StatusAlive, Tags: map[string]string{"build": "2.0.5", "dc": "dc1"}}
	fmt.Println(nomad.DiffMembers(before, after))
	// Output: [Status Tags.build]
}

// TestIsLeader compares what Raft compares: the gossip address with the RPC port, whatever address the server advertises.
func TestIsLeader(t *testing.T) {
	m := nomad.Member{Addr: netip.MustParseAddr("10.0.0.1"), Port: 4648, Tags: map[string]string{"rpc_addr": "192.168.0.1", "port": "4647"}}
	assert.True(t, m.IsLeader("10.0.0.1:4647"))
	assert.False(t, m.IsLeader("192.168.0.1:4647"))
	assert.False(t, m.IsLeader("10.0.0.1:4648"))
	assert.False(t, nomad.Member{}.IsLeader(""))
	m.Addr = netip.MustParseAddr("fd00::1")
	assert.True(t, m.IsLeader("[fd00::1]:4647"))
	for status, want := range map[nomad.MemberStatus]bool{nomad.StatusAlive: true, nomad.StatusLeaving: true, nomad.StatusLeft: false, nomad.StatusFailed: false} {
		m.Status = status // the old name of a server that was renamed stays as failed or left, with the same address
		assert.Equal(t, want, m.IsLeader("[fd00::1]:4647"), status)
	}
}

func TestSerfAddr(t *testing.T) {
	assert.Equal(t, "[fd00::1]:4648", nomad.Member{Addr: netip.MustParseAddr("fd00::1"), Port: 4648}.SerfAddr().String())
	assert.False(t, nomad.Member{Port: 4648}.SerfAddr().IsValid())
}

// TestLargeProfile reads a profile that is larger than a response may be. It is not held in memory.
func TestLargeProfile(t *testing.T) {
	large := strings.Repeat("profile ", 1<<20)
	profile, err := testkit.NewClient(t, testkit.WithResponse(200, large), nomad.WithMaxResponseSize(1000)).Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	content, err := io.ReadAll(profile)
	require.NoError(t, err)
	assert.True(t, large == string(content))
}

// TestClosedProfile closes a profile of which a part is buffered.
func TestClosedProfile(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "profile") }))
	profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	profile.Close()
	n, err := profile.Read(make([]byte, 4))
	assert.Zero(t, n)
	assert.ErrorIs(t, err, nomad.ErrClosed)
	assert.NotErrorIs(t, err, nomad.ErrInvalidResponse)

	ctx, cancel := context.WithCancel(t.Context())
	profile, err = client.Agent.Profile(ctx, nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	defer profile.Close()
	cancel()
	_, err = profile.Read(make([]byte, 4))
	assert.ErrorIs(t, err, context.Canceled)
	assert.NotErrorIs(t, err, nomad.ErrInvalidResponse)
}

// TestProfileTime checks that the requested duration is added to the time limit.
func TestProfileTime(t *testing.T) {
	testkit.InBubble(t, "20 s", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seconds, _ := strconv.Atoi(r.URL.Query().Get("seconds"))
		time.Sleep(time.Duration(seconds) * time.Second)
		io.WriteString(w, "profile")
	}), func(t *testing.T, client *nomad.Client) {
		client, err := client.With(nomad.WithTimeout(time.Second))
		require.NoError(t, err)
		profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileCPU, Duration: 20 * time.Second})
		require.NoError(t, err)
		content, err := io.ReadAll(profile)
		require.NoError(t, err)
		assert.Equal(t, "profile", string(content))
	})
}

func TestProfileGC(t *testing.T) {
	for gc, want := range map[bool]string{false: "node_id=n", true: "gc=1&node_id=n"} {
		var queries []string
		client := testkit.NewClient(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
			queries = append(queries, r.URL.RawQuery)
			return http.StatusOK, http.Header{}, "profile"
		}))
		profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap, GC: gc, Target: nomad.OnNode("n")})
		require.NoError(t, err)
		require.NoError(t, profile.Close())
		assert.Equal(t, []string{want}, queries)
	}
}

// An agent replaces the bytes of a name that are not UTF-8, which can make two names the same.
func TestHostWithEqualNames(t *testing.T) {
	client := testkit.NewClient(t, testkit.WithResponse(200, `{"OS":"linux","Environment":{"\ufffd":"1","\ufffd":"2","HOME":"/"}}`))
	host, err := client.Agent.Host(t.Context(), nomad.Target{})
	require.NoError(t, err)
	assert.Equal(t, map[string]nomad.Secret{"\ufffd": nomad.NewSecret("2"), "HOME": nomad.NewSecret("/")}, host.Environment)
}

func TestHostAddressAddr(t *testing.T) {
	for _, address := range []string{"10.0.0.1", "fe80::1"} {
		assert.Equal(t, netip.MustParseAddr(address), nomad.HostAddress{"address": address, "mask_bits": "8"}.Addr())
	}
	assert.False(t, nomad.HostAddress{"address": "eth0"}.Addr().IsValid())
	assert.False(t, nomad.HostAddress(nil).Addr().IsValid())
}

func TestKeyringMessagesAreRedacted(t *testing.T) {
	for _, size := range []int{16, 24, 32} {
		// In base64, these bytes give keys that begin and end with a letter, a plus and a slash.
		for _, pattern := range []string{"key", "\xfb\xef\xbe", "\xff"} {
			key := base64.StdEncoding.EncodeToString([]byte(strings.Repeat(pattern, size)[:size]))
			body := fmt.Sprintf(`{"Messages":{"server-1.global":"the key %s is unknown"},"NumNodes":1}`, key)
			agent := testkit.NewClient(t, testkit.WithResponse(http.StatusOK, body)).Agent
			want := map[string]string{"server-1.global": "the key <redacted> is unknown"}

			ring, err := agent.ListKeys(t.Context())
			require.NoError(t, err)
			assert.Equal(t, want, ring.Messages)
			ring, err = agent.UseKey(t.Context(), nomad.NewSecret(key))
			require.NoError(t, err)
			assert.Equal(t, want, ring.Messages)
		}
	}
}

// TestKeyAfterSlashIsRedacted has a long key whose start, with the slash, looks like a shorter key.
func TestKeyAfterSlashIsRedacted(t *testing.T) {
	key := strings.Repeat("a", 31) + "+" + strings.Repeat("Q", 11) + "="
	client := testkit.NewClient(t, testkit.WithResponse(http.StatusBadRequest, "no key at /"+key))
	_, err := client.Agent.ListKeys(t.Context())
	require.ErrorContains(t, err, "<redacted>")
	assert.NotContains(t, err.Error(), "QQ")
}

// TestSecretInAddress checks that an address with a secret is neither sent nor quoted.
func TestSecretInAddress(t *testing.T) {
	client := testkit.Serve(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Error("a request was sent:", r.URL)
	}))
	for address, want := range map[string]string{
		"provider=aws secret_access_key=S3CRET":   "address with provider=: only retry_join",
		"provider=aws secret_access_key=S3CRET/x": "address with provider=: only retry_join",
		"secret_access_key=S3CRET provider=aws":   "address with provider=: only retry_join",
		"region=a secret_access_key=S3CRET":       `address "<redacted>": want host:port`,
		"exec=list -p S3CRET":                     "address with exec=: only retry_join",
		" exec=list -p S3CRET /etc/servers":       "address with exec=: only retry_join",
		"https://ops:S3CRET@host":                 `address "https://<redacted>@host": want host:port`,
		"[exec=list -p S3CRET /etc/servers]":      "address with exec=: only retry_join",
		"ops:S3CRET/x@host":                       `address "<redacted>@host": want host:port`,
		"ops:S3CRET@host":                         `address "<redacted>@host": want host:port`,
		"https://host?token=S3CRET":               `address "https://host?<redacted>": want host:port`,
	} {
		_, joinErr := client.Agent.Join(t.Context(), "a:1", address)
		for _, err := range []error{joinErr, client.Agent.UpdateServers(t.Context(), "a:1", address)} {
			require.ErrorIs(t, err, nomad.ErrInvalidArgument, address)
			assert.ErrorContains(t, err, want)
			assert.NotContains(t, err.Error(), "S3CRET")
		}
	}
}

// TestJoinWithOddName checks that a member's name is not mistaken for an address with a secret.
func TestJoinWithOddName(t *testing.T) {
	addresses := []string{"my server.global/a:1", "rack=1.global/a:1", "s:1@eu.global/a:1", "cloud-provider=a.global/a:1", "exec:1"}
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, addresses, r.URL.Query()["address"])
		w.Write([]byte(`{"num_joined": 5}`))
	}))
	_, err := client.Agent.Join(t.Context(), addresses...)
	assert.NoError(t, err)
}

// TestJoinWithIPv6Zone checks that the percent sign before a zone reaches the agent unchanged.
func TestJoinWithIPv6Zone(t *testing.T) {
	const address = "[fe80::1%eth0]:4648"
	client := testkit.Serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		assert.Equal(t, []string{address}, r.URL.Query()["address"])
		w.Write([]byte(`{"num_joined": 1}`))
	}))
	_, err := client.Agent.Join(t.Context(), address)
	assert.NoError(t, err)
}
