package nomad

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/agentstats"
	"github.com/nomad-go/nomad/internal/lenient"
	"github.com/nomad-go/nomad/internal/show"
)

// Self holds an agent's configuration, its entry in the gossip pool and its runtime state.
type Self struct {
	// Config is the agent's configuration.
	Config *agentconfig.Config

	// Member is the agent's entry in the gossip pool. A client agent is not in the pool, so its
	// Member is empty and has StatusNone.
	Member Member

	// Stats holds the counters and states of the agent's subsystems.
	Stats agentstats.Stats

	// raw is the JSON document that was decoded. It is a pointer so that package fmt prints its
	// address and not the secrets that it may contain.
	raw *string
}

// Raw returns a copy of the JSON document as the agent sent it. It can contain secrets that the
// agent does not redact. It is nil for a Self that was not decoded from JSON.
func (s *Self) Raw() json.RawMessage {
	if s.raw == nil {
		return nil
	}
	return json.RawMessage(*s.raw)
}

// String describes the agent on one line: its name, region, version, roles and status.
func (s Self) String() string {
	if s.Config == nil {
		return s.Member.String()
	}
	config := *s.Config
	// NodeName is empty unless it was configured, so fall back to the member's name.
	config.NodeName = cmp.Or(config.NodeName, strings.TrimSuffix(s.Member.Name, "."+config.Region))
	return fmt.Sprintf("%s, %s", config, show.Line(string(s.Member.Status)))
}

// Format prints what String returns.
func (s Self) Format(f fmt.State, _ rune) { io.WriteString(f, s.String()) }

// LogValue logs what String returns.
func (s Self) LogValue() slog.Value { return slog.StringValue(s.String()) }

// selfJSON is the JSON form of Self. A field is nil if its value is missing or has the wrong type.
type selfJSON struct {
	Config *agentconfig.Config `json:"config"`
	Member *Member             `json:"member"`
	Stats  agentstats.Stats    `json:"stats"`
}

// MarshalJSON encodes s with Nomad's field names and structure. Secrets are replaced by
// "<redacted>".
func (s Self) MarshalJSON() ([]byte, error) {
	return show.JSON(selfJSON{s.Config, &s.Member, s.Stats}, show.MemberNulls)
}

// UnmarshalJSON decodes a document from an agent. A value whose type does not fit its field is skipped.
func (s *Self) UnmarshalJSON(data []byte) error {
	if string(data) == "null" {
		// By the convention of encoding/json, decoding null does nothing.
		return nil
	}
	var document selfJSON
	if err := lenient.Unmarshal(data, &document); err != nil {
		return err
	}
	switch {
	case document.Config == nil:
		return errors.New("it has no config")
	case document.Member == nil:
		return errors.New("it has no member")
	case document.Stats == nil:
		return errors.New("it has no stats")
	}
	raw := string(data)
	*s = Self{document.Config, *document.Member, document.Stats, &raw}
	return nil
}

var selfEndpoint = &endpoint{name: "Self", method: http.MethodGet, path: "/v1/agent/self", acl: "agent:read", decode: decodeSelf}

// decodeSelf decodes a Self. It calls UnmarshalJSON directly, because json.Unmarshal would make an
// extra pass over the whole document to validate it.
func decodeSelf(body []byte, out any) error {
	self := out.(*Self)
	if err := self.UnmarshalJSON(body); err != nil || self.Config != nil {
		return err
	}
	return errors.New("it is null")
}

// Self returns an agent's configuration, its entry in the gossip pool and its state.
//
// The call goes to the agent in use and fails over. While a local client agent is down, the result
// may therefore describe a server, which has no node ID. To ask one particular agent, use a copy of
// the Client with only its address:
//
//	one, err := client.With(nomad.WithAddress("https://10.0.0.5:4646"))
//	// Handle the error.
//	self, err := one.Agent.Self(ctx)
//
// It requires the ACL capability agent:read.
//
// Endpoint: GET /v1/agent/self
func (a *Agent) Self(ctx context.Context) (*Self, error) {
	return a.client.get[Self](ctx, a.client.newRequest(selfEndpoint, nil))
}
