package agentconfig

import (
	"fmt"
	"reflect"

	"github.com/nomad-go/nomad/internal/show"
)

// Difference is a value that differs between two configurations, as text. Lists and blocks are JSON.
type Difference struct {
	Path string `json:"path"`        // such as Server.RaftMultiplier, Consuls[0].Addr or Client.Meta[rack]
	A    string `json:"a,omitempty"` // value in the first configuration; empty if it is not set
	B    string `json:"b,omitempty"` // value in the second configuration; empty if it is not set
}

// String returns the difference on one line.
func (d Difference) String() string { return fmt.Sprintf("%s: %q -> %q", show.Line(d.Path), d.A, d.B) }

// Diff returns the values that differ between two configurations, sorted by path. A nil Config is empty.
//
// Values that mean the same are no difference: the log levels info and INFO, the sizes 100GB and 100gb, a folder with and without a slash at the
// end, a list in another order, and for common settings such as Server.RaftMultiplier the default and no value.
//
// A secret is "<redacted>", or empty if it is not set. A secret that was redacted, by the agent or in JSON, cannot be compared. Other
// secrets are compared, such as the settings of a go-discover expression, so both values of a Difference can have the same text.
//
// The blocks of a list, such as Consuls, are compared with those of the same name, or by their position if they have no names. Lists of other
// values are compared as a whole. A block that only one configuration has is compared with an empty block. Values that belong to one agent,
// such as NodeName, are included. What Unknown returns is not.
//
// If the agents have different versions of Nomad, settings that only one version has are left out, and so are those of the client if neither
// agent is one. A default that the newer version has changed is a difference.
func Diff(a, b *Config) []Difference {
	found := []Difference{}
	compare([]*Config{a, b}, func(path string, values []reflect.Value, _ [][]int) {
		found = append(found, Difference{path, text(values[0]), text(values[1])})
	})
	return found
}
