package ops

import (
	"encoding/json"
	"errors"
	"io"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/survey"
)

// baseline has the configurations in a file of -write, by server.
type baseline map[string]keptConfig

// keptConfig is a configuration in a baseline.
type keptConfig struct {
	config *agentconfig.Config
	tree   map[string]any // as it is in the file, to see what has been deleted
}

var errNotInBaseline = errors.New("the baseline does not have it")

// compare compares each server with its kept configuration: the first value is the previous one. It sets the error of a server that has none.
func (b baseline) compare(servers []survey.Server) (drifts []agentconfig.Drift) {
	found, gone := map[agentconfig.Difference][]string{}, maps.Clone(b)
	for i, s := range servers {
		delete(gone, s.Member.Name)
		if s.Self == nil {
			continue
		}
		kept, isKept := b[s.Member.Name]
		if !isKept {
			servers[i].Self, servers[i].Err = nil, errNotInBaseline
			continue
		}
		for _, d := range agentconfig.Diff(kept.config, s.Self.Config) {
			if deleted := kept.deletedPart(d.Path); deleted == d.Path {
				d.A = "(not in the baseline)"
			} else if deleted != "" {
				d = agentconfig.Difference{Path: deleted, A: "(not in the baseline)", B: "(a block)"}
			}
			found[d] = slices.Compact(append(found[d], s.Member.Name))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		drifts = append(drifts, agentconfig.Drift{Path: "(server)", Values: []agentconfig.DriftValue{{Value: "in the pool", Servers: []string{name}}, {Value: "gone", Servers: []string{name}}}})
	}
	byPath := func(a, b agentconfig.Difference) int { return strings.Compare(a.String(), b.String()) }
	for _, d := range slices.SortedFunc(maps.Keys(found), byPath) {
		drifts = append(drifts, agentconfig.Drift{Path: d.Path, Values: []agentconfig.DriftValue{{Value: d.A, Servers: found[d]}, {Value: d.B, Servers: found[d]}}})
	}
	return drifts
}

// pathStep matches the name of a setting or an index at the beginning of a path.
var pathStep = regexp.MustCompile(`^(?:\.?(\w+)|\[(\d+)\])`)

// deletedPart returns the beginning of a path whose setting or block is not in the file, or nothing. -write keeps all settings, also those that
// are not set. But an element of a list or a map that is not there was not set.
func (k keptConfig) deletedPart(path string) string {
	var value any = k.tree
	for end := 0; ; {
		step := pathStep.FindStringSubmatch(path[end:])
		if step == nil {
			return ""
		}
		end += len(step[0])
		switch parent := value.(type) {
		case map[string]any:
			child, isThere := parent[step[1]]
			if !isThere && step[1] != "" {
				return path[:end]
			}
			value = child
		case []any:
			i, err := strconv.Atoi(step[2])
			if err != nil || i >= len(parent) {
				return ""
			}
			value = parent[i]
		default:
			return ""
		}
	}
}

// save keeps the configurations.
func (c *call) save(path string, servers []survey.Server) error {
	kept := map[string]any{}
	for _, s := range servers {
		if s.Self != nil {
			kept[s.Member.Name] = s.Self.Config.Redacted()
		}
	}
	if len(kept) == 0 {
		return errors.New("no server responded: the state is not kept")
	}
	err := c.create(path, c.Bool("f"), func(w io.Writer) error {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(map[string]any{"created": time.Now().UTC(), "servers": kept})
	})
	if err == nil && !isStandardOutput(path) {
		c.note("the state is in %s", path)
	}
	return err
}
