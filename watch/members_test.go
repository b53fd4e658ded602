package watch_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// TestMembers takes a pool through every transition.
func TestMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		agent := cluster.Agent
		agent("server-4").Stop()
		agent("server-5").Leave()
		admin := cluster.Client("server-1")
		forceLeave := func(name string, opts ...nomad.ForceLeaveOption) {
			require.NoError(t, admin.Agent.ForceLeave(t.Context(), name+".global", opts...))
		}
		var last watch.MemberEvent
		reported := collect(t, watch.Members(t.Context(), admin.Agent, watch.Options{}), func(e watch.MemberEvent) { last = e })
		for _, step := range []struct {
			name    string
			do      func()
			want    []string
			changed []string // in the last event
		}{
			{"the first response", func() {}, []string{"server-1 joined", "server-2 joined", "server-3 joined", "server-4 joined", "server-4 failed",
				"server-5 joined", "server-5 left", "synced"}, nil},
			{"nothing", func() {}, nil, nil},
			{"it fails", agent("server-2").Stop, []string{"server-2 failed"}, []string{"Status"}},
			{"it recovers with another build", func() { agent("server-2").SetTag("build", "2.0.6"); agent("server-2").Start() }, []string{"server-2 recovered"}, []string{"Status", "Tags.build"}},
			{"a server that had failed before the watch began recovers", agent("server-4").Start, []string{"server-4 recovered"}, []string{"Status"}},
			{"a server that had left joins again", agent("server-5").Start, []string{"server-5 joined"}, []string{"Status"}},
			{"it leaves", agent("server-5").Leave, []string{"server-5 left"}, []string{"Status"}},
			{"it is removed", func() { forceLeave("server-5", nomad.RemoveFromMembers()) }, []string{"server-5 removed"}, nil},
			{"it comes back", agent("server-5").Start, []string{"server-5 joined"}, nil},
			{"it fails again", agent("server-5").Stop, []string{"server-5 failed"}, []string{"Status"}},
			{"it is forced to leave", func() { forceLeave("server-5") }, []string{"server-5 left"}, []string{"Status"}},
			{"a server that is alive is forced to leave and refutes it at once", func() { forceLeave("server-3") }, nil, nil},
			{"two tags are changed", func() { agent("server-2").SetTag("zone", "b"); agent("server-2").SetTag("build", "2.0.7") }, []string{"server-2 updated"}, []string{"Tags.build", "Tags.zone"}},
			{"several at once, in order", func() {
				agent("server-4").Stop()
				agent("server-2").Stop()
				forceLeave("server-5", nomad.RemoveFromMembers())
				cluster.AddServer("server-9")
			}, []string{"server-2 failed", "server-4 failed", "server-5 removed", "server-9 joined"}, nil},
			{"a server restarts between two polls", func() { agent("server-3").Stop(); agent("server-3").Start() }, nil, nil},
		} {
			step.do()
			soonAfter()
			assert.Equal(t, step.want, reported.take(), step.name)
			if step.want != nil {
				assert.Equal(t, step.changed, last.Changed, step.name)
				assert.WithinDuration(t, time.Now(), last.Time, 10*time.Second, step.name)
			}
		}
	})
}

// TestOutage has an agent that does not respond for ten minutes, in which a server fails.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &script{members: func(_ context.Context, since time.Duration) ([]nomad.Member, error) {
			switch {
			case since < time.Minute:
				return one(nomad.StatusAlive), nil
			case since < 11*time.Minute:
				return nil, errors.New("broken")
			}
			return one(nomad.StatusFailed), nil
		}}
		var events []watch.MemberEvent
		reported := collect(t, watch.Members(t.Context(), s, watch.Options{}), func(e watch.MemberEvent) { events = append(events, e) })
		time.Sleep(12 * time.Minute)
		require.Equal(t, []string{"a joined", "synced", "outage", "outage over", "a failed", "synced"}, reported.take())
		outage, over := events[2], events[3]
		assert.EqualError(t, outage.Err, "broken")
		assert.Equal(t, outage.Since, over.Since)
		assert.InDelta(t, 57.25, outage.Since.Sub(s.began).Seconds(), 2.75, "the last response, up to 5.5 s before the first minute ended")
		assert.Equal(t, "outage: broken (since "+outage.Since.Format(time.RFC3339)+")", outage.String())
		assert.Regexp(t, `^outage over after 10m\d`, over.String())
		assert.InDelta(t, 152, len(s.polls), 8, "every 5 s, in an outage too, and more often while the outage and the change settle")
	})
}

// TestShortFailures has polls fail that are no outage, and a server that fails between two of them.
func TestShortFailures(t *testing.T) {
	alternating := 0
	for name, fails := range map[string]func(since time.Duration) bool{
		"one poll":                   func(since time.Duration) bool { return since > 20*time.Second && since < 21*time.Second },
		"a server that was replaced": func(since time.Duration) bool { return since > 20*time.Second && since < 26*time.Second },
		"every other poll":           func(time.Duration) bool { alternating++; return alternating%2 == 0 },
	} {
		t.Run(name, func(t *testing.T) {
			s := &script{members: func(_ context.Context, since time.Duration) ([]nomad.Member, error) {
				switch {
				case fails(since):
					return nil, nomadtest.Error(nomad.ErrPermissionDenied)
				case since > time.Minute:
					return one(nomad.StatusFailed), nil
				}
				return one(nomad.StatusAlive), nil
			}}
			reported := s.run(t, watch.Options{Settle: 8 * time.Second}, 2*time.Minute)
			require.Len(t, reported, 3, reported)
			assert.Regexp(t, `^a failed at 6\ds$`, reported[2])
		})
	}
}

// TestAgentHangs has an agent accept one request and respond late, or never. The next poll may reach another agent.
func TestAgentHangs(t *testing.T) {
	for hangs, want := range map[time.Duration][]string{10 * time.Second: nil, time.Hour: {"outage", "outage over", "synced"}} {
		synctest.Test(t, func(t *testing.T) {
			agent := nomadtest.New(t).Agent("server-1")
			reported := collect(t, watch.Members(t.Context(), agent.Client().Agent, watch.Options{}), func(e watch.MemberEvent) {
				assert.Equal(t, e.Kind == watch.Outage, errors.Is(e.Err, nomad.ErrUnavailable), e.Err)
			})
			soonAfter()
			reported.take()
			agent.Inject(nomadtest.Delay(hangs), nomadtest.Times(1))
			time.Sleep(30 * time.Second)
			assert.Equal(t, want, reported.take(), hangs)
		})
	}
}

// TestSeveralAgents watches a cluster through three of its servers. There is no outage while one of them can be used, and a server
// that sees no other one is not believed.
func TestSeveralAgents(t *testing.T) {
	for name, test := range map[string]struct {
		happens func(*nomadtest.Cluster)
		want    []string
	}{
		"the agent in use dies, and the next one hangs": {func(c *nomadtest.Cluster) {
			c.Agent("server-2").Inject(nomadtest.Stall())
			c.Agent("server-1").Stop()
		}, []string{"server-1 failed"}},
		"the agent in use is cut off": {func(c *nomadtest.Cluster) { c.Partition("server-1") }, []string{"server-1 failed"}},
		"all are restarted": {func(c *nomadtest.Cluster) {
			for _, agent := range c.Agents() {
				agent.Stop()
				time.Sleep(20 * time.Second)
				agent.Start()
				time.Sleep(20 * time.Second)
			}
		}, []string{"server-1 failed", "server-1 recovered", "server-2 failed", "server-2 recovered", "server-3 failed", "server-3 recovered",
			"server-4 failed", "server-4 recovered", "server-5.eu failed", "server-5.eu recovered"}},
		"another region dies": {func(c *nomadtest.Cluster) { c.Agent("server-5").Stop() }, []string{"server-5.eu failed"}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.Servers(4), nomadtest.Servers(1, nomadtest.Region("eu")))
				client := cluster.Client("server-1", nomad.WithAddresses(cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3")))
				members, health := follow(t, client)
				soonAfter()
				members.take()
				health.take()
				test.happens(cluster)
				time.Sleep(time.Minute)
				assert.Equal(t, test.want, members.take())
				assert.Empty(t, health.take())
			})
		})
	}
}

// TestStillFailed has a server fail after a minute. It is reported when all polls of ten minutes have listed it as failed.
func TestStillFailed(t *testing.T) {
	const minute = time.Minute
	isAlive := func() ([]nomad.Member, error) { return one(nomad.StatusAlive), nil }
	isBroken := func() ([]nomad.Member, error) { return nil, errors.New("broken") }
	for name, test := range map[string]struct {
		happens func() ([]nomad.Member, error) // after five minutes
		lasts   time.Duration
		busy    time.Duration // how long the body of the loop takes for the event Failed
		want    []time.Duration
	}{
		"it stays failed":          {nil, 0, 0, []time.Duration{11 * minute, 21 * minute}},
		"it is alive once":         {isAlive, 6 * time.Second, 0, []time.Duration{15 * minute, 25 * minute}},
		"there is a short outage":  {isBroken, 50 * time.Second, 0, []time.Duration{11 * minute, 21 * minute}},
		"there is a longer outage": {isBroken, 2 * minute, 0, []time.Duration{17 * minute, 27 * minute}},
		"the loop is busy":         {nil, 0, 3 * minute, []time.Duration{11 * minute, 21 * minute}},
		"it is alive meanwhile":    {isAlive, 6 * time.Second, 8 * minute, []time.Duration{15 * minute, 25 * minute}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &script{members: func(_ context.Context, since time.Duration) ([]nomad.Member, error) {
					switch {
					case since < minute:
						return one(nomad.StatusAlive), nil
					case since > 5*minute && since < 5*minute+test.lasts:
						return test.happens()
					}
					return one(nomad.StatusFailed), nil
				}}
				var got []watch.MemberEvent
				collect(t, watch.Members(t.Context(), s, watch.Options{FailedFor: 10 * minute}), func(e watch.MemberEvent) {
					switch e.Kind {
					case watch.Failed:
						time.Sleep(test.busy)
					case watch.StillFailed:
						got = append(got, e)
					}
				})
				synctest.Sleep(30 * minute)
				require.Len(t, got, len(test.want))
				for i, e := range got {
					assert.InDelta(t, test.want[i].Seconds(), e.Time.Sub(s.began).Seconds(), 20)
					assert.Equal(t, got[0].Since, e.Since)
					assert.InDelta(t, 600*(i+1), e.Time.Sub(e.Since).Seconds(), 6)
					assert.Equal(t, e.After, e.Before)
				}
			})
		})
	}
}

// TestStillFailedBesideOthers has two servers die, and another one fail again and again. The program takes two minutes over each
// failure of that one. When the first of the two is reported, the second recovers before the program is done.
func TestStillFailedBesideOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(7))
		for at := 5 * time.Minute; at < 15*time.Minute; at += 8 * time.Minute {
			time.AfterFunc(at, cluster.Agent("server-2").Stop)
			time.AfterFunc(at+time.Minute, cluster.Agent("server-2").Start)
		}
		cluster.Agent("server-3").Stop()
		cluster.Agent("server-4").Stop()
		ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
		defer cancel()
		var reported []string
		for event, err := range watch.Members(ctx, cluster.Client("server-1").Agent, watch.Options{FailedFor: 10 * time.Minute}) {
			switch {
			case err != nil:
				assert.Equal(t, context.DeadlineExceeded, err)
			case event.Kind == watch.Failed && event.Name() == "server-2.global":
				time.Sleep(2 * time.Minute)
			case event.Kind == watch.StillFailed:
				reported = append(reported, event.String())
				cluster.Agent("server-4").Start()
				time.Sleep(time.Minute)
			}
		}
		require.Len(t, reported, 1)
		assert.Regexp(t, `^server-3.global still failed after 10m\d`, reported[0])
	})
}

// TestFailedComesBeforeStillFailed lets a second server fail while the body of the loop takes longer
// than FailedFor.
func TestFailedComesBeforeStillFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5))
		time.AfterFunc(time.Minute, cluster.Agent("server-2").Stop)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		var kinds []watch.Kind
		for event, err := range watch.Members(ctx, cluster.Client("server-1").Agent, watch.Options{FailedFor: time.Minute}) {
			require.NoError(t, err)
			if event.Kind == watch.Failed && event.Name() == "server-2.global" {
				cluster.Agent("server-3").Stop()
				time.Sleep(5 * time.Minute)
			}
			if event.Name() != "server-3.global" {
				continue
			}
			kinds = append(kinds, event.Kind)
			if event.Kind == watch.StillFailed {
				assert.InDelta(t, 5, event.Time.Sub(event.Since).Minutes(), 0.5, "the time in the body counts")
				break
			}
		}
		assert.Equal(t, []watch.Kind{watch.Joined, watch.Failed, watch.StillFailed}, kinds)
	})
}

// TestTooManyFailed checks what a program needs to know before it acts.
func TestTooManyFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(5), nomadtest.Servers(2, nomadtest.Region("eu")))
		cluster.Partition("server-4", "server-5", "server-6")
		for event, err := range watch.Members(t.Context(), cluster.Client("server-1").Agent, watch.Options{FailedFor: time.Minute}) {
			require.NoError(t, err)
			switch {
			case event.Kind != watch.StillFailed && event.Kind != watch.Failed:
			case event.After.Region() == "eu":
				assert.Equal(t, []int{1, 1}, []int{event.Alive, event.Failed})
			default:
				assert.Equal(t, []int{3, 2}, []int{event.Alive, event.Failed})
				if event.Kind == watch.StillFailed {
					assert.Regexp(t, `^server-4.global still failed after 1m[0-6](\.\d+)?s$`, event.String())
					return
				}
			}
		}
	})
}

// TestChurn changes a pool at random, and watches it through an agent whose responses are late or fail at times.
func TestChurn(t *testing.T) {
	const (
		maxLate = 1500 * time.Millisecond // shorter than Settle
		mustSee = 20 * time.Second        // a state must be reported if it lasts this long outside an outage
	)
	events, seeds := 0, 100
	if testing.Short() {
		seeds = 40
	}
	for seed := range uint64(seeds) {
		synctest.Test(t, func(t *testing.T) {
			type snapshot struct {
				time time.Time
				pool map[string]nomad.Member
			}
			var mu sync.Mutex // of the next variables
			random := rand.New(rand.NewPCG(seed, 7))
			pool, history, down, trouble := map[string]nomad.Member{}, []snapshot{{time.Time{}, nil}}, false, time.Now()
			s := &script{members: func(context.Context, time.Duration) (members []nomad.Member, err error) {
				mu.Lock()
				defer mu.Unlock()
				if down {
					return nil, errors.New("broken")
				}
				seen, then := history[0], time.Now().Add(-time.Duration(rand.N(2))*rand.N(maxLate))
				for _, s := range history {
					if !s.time.After(then) {
						seen = s
					}
				}
				for m := range maps.Values(seen.pool) {
					members = append(members, m)
				}
				return members, nil
			}}
			known, had, changed := map[string]nomad.Member{}, map[string][]nomad.Member{}, map[string]time.Time{}
			opts := watch.Options{Interval: time.Duration(1+seed%2*4) * time.Second} // one second is shorter than maxLate
			collect(t, watch.Members(t.Context(), s, opts), func(e watch.MemberEvent) {
				mu.Lock()
				defer mu.Unlock()
				events++
				name := e.Name()
				if name == "" || e.Before.Name != "" && len(nomad.DiffMembers(e.Before, e.After)) == 0 { // the second event of a new member
					return
				}
				require.Equal(t, known[name], e.Before, "seed %d: %v", seed, e)
				if known[name] = e.After; e.Kind == watch.Removed {
					delete(known, name)
				}
				for ; len(had[name]) > 0 && len(nomad.DiffMembers(had[name][0], e.After)) > 0; had[name] = had[name][1:] {
				}
				require.NotEmpty(t, had[name], "seed %d: %v did not happen, or in another order", seed, e)
			})
			change := func() {
				mu.Lock()
				defer mu.Unlock()
				for i := range 4 {
					name := fmt.Sprint("server-", i)
					if !down && time.Since(changed[name]) > mustSee && time.Since(trouble) > mustSee {
						require.Equal(t, pool[name], known[name], "seed %d: it was not reported", seed)
					}
				}
				if down || random.IntN(10) == 0 {
					down, trouble = !down, time.Now()
				}
				name := fmt.Sprint("server-", random.IntN(4))
				pool = maps.Clone(pool)
				pool[name] = nomad.Member{Name: name, Tags: map[string]string{"zone": fmt.Sprint(random.IntN(2))},
					Status: []nomad.MemberStatus{nomad.StatusAlive, nomad.StatusFailed, nomad.StatusLeft}[random.IntN(3)]}
				if random.IntN(4) == 0 {
					delete(pool, name)
				}
				history = append(history, snapshot{time.Now(), pool})
				had[name] = append(had[name], pool[name])
				changed[name] = time.Now()
			}
			for range 40 {
				// Some changes follow each other closely, others after a long time.
				synctest.Sleep(time.Duration(random.Float64() * random.Float64() * 60 * float64(time.Second)))
				change()
			}
		})
	}
	assert.Greater(t, events, 10*seeds)
}

// TestEnds ends watches in different ways.
func TestEnds(t *testing.T) {
	cluster := nomadtest.NewCluster(nomadtest.Servers(2))
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	defer cluster.Close()
	client := cluster.Client("server-1")

	t.Run("break", func(t *testing.T) {
		for event, err := range watch.Members(t.Context(), client.Agent, watch.Options{}) {
			require.NoError(t, err)
			assert.Equal(t, watch.Joined, event.Kind)
			break
		}
		for event, err := range watch.Health(t.Context(), client.Agent, watch.Options{}) {
			require.NoError(t, err)
			assert.NotContains(t, event.Time.String(), "m=", "the time of a wall clock")
			break
		}
	})
	t.Run("twice", func(t *testing.T) {
		events := watch.Members(t.Context(), client.Agent, watch.Options{})
		for range 2 {
			n := 0
			for event := range events {
				if n++; event.Kind == watch.Synced {
					break
				}
			}
			assert.Equal(t, 3, n)
		}
	})
	t.Run("between two polls", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var end error
		for event, err := range watch.Members(ctx, client.Agent, watch.Options{Interval: time.Hour}) {
			end = err
			if event.Kind == watch.Synced {
				time.AfterFunc(20*time.Millisecond, cancel)
			}
		}
		assert.Equal(t, context.Canceled, end)
	})
	t.Run("during a poll", func(t *testing.T) {
		stall := cluster.Agent("server-1").Inject(nomadtest.Stall())
		defer stall.Remove()
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		n := 0
		for event, err := range watch.Health(ctx, client.Agent, watch.Options{}) {
			n++
			assert.Zero(t, event)
			assert.Equal(t, context.DeadlineExceeded, err)
		}
		assert.Equal(t, 1, n)
	})
	t.Run("before the first poll", func(t *testing.T) {
		ctx, cancel := context.WithCancelCause(t.Context())
		why := errors.New("enough")
		cancel(why)
		n := 0
		for event, err := range watch.Members(ctx, client.Agent, watch.Options{}) {
			n++
			assert.Zero(t, event)
			assert.ErrorIs(t, err, context.Canceled)
			assert.ErrorIs(t, err, why)
		}
		assert.Equal(t, 1, n)
	})
	t.Run("invalid arguments", func(t *testing.T) {
		closed := cluster.Agent("server-1").Client()
		closed.Close()
		for _, test := range []struct {
			client *nomad.Client
			opts   watch.Options
			roles  []nomad.Role
			want   error
			text   string
		}{
			{client, watch.Options{Interval: -1}, nil, nomad.ErrInvalidArgument, "Interval -1ns: want 1ms or more, or 0 for 5s"},
			{closed, watch.Options{}, nil, nomad.ErrClosed, "closed"},
			{client, watch.Options{}, []nomad.Role{"chief"}, nomad.ErrInvalidArgument, `role "chief"`},
		} {
			var errs []error
			for _, err := range watch.Health(t.Context(), test.client.Agent, test.opts, test.roles...) {
				errs = append(errs, err)
			}
			if test.roles == nil {
				for _, err := range watch.Members(t.Context(), test.client.Agent, test.opts) {
					errs = append(errs, err)
				}
				require.Len(t, errs, 2)
			}
			for _, err := range errs {
				assert.ErrorIs(t, err, test.want)
				assert.ErrorContains(t, err, test.text)
			}
		}
	})
	t.Run("among many events", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var errs []error
		for _, err := range watch.Members(ctx, client.Agent, watch.Options{}) {
			errs = append(errs, err)
			cancel()
		}
		assert.Equal(t, []error{nil, context.Canceled}, errs)
	})
	t.Run("changes of an event in the loop do not affect the watch", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		for event, err := range watch.Members(ctx, client.Agent, watch.Options{Interval: time.Millisecond, Settle: -1}) {
			if err != nil {
				assert.Equal(t, context.DeadlineExceeded, err)
				break
			}
			assert.NotEqual(t, watch.Updated, event.Kind)
			assert.NotContains(t, event.Time.String(), "m=", "the time of a wall clock")
			if event.Kind == watch.Joined {
				event.After.Tags["note"] = "mine"
			}
		}
	})
	t.Run("a refused token is an outage", func(t *testing.T) {
		guarded := nomadtest.NewCluster(nomadtest.ACLs())
		defer guarded.Close()
		client := guarded.Client("server-1", nomad.WithToken(nomadtest.UnknownToken))
		for event, err := range watch.Members(t.Context(), client.Agent, watch.Options{Interval: time.Millisecond}) {
			require.NoError(t, err)
			assert.Equal(t, watch.Outage, event.Kind)
			assert.ErrorIs(t, event.Err, nomad.ErrPermissionDenied)
			assert.NotContains(t, event.String(), nomadtest.UnknownToken)
			break
		}
	})
}
