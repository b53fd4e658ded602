package nomadtest_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/wire"
	"github.com/nomad-go/nomad/nomadtest"
)

// eventServer is a server with ACLs, in memory or real, and the writes that cause its events.
type eventServer struct {
	client       *nomad.Client
	register     func(namespace, id, padding string) (index uint64)
	purge        func(id string)
	addNamespace func(name string)
	addToken     func() (secret string, revoke func())
	restore      func()
}

func TestConformanceOfEvents(t *testing.T) {
	for _, version := range []string{"1.6.3", "1.7.7", "1.9.7", "1.11.3", nomadtest.DefaultVersion} {
		t.Run(version, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version(version), nomadtest.RealDelays())
				conformEvents(t, eventServer{
					client: cluster.Client("server-1"),
					register: func(namespace, id, padding string) uint64 {
						defer synctest.Wait()
						job := map[string]string{"ID": id, "Padding": padding}
						return cluster.Publish(nomadtest.Event{Topic: "Job", Type: "JobRegistered", Key: id, Namespace: namespace, Object: job})
					},
					purge: func(id string) {
						job := map[string]string{"ID": id}
						cluster.Publish(nomadtest.Event{Topic: "Job", Type: "JobDeregistered", Key: id, Namespace: "default", Object: job, Deleted: true})
					},
					addNamespace: cluster.AddNamespace,
					addToken: func() (string, func()) {
						secret := cluster.AddToken("management")
						return secret, func() { cluster.RevokeToken(secret) }
					},
					restore: cluster.DropEvents,
				})
			})
		})
	}
}

func TestRealConformanceOfEvents(t *testing.T) {
	if os.Getenv("NOMAD_BIN") == "" {
		t.Skip("NOMAD_BIN does not name a nomad binary")
	}
	t.Parallel()
	process, err := nomadtest.StartProcess(t.Context(), nomadtest.ACLs())
	require.NoError(t, err)
	t.Cleanup(process.Close)
	client := process.Client()
	do := func(method, path string, query url.Values, body, out any) {
		_, err := client.Do(t.Context(), &nomad.Request{Method: method, Path: path, Query: query, Body: body}, out)
		require.NoError(t, err)
	}
	type object = map[string]any
	conformEvents(t, eventServer{
		client: client,
		register: func(namespace, id, padding string) uint64 {
			task := object{"Name": "task", "Driver": "exec", "Config": object{"command": "true"}}
			job := object{
				"ID": id, "Namespace": namespace, "Type": "batch", "Meta": object{"padding": padding},
				"ParameterizedJob": object{}, // it has no evaluations, so that each write is one frame
				"TaskGroups":       []object{{"Name": "group", "Tasks": []object{task}}},
			}
			var result struct{ JobModifyIndex uint64 }
			do(http.MethodPut, "/v1/jobs", nil, object{"Job": job}, &result)
			return result.JobModifyIndex
		},
		purge:        func(id string) { do(http.MethodDelete, "/v1/job/"+id, url.Values{"purge": {"true"}}, nil, nil) },
		addNamespace: func(name string) { do(http.MethodPut, "/v1/namespace/"+name, nil, object{"Name": name}, nil) },
		addToken: func() (string, func()) {
			var token struct{ AccessorID, SecretID string }
			do(http.MethodPut, "/v1/acl/token", nil, object{"Type": "management"}, &token)
			return token.SecretID, func() { do(http.MethodDelete, "/v1/acl/token/"+token.AccessorID, nil, nil, nil) }
		},
		restore: func() {
			var snapshot []byte
			do(http.MethodGet, "/v1/operator/snapshot", nil, nil, &snapshot)
			do(http.MethodPut, "/v1/operator/snapshot", nil, snapshot, nil)
		},
	})
}

// rawStream is an event stream whose first heartbeat has been read.
type rawStream struct {
	t     *testing.T
	lines *bufio.Reader
	close func()
}

func openEvents(t *testing.T, client *nomad.Client, query string) *rawStream {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, client.Address()+"/v1/event/stream?"+query, nil)
	require.NoError(t, err)
	response, err := client.HTTPClient().Do(request)
	require.NoError(t, err)
	t.Cleanup(func() {
		cancel()
		response.Body.Close()
	})
	s := &rawStream{t, bufio.NewReader(response.Body), cancel}
	first, err := s.lines.ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, "{}\n", first)
	return s
}

// next returns the keys of the events in the next frame.
func (s *rawStream) next() string {
	s.t.Helper()
	for {
		line, err := s.lines.ReadBytes('\n')
		require.NoError(s.t, err)
		var frame struct {
			Index  uint64
			Events []struct {
				Topic, Key string
				Index      uint64
				Payload    struct {
					Job     struct{ ID string }
					Deleted bool
				}
			}
		}
		require.NoError(s.t, json.Unmarshal(line, &frame))
		var keys []string
		for _, e := range frame.Events {
			assert.Equal(s.t, frame.Index, e.Index)
			assert.Equal(s.t, "Job "+e.Key, e.Topic+" "+e.Payload.Job.ID)
			keys = append(keys, e.Key)
			if e.Payload.Deleted {
				keys = append(keys, "deleted")
			}
		}
		if keys != nil {
			return strings.Join(keys, " ")
		}
	}
}

// rest returns the remaining lines of a stream, and the text that follows them. A stream that may stay silent is given two seconds.
func (s *rawStream) rest(mayStaySilent bool) (lines, text string) {
	if mayStaySilent {
		defer time.AfterFunc(2*time.Second, s.close).Stop()
	}
	all, _ := io.ReadAll(s.lines)
	end := bytes.LastIndexByte(all, '\n') + 1
	if bytes.HasPrefix(all[end:], []byte("{")) { // a frame that was cut
		return string(all), ""
	}
	return string(all[:end]), string(all[end:])
}

// isStreamCompressed reports whether an agent compresses the event stream for a request that accepts
// gzip, as those of the official client do.
func isStreamCompressed(t *testing.T, client *nomad.Client) bool {
	t.Helper()
	client, err := client.With(nomad.WithCompression(true))
	require.NoError(t, err)
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, client.Address()+"/v1/event/stream", nil)
	require.NoError(t, err)
	request.Header.Set("Accept-Encoding", "gzip")
	response, err := client.HTTPClient().Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	require.Equal(t, http.StatusOK, response.StatusCode)
	return response.Header.Get("Content-Encoding") == "gzip"
}

func conformEvents(t *testing.T, server eventServer) {
	version := get(t, server.client.Agent.Self).Config.Version.Version
	isSilent := wire.Since(version, "1.11.2")
	says := func(text string) string {
		if isSilent {
			return ""
		}
		return text
	}
	open := func(format string, args ...any) *rawStream {
		return openEvents(t, server.client, fmt.Sprintf(format, args...))
	}

	// A stream that begins at the oldest frame of a real server can be ended by the next write.
	openAtEnd := func(query string) *rawStream { return open("%s&index=%d", query, math.MaxInt32) }

	// Whether a stream is compressed.
	assert.Equal(t, !isSilent, isStreamCompressed(t, server.client), "only versions before 1.11.2 compress the stream")

	// Where a stream begins.
	live := open("topic=Job")
	var indexes []uint64
	for i := range 110 {
		indexes = append(indexes, server.register("default", fmt.Sprint("job-", i), ""))
		require.Equal(t, fmt.Sprint("job-", i), live.next())
	}
	live.close()
	assert.Equal(t, "job-9", open("topic=Job").next(), "a server keeps 101 frames")
	assert.Equal(t, "job-9", open("topic=Job&index=%d", indexes[3]).next(), "an index that is too old")
	assert.Equal(t, "job-50", open("topic=Job&index=%d", indexes[50]).next())
	assert.Equal(t, "job-109", open("topic=Job&index=%d", math.MaxInt32).next(), "an index in the future")

	// What keys select.
	assert.Equal(t, "job-20", open("topic=Job:job-20").next())
	assert.Equal(t, "job-20", open("topic=Job:*&topic=Job:job-20").next())
	assert.Equal(t, "job-20 job-20", open("topic=Job:job-20&topic=*:job-20").next())
	_, err := server.client.Do(t.Context(), &nomad.Request{Path: "/v1/event/stream", Query: url.Values{"topic": {"Job:a:b"}}}, nil)
	assert.ErrorIs(t, err, nomad.ErrInvalidArgument)

	// A job that is purged.
	purges := openAtEnd("topic=Job:job-0&topic=Job:after")
	server.purge("job-0")
	server.register("default", "after", "")
	switch {
	case wire.Since(version, "1.11.3"):
		assert.Equal(t, "job-0 deleted", purges.next())
	case wire.Since(version, "1.7.5"):
		assert.Equal(t, "job-0", purges.next())
	}
	assert.Equal(t, "after", purges.next())

	// A namespace that is created later.
	const both = "topic=Job:there&topic=Job:here"
	all, named, standard := openAtEnd(both+"&namespace=*"), openAtEnd(both+"&namespace=later"), openAtEnd(both)
	server.addNamespace("later")
	server.register("later", "there", "")
	server.register("default", "here", "")
	if !wire.Since(version, "1.9.6") {
		assert.Equal(t, "there", all.next())
	}
	assert.Equal(t, "here", all.next())
	assert.Equal(t, "there", named.next())
	assert.Equal(t, "here", standard.next())
	assert.Equal(t, "there", open(both+"&namespace=*").next())
	var namespaces []struct {
		Name        string
		CreateIndex uint64
	}
	response, err := server.client.Do(t.Context(), &nomad.Request{Path: "/v1/namespaces"}, &namespaces)
	require.NoError(t, err)
	assert.Equal(t, fmt.Sprintf("[{default 1} {later %d}]", response.Index()), fmt.Sprint(namespaces))

	// A token that is deleted.
	secret, revoke := server.addToken()
	doomed, err := server.client.With(nomad.WithToken(secret))
	require.NoError(t, err)
	stream := openEvents(t, doomed, fmt.Sprint("topic=Job:none&index=", math.MaxInt32))
	revoke()
	_, text := stream.rest(isSilent)
	assert.Equal(t, says("subscription closed by server, client should resubscribe"), text)
	_, err = doomed.Do(t.Context(), &nomad.Request{Path: "/v1/namespaces"}, nil)
	assert.ErrorIs(t, err, nomad.ErrPermissionDenied)

	// A reader that falls behind. The large jobs fill the buffers of the connection.
	slow := openAtEnd("topic=Job")
	for i := range 40 {
		server.register("default", fmt.Sprint("large-", i), strings.Repeat("x", 512<<10))
	}
	for i := range 102 {
		server.register("default", fmt.Sprint("small-", i), "")
	}
	lines, text := slow.rest(isSilent)
	assert.Equal(t, says("event dropped from buffer"), text)
	assert.False(t, strings.Contains(lines, "small-"), "the stream has skipped frames, or has not been ended")

	// A restore.
	stream = openAtEnd("topic=Job:none")
	server.restore()
	_, text = stream.rest(isSilent)
	assert.Equal(t, says("subscription closed by server, client should resubscribe"), text)
	server.register("default", "restored", "")
	assert.Equal(t, "restored", open("topic=Job").next(), "the buffer is empty")
}

func jobEvent(id string) nomadtest.Event {
	return nomadtest.Event{Topic: "Job", Type: "JobRegistered", Key: id, Namespace: "default", Object: map[string]string{"ID": id}}
}

func TestEventsFollowTheModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1), nomadtest.Servers(1, nomadtest.Region("eu")))
		cutOff := openEvents(t, cluster.Client("server-3"), "")
		forwarded := openEvents(t, cluster.Client("client-1"), "")
		remote := openEvents(t, cluster.Client("server-2"), "region=eu")
		cluster.Partition("server-3")
		time.AfterFunc(time.Minute, cluster.Heal)
		began := time.Now()

		cluster.Publish(jobEvent("a"), jobEvent("b"))
		inEurope := jobEvent("c")
		inEurope.Region = "eu"
		cluster.Publish(inEurope)
		assert.Equal(t, "a b", forwarded.next())
		assert.Equal(t, "c", remote.next())
		assert.Zero(t, time.Since(began))
		assert.Equal(t, "a b", cutOff.next())
		assert.GreaterOrEqual(t, time.Since(began), time.Minute, "it has no events while it is cut off")

		cluster.Agent("server-1").Stop()
		began = time.Now()
		forwarded.rest(false)
		assert.Zero(t, time.Since(began), "the stream of a client agent ends with its server")
	})
}

func TestCompressionOfEventsEndsWithVersion(t *testing.T) {
	for version, want := range map[string]bool{"1.11.1": true, "1.11.2": false} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Version(version))
			assert.Equal(t, want, isStreamCompressed(t, cluster.Client("server-1")), version)
		})
	}
}

func TestExpireToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.ACLs(), nomadtest.Version("1.9.7"))
		secret := cluster.AddToken("management")
		client := cluster.Client("server-1", nomad.WithToken(secret))
		stream := openEvents(t, client, "")
		cluster.ExpireToken(secret)
		assert.ErrorContains(t, errOf(client.Agent.Self(t.Context())), "ACL token expired")
		time.AfterFunc(45*time.Second, func() { cluster.Publish(jobEvent("a")) })
		lines, text := stream.rest(false)
		assert.Equal(t, "{}\nACL token expired", lines+text)
	})
}

func TestPublishRefuses(t *testing.T) {
	cluster := nomadtest.New(t)
	last := cluster.Publish(jobEvent("a"))
	assert.Equal(t, last, cluster.Publish(nomadtest.Event{Topic: "Job", Index: last}))
	for want, events := range map[string][]nomadtest.Event{
		"at least one event":    nil,
		"has no Topic":          {{Key: "a"}},
		"call AddNamespace":     {{Topic: "Job", Namespace: "other"}},
		`"mars" has no servers`: {{Topic: "Job", Region: "mars"}},
		"unsupported type":      {{Topic: "Job", Object: func() {}}},
		"or 0 for the next":     {{Topic: "Job", Index: last - 1}},
		"the same Index":        {{Topic: "Job"}, {Topic: "Job", Index: last}},
	} {
		func() {
			defer func() { assert.Contains(t, fmt.Sprint(recover()), want) }()
			cluster.Publish(events...)
		}()
	}
	assert.Panics(t, func() { cluster.AddNamespace("default") })
	assert.Panics(t, func() { cluster.AddNamespace("a b") })
}

func TestPartitionEndsAForwardedStream(t *testing.T) {
	for _, publishes := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
			stream := openEvents(t, cluster.Client("client-1"), "")
			began := time.Now()
			cluster.Partition("client-1")
			if publishes {
				cluster.Publish(jobEvent("a"))
			}
			lines, text := stream.rest(false)
			assert.Empty(t, lines+text)
			assert.LessOrEqual(t, time.Since(began), time.Second)
		})
	}
}

func TestPublishAfterAList(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(3))
	assert.EqualValues(t, 11, cluster.Publish(jobEvent("a")), "the first index does not depend on the nodes")
	_, listed := nodeList(t, cluster.Client("client-1"), nil)
	require.EqualValues(t, 13, listed)
	assert.EqualValues(t, 12, cluster.Publish(nomadtest.Event{Topic: "Job", Index: 12}))
	assert.EqualValues(t, 14, cluster.Publish(jobEvent("b")))
}
