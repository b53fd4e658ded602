package nomadtest_test

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/wire"
)

// extra is a file of further exchanges with agents of one version: the requests of each scene were sent in order, and
// things happened to the agents in between.
type extra struct {
	File   string // such as extra-2.0.5.json
	Nomad  string // the version, such as 2.0.5
	Scenes []playedScene
}

// playedScene is a group of agents and the exchanges with them.
type playedScene struct {
	Name   string
	Agents []sceneAgent `json:"agents"`
	Leader string       `json:"leader"` // name of the agent that was elected, if that mattered
	Cases  []playedCase `json:"cases"`
}

// sceneAgent is an agent as it was recorded.
type sceneAgent struct {
	Name     string `json:"name"`
	Role     string `json:"role"` // server, client or both
	Region   string `json:"region"`
	HTTP     int    `json:"http"`
	RPC      int    `json:"rpc"`
	Serf     int    `json:"serf"`
	ServerID string `json:"server_id"`
	NodeID   string `json:"node_id"`

	Expect       int            `json:"expect"` // bootstrap_expect
	Datacenter   string         `json:"datacenter"`
	Debug        bool           `json:"debug"`
	LogFile      bool           `json:"log_file"`
	GossipKey    bool           `json:"gossip_key"`
	Unjoined     bool           `json:"unjoined"`
	Config       map[string]any `json:"config"`        // more settings, by their paths
	KnownServers []string       `json:"known_servers"` // of a client, by their names
	Late         bool           `json:"late"`          // it starts in the course of the scene
}

// step is something that happened to the recorded agents, and how many seconds passed then.
type step struct {
	Stop  []string `json:"stop"`
	Leave []string `json:"leave"`
	Start []string `json:"start"`
	Wait  int      `json:"wait"`
}

// playedCase is one recorded exchange of a scene.
type playedCase struct {
	wire.Exchange
	N              int               `json:"n"`     // place in the scene
	Steps          []step            `json:"steps"` // what happened since the case before it
	RequestHeaders map[string]string `json:"request_headers"`
	RequestBytes   string            `json:"request_bytes"` // the whole request, where it is no valid one
	RawResponse    string            `json:"raw_response"`
	Connection     string            `json:"connection"`
	Cut            bool              `json:"cut"` // the response was longer
	Trimmed        bool              `json:"trimmed"`
	Stable         *bool             `json:"stable"`
	Note           string            `json:"note"`
	Command        string            `json:"command"` // of the command line that made the request
}

// varies reports whether two runs of the recorder disagreed about the response.
func (c playedCase) varies() bool { return c.Stable != nil && !*c.Stable }

// headers are the further headers of the request. Long values are recorded as "a × 1000".
func (c playedCase) headers() map[string]string {
	headers := maps.Clone(c.RequestHeaders)
	for name, value := range headers {
		if text, times, ok := strings.Cut(value, " × "); ok {
			if n, err := strconv.Atoi(times); err == nil {
				headers[name] = strings.Repeat(text, n)
			}
		}
	}
	return headers
}

// plain is the response's body without its compression, as far as it was recorded.
func (c playedCase) plain() string { return string(unpack(c.Header["Content-Encoding"], c.Content())) }

// unpack undoes a Content-Encoding. Of a body that was cut it returns the beginning.
func unpack(encoding string, body []byte) []byte {
	var r io.Reader
	switch encoding {
	case "gzip":
		unzipped, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return nil
		}
		r = unzipped
	case "deflate":
		r = flate.NewReader(bytes.NewReader(body))
	default:
		return body
	}
	plain, _ := io.ReadAll(r)
	return plain
}

// extras returns the stored files, and those in the folder that wire.Variable names, extra-*.json with or without .gz. A file
// with the name of a stored one is left out.
func extras() ([]extra, error) {
	all, err := loadExtras(os.DirFS("testdata"))
	folder := os.Getenv(wire.Variable)
	if err != nil || folder == "" {
		return all, err
	}
	found, err := loadExtras(os.DirFS(folder))
	if err != nil {
		return nil, fmt.Errorf("%s=%s: %w", wire.Variable, folder, err)
	}
	return append(all, slices.DeleteFunc(found, func(e extra) bool {
		return slices.ContainsFunc(all, func(s extra) bool { return e.File == s.File })
	})...), nil
}

func loadExtras(folder fs.FS) ([]extra, error) {
	var files []string
	for _, pattern := range []string{"extra-*.json", "extra-*.json.gz"} {
		found, err := fs.Glob(folder, pattern)
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}
	var all []extra
	for _, file := range files {
		content, err := fs.ReadFile(folder, file)
		if err != nil {
			return nil, err
		}
		if path.Ext(file) == ".gz" {
			content = unpack("gzip", content)
		}
		var read struct {
			Nomad  string
			Scenes map[string]playedScene
		}
		if err := json.Unmarshal(content, &read); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		e := extra{File: strings.TrimSuffix(file, ".gz"), Nomad: read.Nomad}
		for _, name := range slices.Sorted(maps.Keys(read.Scenes)) {
			scene := read.Scenes[name]
			scene.Name = name
			e.Scenes = append(e.Scenes, scene)
		}
		all = append(all, e)
	}
	return all, nil
}

func TestReplayFiles(t *testing.T) {
	stored, err := extras()
	require.NoError(t, err)
	require.Len(t, stored, 2)
	cases := map[string]int{}
	for _, e := range stored {
		assert.Equal(t, "2.0.5", e.Nomad)
		for _, scene := range e.Scenes {
			cases[e.File] += len(scene.Cases)
			assert.NotEmpty(t, scene.Agents, scene.Name)
		}
	}
	assert.Equal(t, map[string]int{"extra-2.0.5.json": 1542, "extra-tools-2.0.5.json": 1025}, cases)

	folder := t.TempDir()
	t.Setenv(wire.Variable, folder)
	further := `{"nomad": "3.0.0", "scenes": {"one": {"agents": [{"name": "a"}], "cases": [` +
		`{"n": 7, "agent": "a", "stable": false, "request_headers": {"X-Nomad-Token": "ab × 3", "Host": "h"}}]}}}`
	require.NoError(t, os.WriteFile(filepath.Join(folder, "extra-further.json"), []byte(further), 0o600))
	all, err := extras()
	require.NoError(t, err)
	require.Len(t, all, 3)
	found := all[2].Scenes[0].Cases[0]
	assert.Equal(t, 7, found.N)
	assert.True(t, found.varies())
	assert.Equal(t, map[string]string{"X-Nomad-Token": "ababab", "Host": "h"}, found.headers())
	_, err = wire.All()
	assert.NoError(t, err, "the folder has no recordings of whole versions")

	require.NoError(t, os.WriteFile(filepath.Join(folder, "extra-broken.json"), []byte("{"), 0o600))
	_, err = extras()
	assert.ErrorContains(t, err, "extra-broken.json")
}
