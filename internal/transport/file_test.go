package transport_test

import (
	"cmp"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const catPath = "/v1/client/fs/cat/a?path=t/f"

// A statReply is a response of the stat endpoint.
type statReply struct {
	status    int
	body      string
	lacksMark bool
}

// fileOf describes a regular file that was last written in the given second.
func fileOf(size, second int) statReply {
	return statReply{status: 200, body: fmt.Sprintf(`{"Size":%d,"FileMode":"-rw-r--r--","ModTime":"2000-01-01T00:00:%02dZ"}`, size, second)}
}

// busyFile describes a file that is written to between any two replies, and grows by growth each time.
func busyFile(size, growth int) []statReply {
	var replies []statReply
	for second := range 20 {
		replies = append(replies, fileOf(size+second*growth, second))
	}
	return replies
}

// A fileAgent sends content with status 200 for every file, compressed if that is asked for. It gives
// the replies to stat in their order, and then repeats the last one.
type fileAgent struct {
	content    string
	replies    []statReply
	neverMarks bool
	stats      atomic.Int32
}

func (a *fileAgent) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !a.neverMarks {
		w.Header().Set("Vary", "Accept-Encoding")
	}
	switch {
	case strings.HasPrefix(r.URL.Path, "/v1/client/fs/stat/"):
		reply := a.replies[min(int(a.stats.Add(1)), len(a.replies))-1]
		if reply.lacksMark {
			w.Header().Del("Vary")
		}
		w.WriteHeader(reply.status)
		io.WriteString(w, reply.body)
	case !strings.HasPrefix(r.URL.Path, "/v1/client/fs/"):
		w.Header().Set("X-Nomad-KnownLeader", "true")
		io.WriteString(w, `"10.0.0.1:4647"`)
	case r.Header.Get("Accept-Encoding") == "gzip":
		w.Header().Set("Content-Encoding", "gzip")
		z := gzip.NewWriter(w)
		io.WriteString(z, a.content)
		z.Close()
	default:
		w.(http.Flusher).Flush()
		io.WriteString(w, a.content)
	}
}

// fileReaders read a file in each way, and return an error for an error status.
var fileReaders = map[string]func(t *testing.T, client *nomad.Client, path string) (string, error){
	"HTTPClient": func(t *testing.T, client *nomad.Client, path string) (string, error) {
		return readAsOfficial(t, client, path, nil)
	},
	"compressed": func(t *testing.T, client *nomad.Client, path string) (string, error) {
		client, err := client.With(nomad.WithCompression(true))
		require.NoError(t, err)
		return readAsOfficial(t, client, path, http.Header{"Accept-Encoding": {"gzip"}})
	},
	"Do": func(t *testing.T, client *nomad.Client, path string) (string, error) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
		require.NoError(t, err)
		var content []byte
		_, err = client.Do(t.Context(), &nomad.Request{Path: req.URL.Path, Query: req.URL.Query()}, &content)
		return string(content), err
	},
}

// readAsOfficial reads a file as the official client does.
func readAsOfficial(t *testing.T, client *nomad.Client, path string, header http.Header) (string, error) {
	address := client.Address()
	if strings.HasPrefix(address, "unix:") {
		address = "http://127.0.0.1"
	}
	res, text, err := send(t, client.HTTPClient(), http.MethodGet, address+path, nil, header)
	if err != nil {
		return "", err
	}
	if res.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%d %s", res.StatusCode, text)
	}
	if res.Header.Get("Content-Encoding") == "gzip" {
		unzipped, err := gzip.NewReader(strings.NewReader(text))
		require.NoError(t, err)
		plain, err := io.ReadAll(unzipped)
		return string(plain), err
	}
	return text, nil
}

func TestFiles(t *testing.T) {
	const (
		readAt     = "/v1/client/fs/readat/a?path=t/f"
		missing    = "stat t/f: no such file or directory"
		prohibited = "Reading secret file prohibited: t/f"
	)
	long := strings.Repeat("line\n", 1000)
	type replies = []statReply
	for name, test := range map[string]struct {
		path, content string
		replies       replies
		neverMarks    bool
		wantStats     int32  // if the file is read
		wantErr       string // empty if the file is read
	}{
		"a short file":                {content: "hello", replies: replies{fileOf(5, 0)}, wantStats: 1},
		"a long file":                 {content: long, replies: replies{fileOf(5000, 0)}, wantStats: 1},
		"an empty file":               {replies: replies{fileOf(0, 0)}, wantStats: 1},
		"a file of zeros":             {content: `{"a":0,"b":0}`, replies: replies{fileOf(13, 0)}, wantStats: 1},
		"a file with a message":       {content: missing, replies: replies{fileOf(len(missing), 0)}, wantStats: 1},
		"a part":                      {path: readAt + "&offset=1&limit=3", content: "ell", replies: replies{fileOf(5, 0)}, wantStats: 1},
		"the last part":               {path: readAt + "&offset=3&limit=9", content: "lo", replies: replies{fileOf(5, 0)}, wantStats: 1},
		"a part past the end":         {path: readAt + "&offset=9&limit=0", replies: replies{fileOf(5, 0)}, wantStats: 1},
		"a growing file":              {content: long, replies: replies{fileOf(4000, 0), fileOf(6000, 1)}, wantStats: 2},
		"a replaced file":             {content: long, replies: replies{fileOf(9000, 0), fileOf(5000, 1)}, wantStats: 2},
		"a rotated file":              {content: long, replies: replies{fileOf(4000, 0), {status: 404, body: missing}}, wantStats: 2},
		"a file that is written to":   {content: long, replies: replies{fileOf(5000, 0), fileOf(5000, 1)}, wantStats: 1},
		"a part that grows":           {path: readAt + "&offset=3&limit=4", content: "lo w", replies: replies{fileOf(5, 0), fileOf(11, 1)}, wantStats: 2},
		"a part that shrinks":         {path: readAt + "&offset=3&limit=4", content: "lo", replies: replies{fileOf(11, 0), fileOf(5, 1)}, wantStats: 2},
		"a short file that grows":     {content: "hello", replies: replies{fileOf(2, 0), fileOf(9, 1)}, wantStats: 2},
		"a short file that shrinks":   {content: "hello", replies: replies{fileOf(9, 0), fileOf(2, 1)}, wantStats: 2},
		"a truncated log":             {content: long, replies: replies{fileOf(4000, 0), fileOf(0, 1)}, wantStats: 2},
		"a short file at a peak":      {content: "hello", replies: replies{fileOf(2, 0), fileOf(2, 1), fileOf(5, 2)}, wantStats: 3},
		"a log that quotes a message": {content: missing + "\n", replies: replies{fileOf(400, 0), fileOf(0, 1)}, wantStats: 2},
		"a pipe":                      {content: "hello", replies: replies{{status: 200, body: `{"FileMode":"prw-------"}`}}, wantStats: 1},

		"a fake with 501":              {content: "hello", replies: replies{{status: 501}}, wantStats: 1},
		"a fake with another document": {content: "hello", replies: replies{{status: 200, body: "[]"}}, wantStats: 1},
		"a proxy that refuses stat":    {content: "hello", replies: replies{{403, "denied", true}}, wantStats: 1},
		"a fake without the mark":      {content: "hello", replies: replies{{status: 404, body: "404 page not found"}}, neverMarks: true, wantStats: 1},
		"a fake with its own 404":      {content: "hello", replies: replies{{status: 404, body: "not found"}}, neverMarks: true, wantStats: 1},
		"a fake with 500":              {content: "hello", replies: replies{{status: 500, body: "unexpected"}}, neverMarks: true, wantStats: 1},
		"a node that reconnects":       {content: "hello", replies: replies{{status: 404, body: "No path to node"}, fileOf(5, 0)}, wantStats: 2},
		"a proxy that fails once":      {content: "hello", replies: replies{{502, "", true}, fileOf(5, 0)}, wantStats: 2},
		"a stopping agent":             {content: "hello", replies: replies{{status: 200, body: "null"}, fileOf(5, 0)}, wantStats: 2},

		"a missing file":                  {content: missing, replies: replies{{status: 404, body: missing}}, wantErr: "404 " + missing},
		"a missing file without the mark": {content: missing, replies: replies{{status: 404, body: missing}}, neverMarks: true, wantErr: "404 " + missing},
		"a directory": {
			content: "t/f is a directory", replies: replies{{status: 200, body: `{"IsDir":true,"FileMode":"drwxr-xr-x"}`}}, wantErr: "500 t/f is a directory",
		},
		"a short secret":                  {content: prohibited, replies: replies{fileOf(2, 0)}, wantErr: "500 " + prohibited},
		"a secret as long as the message": {content: prohibited, replies: replies{fileOf(len(prohibited), 0)}, wantErr: "500 " + prohibited},
		"a file that cannot be opened":    {content: "open f: permission denied", replies: replies{fileOf(9000, 0)}, wantErr: "500 open f: permission denied"},
		"a sign-in page":                  {content: "<html>", replies: replies{{200, "<html>", true}}, wantErr: "it is a web page"},
		"no content":                      {replies: replies{fileOf(5, 0)}, wantErr: "it has 0 bytes instead of 5"},
		"a cut file":                      {content: long, replies: replies{fileOf(9000, 0)}, wantErr: "it has 5000 bytes instead of 9000"},
		"a file and a message":            {content: long + "connection reset", replies: replies{fileOf(5000, 0)}, wantErr: "instead of 5000"},
		"a cut file that grows": {
			content: long, replies: replies{fileOf(9000, 0), fileOf(9001, 1), fileOf(9002, 2), fileOf(9003, 3), fileOf(9004, 4)}, wantErr: "it has 5000 bytes",
		},
		"a cut file that is written to":        {content: long, replies: busyFile(9000, 0), wantErr: "it has 5000 bytes instead of 9000"},
		"a file that was missing for a moment": {content: missing, replies: busyFile(3, 0), wantErr: "shorter both before and afterwards"},
		"a longer file that was missing": {
			content: missing, replies: slices.Repeat(replies{fileOf(400, 0), fileOf(0, 1)}, 5), wantErr: "missing for a moment",
		},
		"a cut file that shrinks": {content: long, replies: busyFile(9000, -1), wantErr: "it has 5000 bytes"},
		"a cut part":              {path: readAt + "&offset=1&limit=6000", content: long, replies: busyFile(9000, 0), wantErr: "it has 5000 bytes instead of 6000"},
		"a message over the limit": {
			path: readAt + "&offset=0&limit=3", content: "open f: permission denied", replies: busyFile(9000, 1), wantErr: "500 open f: permission denied",
		},
		"a part over the limit": {path: readAt + "&offset=0&limit=4000", content: long, replies: busyFile(9000, 1), wantErr: "instead of 4000"},
		"a socket": {
			content: "open f: no such device or address", replies: replies{{status: 200, body: `{"FileMode":"Srw-rw-rw-"}`}},
			wantErr: "500 open f: no such device or address",
		},
		"a node that dies": {content: long, replies: replies{fileOf(9000, 0), {status: 404, body: "No path to node"}}, wantErr: "No path to node"},
	} {
		for way, read := range fileReaders {
			agent := &fileAgent{content: test.content, replies: test.replies, neverMarks: test.neverMarks}
			testkit.InBubble(t, name+"/"+way, agent, func(t *testing.T, client *nomad.Client) {
				get(t, client.HTTPClient(), client.Address()+"/v1/status/leader") // The official client looks up the node first.
				got, err := read(t, client, cmp.Or(test.path, catPath))
				if test.wantErr != "" {
					assert.ErrorContains(t, err, test.wantErr)
					return
				}
				require.NoError(t, err)
				assert.Equal(t, test.content, got)
				assert.Equal(t, test.wantStats, agent.stats.Load())
			})
		}
	}
}

// The official client reads a file straight from its node, with its own token.
func TestFileOfAnotherHost(t *testing.T) {
	file := &fileAgent{content: "the error", replies: []statReply{{status: 404, body: "no such file"}}}
	node := newRecordingAgent(t, file.ServeHTTP)
	client := newRecordingAgent(t, nil).client(t)
	res, text, err := send(t, client.HTTPClient(), http.MethodGet, node.URL+catPath, nil, http.Header{"X-Nomad-Token": {"token"}})
	require.NoError(t, err)
	assert.Equal(t, "404 no such file", fmt.Sprint(res.StatusCode, " ", text))
	assert.Equal(t, "/v1/client/fs/stat/a?path=t%2Ff", node.last(t).URI)
	assert.Equal(t, "token", node.last(t).Header.Get("X-Nomad-Token"))
}

func TestFakeAgentGetsNoStat(t *testing.T) {
	fake := newRecordingAgent(t, nil)
	client := fake.client(t).HTTPClient()
	get(t, client, fake.URL+"/v1/node/n")
	get(t, client, fake.URL+catPath)
	assert.Len(t, fake.received(), 2)
}
