package watch_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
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

// wire responds to log requests. Each request gets the next stream, and later ones get the last again.
type wire struct {
	streams  []func(w *stream)
	requests []time.Duration
	queries  []string
	began    time.Time
	group    sync.WaitGroup
}

// stream is a response that is written while it is read.
type stream struct {
	*io.PipeWriter
	ctx    context.Context
	refuse func(status int, body string)
	lose   func() // fails the request
}

func (s *stream) beat() { io.WriteString(s, "{}") }

// hang sends nothing more and keeps the response open until the client cancels the request.
func (s *stream) hang() {
	<-s.ctx.Done()
	time.Sleep(time.Second)
}

func (s *stream) log(message string) {
	entry := fmt.Sprintf(`{"@level":"warn","@module":"nomad","@message":%q,"n":1}`+"\n", message)
	fmt.Fprintf(s, `{"Data":%q}`, base64.StdEncoding.EncodeToString([]byte(entry)))
}

func (w *wire) RoundTrip(req *http.Request) (*http.Response, error) {
	w.requests = append(w.requests, time.Since(w.began))
	w.queries = append(w.queries, req.URL.RawQuery)
	play := w.streams[min(len(w.requests), len(w.streams))-1]
	body, out := io.Pipe()
	header := http.Header{"Content-Type": {"application/json"}}
	res := &http.Response{StatusCode: 200, Header: header, Body: body, Request: req}
	var err error
	ready := make(chan struct{})
	once := sync.OnceFunc(func() { close(ready) })
	s := &stream{PipeWriter: out, ctx: req.Context()}
	s.refuse = func(status int, text string) {
		res.StatusCode = status
		once()
		io.WriteString(out, text)
	}
	s.lose = func() { err = errors.New("no route to host"); once() }
	context.AfterFunc(req.Context(), func() { body.CloseWithError(req.Context().Err()) })
	w.group.Go(func() {
		defer out.Close()
		defer once()
		time.AfterFunc(time.Millisecond, once)
		play(s)
	})
	<-ready
	if err != nil {
		return nil, err
	}
	return res, nil
}

// play follows the log in simulated time. It returns the events, the events as strings with their time,
// and the final error.
func (w *wire) play(
	t *testing.T, lasts time.Duration, opts nomad.MonitorOptions,
) (reported []string, events []watch.LogEvent, end error) {
	synctest.Test(t, func(t *testing.T) {
		client, err := nomad.NewClient(nomad.WithHTTPClient(&http.Client{Transport: w}), nomad.WithRetries(0),
			nomad.WithToken("secret-token"))
		require.NoError(t, err)
		ctx, cancel := context.WithTimeout(t.Context(), lasts)
		defer cancel()
		w.began = time.Now()
		for event, err := range watch.Log(ctx, client.Agent, opts) {
			if end = err; err != nil {
				continue // this is the last iteration
			}
			events = append(events, event)
			text := string(event.Kind)
			if event.Kind == watch.Entry {
				text = event.Entry.Message
			}
			reported = append(reported, fmt.Sprintf("%s at %.0fs", text, event.Time.Sub(w.began).Seconds()))
		}
		synctest.Wait()
		w.group.Wait()
	})
	return reported, events, end
}

func lasting(messages ...string) func(*stream) {
	return func(s *stream) {
		s.beat()
		for _, message := range messages {
			s.log(message)
		}
		for s.ctx.Err() == nil {
			time.Sleep(time.Second)
			s.beat()
		}
	}
}

func refused(status int, text string) func(*stream) {
	return func(s *stream) { s.refuse(status, text) }
}

func lost(s *stream) { s.lose() }

// TestLog has streams that end normally, in the middle of a frame, by a stall and because the agent cannot
// be reached.
func TestLog(t *testing.T) {
	w := &wire{streams: []func(*stream){
		func(s *stream) { s.beat(); s.log("one"); time.Sleep(5 * time.Second); s.log("two") },
		func(s *stream) { s.beat(); s.log("three"); io.WriteString(s, `{"Data":`) },
		func(s *stream) { s.beat(); s.log("four"); s.hang() },
		lost, lost, lost, lost, lost, lost, lost, lost,
		lasting("five"),
	}}
	reported, events, end := w.play(t, 2*time.Minute, nomad.MonitorOptions{Level: nomad.LevelWarn})
	assert.Equal(t, context.DeadlineExceeded, end)
	require.Len(t, reported, 11, reported)
	for i, kind := range []watch.Kind{
		watch.Entry, watch.Entry, watch.Outage, watch.OutageOver, watch.Entry, watch.Outage, watch.OutageOver,
		watch.Entry, watch.Outage, watch.OutageOver, watch.Entry,
	} {
		assert.Equal(t, kind, events[i].Kind, reported)
	}
	assert.Equal(t, []string{"one at 0s", "two at 5s", "outage at 5s"}, reported[:3])
	assert.Regexp(t, `^four at [67]s$`, reported[7])

	ended, cut, stalled := events[2], events[5], events[8]
	assert.Error(t, ended.Err)
	assert.Equal(t, ended.Time, ended.Since, "the gap begins at the end")
	assert.ErrorIs(t, cut.Err, nomad.ErrStreamEnded)
	assert.ErrorIs(t, cut.Err, io.ErrUnexpectedEOF)
	assert.ErrorIs(t, stalled.Err, nomad.ErrStreamStalled)
	assert.Equal(t, events[7].Time, stalled.Since, "the gap begins at the last entry")
	assert.Equal(t, 10*time.Second, stalled.Time.Sub(stalled.Since))
	over := events[9]
	assert.Equal(t, stalled.Since, over.Since)
	assert.InDelta(t, 19, over.Time.Sub(over.Since).Seconds(), 1, "10 s until it has stalled, and 9 pauses of a second")
	assert.Contains(t, over.String(), "outage over after ")
	for _, query := range w.queries {
		assert.Equal(t, "log_json=true&log_level=warn", query)
	}
}

// TestLogOfAKilledAgent has an agent that was killed while it sent an entry.
func TestLogOfAKilledAgent(t *testing.T) {
	w := &wire{streams: []func(*stream){func(s *stream) {
		s.beat()
		s.log("one")
		fmt.Fprintf(s, `{"Data":%q}`, base64.StdEncoding.EncodeToString([]byte(`{"@level":"warn","@mess`)))
	}, lasting("two")}}
	reported, _, _ := w.play(t, 10*time.Second, nomad.MonitorOptions{})
	assert.Equal(t, []string{"one at 0s", "outage at 0s", "outage_over at 1s", "two at 1s"}, reported)
}

// TestLogStalledLater has a stream stall a minute after its last entry. The gap begins at the last frame.
func TestLogStalledLater(t *testing.T) {
	w := &wire{streams: []func(*stream){func(s *stream) {
		s.beat()
		s.log("one")
		for range 60 {
			time.Sleep(time.Second)
			s.beat()
		}
		s.hang()
	}, lasting()}}
	reported, events, _ := w.play(t, 2*time.Minute, nomad.MonitorOptions{})
	require.Equal(t, []string{"one at 0s", "outage at 70s"}, reported[:2])
	assert.Equal(t, 60, int(events[1].Since.Sub(w.began).Seconds()))
}

// TestLogOpensAgain has an agent that ends 100 logs at once. The next log stays open, because the
// pauses are random, and the deadline could otherwise fall between a request and its response.
func TestLogOpensAgain(t *testing.T) {
	const ended = 100
	w := &wire{}
	var want []watch.Kind
	for range ended {
		w.streams = append(w.streams, func(s *stream) { s.beat(); s.log("x") })
		want = append(want, watch.Entry, watch.Outage, watch.OutageOver)
	}
	w.streams = append(w.streams, lasting())
	_, events, end := w.play(t, 2*time.Minute, nomad.MonitorOptions{})
	assert.Equal(t, context.DeadlineExceeded, end)

	var got []watch.Kind
	for _, event := range events {
		got = append(got, event.Kind)
	}
	require.Equal(t, want, got)
	require.Len(t, w.requests, ended+1)
	for i := range ended {
		outage := events[3*i+1].Time.Sub(w.began)
		assert.InDelta(t, time.Second, w.requests[i+1]-outage, float64(100*time.Millisecond), "pause %d", i)
	}
	assert.InDelta(t, ended, w.requests[ended].Seconds(), 5, "every second")
}

// TestLogRefused has agents that refuse a log, or cannot be reached. That is an outage, and the log begins when they accept it.
func TestLogRefused(t *testing.T) {
	for name, test := range map[string]struct {
		refusal func(*stream)
		want    error
	}{
		"permission":  {refused(403, "Permission denied"), nomad.ErrPermissionDenied},
		"token":       {refused(403, "ACL token not found"), nomad.ErrInvalidToken},
		"server":      {refused(400, "unknown Nomad server x"), nomad.ErrNotFound},
		"node":        {refused(500, "RPC Error:: 404,No path to node"), nil},
		"unsupported": {refused(404, ""), nomad.ErrUnsupported},
		"network":     {lost, nil},
	} {
		t.Run(name, func(t *testing.T) {
			w := &wire{}
			for range 60 {
				w.streams = append(w.streams, test.refusal)
			}
			w.streams = append(w.streams, lasting("one"))
			reported, events, end := w.play(t, 2*time.Minute, nomad.MonitorOptions{})
			assert.Equal(t, context.DeadlineExceeded, end)
			require.Len(t, reported, 3, reported)
			assert.Equal(t, watch.Outage, events[0].Kind)
			assert.NotContains(t, events[0].String(), "secret-token")
			if test.want != nil {
				assert.ErrorIs(t, events[0].Err, test.want)
			}
			assert.Equal(t, watch.OutageOver, events[1].Kind)
			assert.InDelta(t, 60, events[1].Time.Sub(events[1].Since).Seconds(), 3)
			assert.Contains(t, reported[2], "one at ")
		})
	}
	_, events, end := (&wire{}).play(t, time.Hour, nomad.MonitorOptions{Level: "loud"})
	assert.ErrorIs(t, end, nomad.ErrInvalidArgument)
	assert.Empty(t, events)
}

// TestLogOnNetwork follows the log of an agent in memory that restarts, and ends the loop in different
// ways.
func TestLogOnNetwork(t *testing.T) {
	cluster := nomadtest.NewCluster()
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	defer cluster.Close()
	agent := cluster.Agent("server-1")
	client := agent.Client()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() {
		for n := 0; ctx.Err() == nil; n++ {
			agent.Log("info", "nomad", "entry", "n", n)
			time.Sleep(time.Millisecond)
		}
	})
	for range 3 { // each break ends the stream
		for event, err := range watch.Log(ctx, client.Agent, nomad.MonitorOptions{}) {
			require.NoError(t, err)
			assert.Equal(t, watch.Entry, event.Kind)
			assert.NotContains(t, event.Time.String(), "m=", "a monotonic clock stands still while the machine sleeps")
			break
		}
	}
	var kinds []watch.Kind
	for event, err := range watch.Log(ctx, client.Agent, nomad.MonitorOptions{}) {
		if err != nil {
			assert.Equal(t, context.Canceled, err)
			break
		}
		if len(kinds) == 0 || kinds[len(kinds)-1] != event.Kind {
			kinds = append(kinds, event.Kind)
			switch len(kinds) {
			case 1:
				group.Go(func() { agent.Stop(); agent.Start() })
			case 4:
				cancel()
			}
		}
	}
	assert.Equal(t, []watch.Kind{watch.Entry, watch.Outage, watch.OutageOver, watch.Entry}, kinds)
	assert.PanicsWithValue(t, "mine", func() {
		for range watch.Log(ctx, client.Agent, nomad.MonitorOptions{}) {
			panic("mine")
		}
	})
	client.Close()
	for _, err := range watch.Log(t.Context(), client.Agent, nomad.MonitorOptions{}) {
		assert.ErrorIs(t, err, nomad.ErrClosed)
	}
}

// TestJSON encodes one event of each kind.
func TestJSON(t *testing.T) {
	since := time.Date(2026, 11, 23, 18, 0, 0, 0, time.UTC)
	at := since.Add(1500 * time.Millisecond)
	member := nomad.Member{Name: "server-2.global", Status: nomad.StatusFailed}
	const m = `{"Name":"server-2.global","Addr":null,"Port":0,"Tags":null,"Status":"failed",` +
		`"ProtocolMin":0,"ProtocolMax":0,"ProtocolCur":0,"DelegateMin":0,"DelegateMax":0,"DelegateCur":0}`
	broken := errors.New("no route\nto host")
	for _, test := range []struct {
		event fmt.Stringer
		json  string
		text  string
	}{
		{watch.MemberEvent{Kind: watch.Joined, After: member, Time: at},
			`{"kind":"joined","time":"2026-11-23T18:00:01.5Z","name":"server-2.global","after":` + m + `}`, "server-2.global joined"},
		{watch.MemberEvent{Kind: watch.Updated, Before: member, After: member, Changed: []string{"Tags.a", "Port"}, Time: at},
			`{"kind":"updated","time":"2026-11-23T18:00:01.5Z","name":"server-2.global","before":` + m + `,"after":` + m + `,"changed":["Tags.a","Port"]}`,
			"server-2.global updated: Tags.a, Port"},
		{watch.MemberEvent{Kind: watch.StillFailed, After: member, Since: since, Time: at, Alive: 2, Failed: 1},
			`{"kind":"still_failed","time":"2026-11-23T18:00:01.5Z","since":"2026-11-23T18:00:00Z","duration":"1.5s","name":"server-2.global","after":` + m + `,"alive":2,"failed":1}`,
			"server-2.global still failed after 1.5s"},
		{watch.MemberEvent{Kind: watch.Synced, Time: at}, `{"kind":"synced","time":"2026-11-23T18:00:01.5Z"}`, "synced"},
		{watch.MemberEvent{Kind: watch.Outage, Since: since, Time: at, Err: broken},
			`{"kind":"outage","time":"2026-11-23T18:00:01.5Z","since":"2026-11-23T18:00:00Z","error":"no route\\nto host"}`,
			`outage: no route\nto host (since 2026-11-23T18:00:00Z)`},
		{watch.MemberEvent{Kind: watch.OutageOver, Since: since, Time: at},
			`{"kind":"outage_over","time":"2026-11-23T18:00:01.5Z","since":"2026-11-23T18:00:00Z","duration":"1.5s"}`, "outage over after 1.5s"},
		{watch.HealthEvent{Kind: watch.Healthy, After: nomad.Health{Client: &nomad.RoleHealth{OK: true, Message: "ok"}}, Time: at},
			`{"kind":"healthy","time":"2026-11-23T18:00:01.5Z","after":{"client":{"ok":true,"message":"ok"}}}`, "healthy"},
		{watch.HealthEvent{Kind: watch.Unhealthy, After: nomad.Health{Server: &nomad.RoleHealth{Message: "a\x1b[2J\xff"}}, Err: broken, Time: at},
			`{"kind":"unhealthy","time":"2026-11-23T18:00:01.5Z","error":"no route\\nto host","after":{"server":{"ok":false,"message":"a\u001b[2J` + "\uFFFD" + `"}}}`,
			`unhealthy: server: a\x1b[2J\xff`},
		{watch.HealthEvent{Kind: watch.OutageOver, Since: since, Time: at},
			`{"kind":"outage_over","time":"2026-11-23T18:00:01.5Z","since":"2026-11-23T18:00:00Z","duration":"1.5s"}`, "outage over after 1.5s"},
		{watch.LogEvent{Kind: watch.Entry, Entry: nomad.LogEntry{Level: nomad.LevelWarn, Message: "m", Fields: map[string]any{"b": 1.0, "a": "x"}}, Time: at},
			`{"kind":"entry","time":"2026-11-23T18:00:01.5Z","entry":{"level":"warn","message":"m","fields":{"a":"x","b":1}}}`, "[WARN]  m: a=x b=1"},
		{watch.LogEvent{Kind: watch.Entry, Time: at}, `{"kind":"entry","time":"2026-11-23T18:00:01.5Z","entry":{"message":""}}`, ""},
		{watch.LogEvent{Kind: watch.Outage, Since: since, Time: at, Err: broken},
			`{"kind":"outage","time":"2026-11-23T18:00:01.5Z","since":"2026-11-23T18:00:00Z","error":"no route\\nto host"}`,
			`outage: no route\nto host (since 2026-11-23T18:00:00Z)`},
	} {
		got, err := json.Marshal(test.event)
		require.NoError(t, err)
		assert.Equal(t, test.json, string(got))
		for _, verb := range []string{"%v", "%+v", "%s"} {
			assert.Equal(t, test.text, fmt.Sprintf(verb, test.event))
		}
	}
}
