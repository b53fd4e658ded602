package agentconfig

import (
	"fmt"
	"reflect"

	"github.com/nomad-go/nomad/internal/show"
)

// Difference is a setting that differs between two configurations. Its values are text; lists and blocks are shown as JSON.
type Difference struct {
	Path string `json:"path"`        // such as Server.RaftMultiplier, Consuls[0].Addr or Client.Meta[rack]
	A    string `json:"a,omitempty"` // value in the first configuration; empty if it is not set
	B    string `json:"b,omitempty"` // value in the second configuration; empty if it is not set
}

// String returns the difference on one line.
func (d Difference) String() string { return fmt.Sprintf("%s: %q -> %q", show.Line(d.Path), d.A, d.B) }

// Diff returns the settings that differ between two configurations, sorted by path. A nil Config
// counts as empty.
//
// Equivalent values are not reported. These include the log levels info and INFO, the sizes 100GB
// and 100gb, a directory with and without a trailing slash, and the same list in a different order.
// For common settings such as Server.RaftMultiplier, an unset value is equivalent to the default. A
// duration that is configured as "0s" differs from one that is not set, for which Nomad uses a
// default.
//
// Settings that are specific to one agent, such as NodeName, are included. The values that Unknown
// returns are not compared.
//
// # Secrets
//
// A secret is shown as "<redacted>", or as an empty string if it is not set. A secret that has
// already been redacted, by the agent or by encoding it as JSON, cannot be compared. Other secrets,
// such as the settings of a go-discover expression, are compared, so both values of a Difference
// can show the same text.
//
// # Lists and blocks
//
// Blocks in a list, such as Consuls, are matched by name, or by position if they have no names.
// Lists of other values are compared as a whole. A block that exists in only one configuration is
// compared with an empty block.
//
// # Different versions of Nomad
//
// If the agents run different versions of Nomad, Diff skips the settings that only one version has,
// and also the client settings if neither agent is a client. A default that changed in the newer
// version is reported as a difference.
func Diff(a, b *Config) []Difference {
	found := []Difference{}
	compare([]*Config{a, b}, func(path string, values []reflect.Value, _ [][]int) {
		found = append(found, Difference{path, text(values[0]), text(values[1])})
	})
	return found
}
