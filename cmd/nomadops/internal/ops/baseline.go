package ops

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// A baseline holds the configurations that diff -write has saved, indexed by the server's name.
type baseline map[string]savedConfig

// A savedConfig is the configuration of one server in a baseline.
type savedConfig struct {
	config *agentconfig.Config

	// tree is the same configuration as generic JSON. Unlike config, it distinguishes a setting that
	// was deleted from the file from one that has the zero value.
	tree map[string]any

	// version is that of the file's format.
	version int
}

// baselineVersion is the version of the format that saveBaseline writes. A file without a version has
// version 1, which has the same text for "0s" and for a duration that is not set, and lacks the booleans
// of plugins.
const baselineVersion = 2

// versionKey is the name under which a baseline has that version. People edit these files, and may
// have added a "version" of their own.
const versionKey = "format_version"

var errNotInBaseline = errors.New("the server is not in the baseline")

// compare compares each server with its saved configuration. In each drift, the first value comes from
// the baseline and the second from the server. If the baseline lacks a server, compare changes its
// element of servers to have the error errNotInBaseline and no configuration.
func (b baseline) compare(servers []survey.Server) []agentconfig.Drift {
	serversWith := map[agentconfig.Difference][]string{}
	gone := maps.Clone(b)
	for i, server := range servers {
		name := server.Member.Name
		delete(gone, name)
		if server.Self == nil {
			continue
		}
		saved, ok := b[name]
		if !ok {
			servers[i].Self = nil
			servers[i].Err = errNotInBaseline
			continue
		}
		for _, difference := range agentconfig.Diff(saved.config, server.Self.Config) {
			if saved.version == 1 && difference.A == "" && difference.B == "0s" {
				continue
			}
			// All settings of a deleted block are reported as a single difference.
			if deleted := saved.deletedPrefix(difference.Path); deleted == difference.Path {
				difference.A = "(not in the baseline)"
			} else if deleted != "" {
				difference = agentconfig.Difference{Path: deleted, A: "(not in the baseline)", B: "(a block)"}
			}
			serversWith[difference] = slices.Compact(append(serversWith[difference], name))
		}
	}

	var drifts []agentconfig.Drift
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		drifts = append(drifts, newDrift("(server)", "in the pool", "gone", []string{name}))
	}
	byPath := func(a, b agentconfig.Difference) int { return strings.Compare(a.String(), b.String()) }
	for _, difference := range slices.SortedFunc(maps.Keys(serversWith), byPath) {
		drifts = append(drifts, newDrift(difference.Path, difference.A, difference.B, serversWith[difference]))
	}
	return drifts
}

// countSecrets returns for how many settings of the servers the baseline has no value, or only a part.
func (b baseline) countSecrets(servers []survey.Server) int {
	paths := map[string]bool{}
	var search func(path string, value any)
	search = func(path string, value any) {
		switch value := value.(type) {
		case string:
			if strings.Contains(value, show.Mark) {
				paths[path] = true
			}
		case []any:
			for i, element := range value {
				search(path+"/"+strconv.Itoa(i), element)
			}
		case map[string]any:
			for name, member := range value {
				search(path+"/"+name, member)
			}
		}
	}
	for _, server := range servers {
		if server.Self != nil {
			search("", b[server.Member.Name].tree)
		}
	}
	return len(paths)
}

func newDrift(path, before, after string, servers []string) agentconfig.Drift {
	return agentconfig.Drift{
		Path:   path,
		Values: []agentconfig.DriftValue{{Value: before, Servers: servers}, {Value: after, Servers: servers}},
	}
}

// pathStep matches the first step in the path of a setting, which is a field name or a list index.
var pathStep = regexp.MustCompile(`^(?:\.?(\w+)|\[(\d+)\])`)

// deletedPrefix returns the shortest prefix of a path that somebody has deleted from the file, or an
// empty string if nothing was deleted. Since -write saves every field, even an unset one, a missing
// field must have been deleted. A missing element of a list or a map may never have existed.
func (c savedConfig) deletedPrefix(path string) string {
	var value any = c.tree
	end := 0
	for {
		step := pathStep.FindStringSubmatch(path[end:])
		if step == nil {
			return ""
		}
		end += len(step[0])
		switch parent := value.(type) {
		case map[string]any:
			field := step[1]
			child, ok := parent[field]
			if !ok && field != "" {
				return path[:end]
			}
			value = child
		case []any:
			index, err := strconv.Atoi(step[2])
			if err != nil || index >= len(parent) {
				return ""
			}
			value = parent[index]
		default:
			return ""
		}
	}
}

// saveBaseline implements diff -write. It writes the configurations of the servers, without their
// secrets, to a file that loadBaseline can read.
func saveBaseline(path string, replace bool, cluster *survey.Cluster, out *printer) error {
	configs := map[string]any{}
	for _, server := range cluster.Report.Servers {
		if server.Self != nil {
			configs[server.Member.Name] = server.Self.Config.Redacted()
		}
	}
	noteFailures := func() {
		for _, line := range requestFailures(cluster) {
			out.note("%s", line)
		}
	}
	if len(configs) == 0 {
		noteFailures()
		return errors.New("no server sent its configuration, so no baseline was written")
	}
	if _, err := os.Stat(path); err == nil && replace && !isStandardOutput(path) {
		var missing []string
		for _, server := range allServers(cluster) {
			if configs[server.Member.Name] == nil {
				missing = append(missing, server.Member.Name)
			}
		}
		if missing != nil {
			noteFailures()
			return fmt.Errorf("%s was not replaced, because it would lack %s; start or remove each such server, "+
				"or add it to -address if it is running, or write a new file",
				path, strings.Join(missing, ", "))
		}
	}
	text, err := encodeBaseline(configs)
	if err != nil {
		return fmt.Errorf("%s was not written: %w", path, err)
	}
	err = out.createFile(path, replace, func(w io.Writer) error {
		_, err := w.Write(text)
		return err
	})
	if err == nil && !isStandardOutput(path) {
		out.note("wrote the baseline to %s", path)
	}
	return err
}

// encodeBaseline returns the text of a baseline, or an error if loadBaseline would refuse its size.
func encodeBaseline(configs map[string]any) ([]byte, error) {
	compact, err := json.Marshal(map[string]any{"created": time.Now().UTC(), "servers": configs, versionKey: baselineVersion})
	if err != nil {
		return nil, err
	}
	compact = append(compact, '\n')
	size, err := indentedSize(compact)
	if err != nil {
		return nil, err
	}
	if size > maxBaselineSize {
		return nil, fmt.Errorf("it would be larger than the %d MiB that -baseline can read; use -region to write a file for each region",
			maxBaselineSize>>20)
	}
	var text bytes.Buffer
	err = writeIndented(&text, compact)
	return text.Bytes(), err
}
