package main

import (
	"context"
	"log"
	"net/http"
	"slices"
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
	"github.com/nomad-go/nomad/survey"
)

// fiveServers is a region that server-1 leads, and in which server-7 is about to replace server-5.
// server-6 is in another region.
type fiveServers struct {
	*nomadtest.Cluster
	old, added *nomadtest.Agent
	logged     strings.Builder

	// unreachable is the full name of a server whose HTTP address the program cannot find out.
	unreachable string

	// token is the ACL token that the program sends, if any.
	token string

	// timeout limits the program's run. Tests in which it keeps waiting lower it, to save CPU time.
	timeout time.Duration
}

func newFiveServers(t *testing.T) *fiveServers {
	cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.Servers(1, nomadtest.Region("eu")))
	require.True(t, cluster.Agent("server-1").TakeLead())
	f := &fiveServers{Cluster: cluster, old: cluster.Agent("server-5"), added: cluster.AddServer("server-7", nomadtest.Unjoined())}
	f.timeout = 5 * time.Minute
	output := log.Writer()
	t.Cleanup(func() { log.SetOutput(output) })
	log.SetOutput(&f.logged)
	return f
}

// oldAs returns the old server as a member with the given status.
func (f *fiveServers) oldAs(t *testing.T, status nomad.MemberStatus) nomad.Member {
	old := f.oldAt(t, "server-1")
	require.NotNil(t, old)
	old.Status = status
	return *old
}

// oldAt returns the old server as another one lists it, or nil if it does not.
func (f *fiveServers) oldAt(t *testing.T, server string) *nomad.Member {
	members, err := f.Client(server).Agent.Members(t.Context())
	require.NoError(t, err)
	return member(members, f.old.MemberName())
}

// pruners returns the names of the servers that have received a call of ForceLeave.
func (f *fiveServers) pruners() []string {
	var names []string
	isForceLeave := func(r nomadtest.Request) bool { return r.Path == "/v1/agent/force-leave" }
	for _, agent := range f.Agents() {
		if slices.ContainsFunc(agent.Requests(), isForceLeave) {
			names = append(names, agent.Name())
		}
	}
	return names
}

func (f *fiveServers) replace(t *testing.T, stop func()) error {
	ctx, cancel := context.WithTimeout(t.Context(), f.timeout)
	defer cancel()
	addresses := survey.WithAddress(func(m nomad.Member) string {
		if m.Name == f.unreachable {
			return ""
		}
		return f.URL(m.Name)
	})
	client := f.Client("server-1", nomad.WithToken(f.token))
	return replace(ctx, client, f.old.MemberName(), f.added.URL(), f.added.SerfAddr(), stop, addresses)
}

func TestFollowersIgnorePrune(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		f.unreachable = f.added.MemberName() // The program has this address as an argument.
		require.NoError(t, f.replace(t, func() {
			f.old.Stop()
			f.Agent("server-2").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
			f.Agent("server-4").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusFailed)))
			f.Agent("server-6").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
		}))
		assert.Contains(t, f.logged.String(), "at server-2.global: server-5.global was still listed as left")
		assert.NotContains(t, f.logged.String(), "may still list")
		assert.Equal(t, []string{"server-1", "server-2", "server-4"}, f.pruners())
		assert.Nil(t, f.oldAt(t, "server-2"))
		assert.Nil(t, f.oldAt(t, "server-4"))
	})
}

// TestFollowerCannotBeChecked has a fault at server-2, which must not keep the program from server-4.
func TestFollowerCannotBeChecked(t *testing.T) {
	refusal := nomadtest.Status(403, "Permission denied")
	for name, test := range map[string]struct {
		fault    nomadtest.Fault
		endpoint string
	}{
		"it resets connections":      {nomadtest.Reset(), "members"},
		"it hangs":                   {nomadtest.Stall(), "members"},
		"it refuses the token":       {refusal, "members"},
		"it refuses only the prune":  {refusal, "force-leave"},
		"it hangs only in the prune": {nomadtest.Stall(), "force-leave"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFiveServers(t)
				require.NoError(t, f.replace(t, func() {
					f.old.Stop()
					f.Agent("server-2").Inject(test.fault, nomadtest.On(test.endpoint))
					f.Agent("server-2").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
					f.Agent("server-4").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
				}))
				assert.Contains(t, f.logged.String(), "server-2.global may still list server-5.global: ")
				assert.Nil(t, f.oldAt(t, "server-4"))
			})
		})
	}
}

// TestFollowerIsNotAsked has a follower without a known address, and one that is down.
func TestFollowerIsNotAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		f.unreachable = "server-2.global"
		require.NoError(t, f.replace(t, func() {
			f.old.Stop()
			f.Agent("server-3").Stop()
		}))
		assert.Regexp(t, "server-2.global may still list server-5.global: .*its address is unknown", f.logged.String())
		assert.NotContains(t, f.logged.String(), "server-3.global", "a server that is down needs no warning")
	})
}

// TestWebServerAtFollowersAddress has another program at a follower's address, which must not get the token.
func TestWebServerAtFollowersAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		f.token = nomadtest.ManagementToken
		var gotToken atomic.Bool
		require.NoError(t, f.replace(t, func() {
			f.old.Stop()
			f.Agent("server-2").Inject(func(w http.ResponseWriter, r *http.Request, _ http.HandlerFunc) {
				if r.Header.Get("X-Nomad-Token") != "" {
					gotToken.Store(true)
				}
				http.NotFound(w, r)
			})
		}))
		assert.Regexp(t, "server-2.global may still list server-5.global: .*not from a Nomad agent", f.logged.String())
		assert.False(t, gotToken.Load(), "the web server got the token")
	})
}

func TestFollowersOfUnreachableLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		f.unreachable = "server-1.global"
		require.NoError(t, f.replace(t, func() {
			f.old.Stop()
			f.Agent("server-2").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
		}))
		assert.Equal(t, []string{"server-2", "server-7"}, f.pruners())
		assert.Contains(t, f.logged.String(), "the leader's HTTP API cannot be reached")
		assert.NotContains(t, f.logged.String(), "may still list", "the leader needs no second warning")
	})
}

func TestContextEndsAtFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		deadline := time.Now().Add(f.timeout)
		err := f.replace(t, func() {
			time.Sleep(time.Until(deadline) - 10*time.Second)
			f.old.Stop()
			f.Agent("server-2").Inject(nomadtest.Stall(), nomadtest.On("force-leave"))
			f.Agent("server-2").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusLeft)))
		})
		require.Equal(t, []string{"server-1", "server-2"}, f.pruners())
		assert.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

// TestNoEarlyPruneAtFollower has a follower that lists the old server as failed while it is running.
func TestNoEarlyPruneAtFollower(t *testing.T) {
	for name, prepare := range map[string]func(*testing.T, *fiveServers){
		"the leader lists it as alive": func(*testing.T, *fiveServers) {},
		"the leader cannot be reached": func(_ *testing.T, f *fiveServers) { f.unreachable = "server-1.global" },
		"the old server leads":         func(t *testing.T, f *fiveServers) { require.True(t, f.old.TakeLead()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFiveServers(t)
				f.timeout = 30 * time.Second
				prepare(t, f)
				err := f.replace(t, func() { f.Agent("server-2").Inject(testkit.KeepMember(f.oldAs(t, nomad.StatusFailed))) })
				assert.ErrorIs(t, err, context.DeadlineExceeded)
				assert.Contains(t, f.logged.String(), "server-5.global was still listed as alive")
				assert.Empty(t, f.pruners())
			})
		})
	}
}

// TestUnsafePruneAtFollower has a follower whose list forbids a prune, after the leader has made one.
func TestUnsafePruneAtFollower(t *testing.T) {
	for name, test := range map[string]struct {
		status     nomad.MemberStatus
		isReplaced bool
		want       string
	}{
		"alive":    {nomad.StatusAlive, false, "server-5.global was still listed as alive"},
		"leaving":  {nomad.StatusLeaving, false, "server-5.global was still listed as leaving"},
		"replaced": {nomad.StatusLeft, true, "server-7.global has the ID or address of server-5.global"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFiveServers(t)
				f.timeout = 30 * time.Second
				err := f.replace(t, func() {
					f.old.Stop()
					kept := f.oldAs(t, test.status)
					if test.isReplaced {
						kept.Tags["id"] = f.added.ServerID()
					}
					f.Agent("server-2").Inject(testkit.KeepMember(kept))
				})
				require.Error(t, err)
				assert.Contains(t, f.logged.String()+err.Error(), test.want)
				assert.Equal(t, []string{"server-1"}, f.pruners())
			})
		})
	}
}

// TestReplacementAtFollowerEndsAttempts checks that the program does not try again, because a later
// attempt would prune the old name if the replacement happened to be down.
func TestReplacementAtFollowerEndsAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFiveServers(t)
		f.timeout = 30 * time.Second
		err := f.replace(t, func() {
			f.old.Stop()
			kept := f.oldAs(t, nomad.StatusLeft)
			kept.Tags["id"] = f.added.ServerID()
			f.Agent("server-2").Inject(testkit.KeepMember(kept))
		})
		assert.ErrorContains(t, err, "at server-2.global: ")
		assert.ErrorIs(t, err, errUnsafeRemoval)
		assert.NotErrorIs(t, err, context.DeadlineExceeded)
	})
}
