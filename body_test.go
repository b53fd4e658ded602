package nomad_test

import (
	"encoding/json"
	"io"
	"net/http"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// ownEncoding hides its Secret from everything but its own MarshalJSON.
type ownEncoding struct{ password nomad.Secret }

func (o ownEncoding) MarshalJSON() ([]byte, error) { return json.Marshal(o.password) }

// putBody sends body with Do, and returns what the agent has received.
func putBody(t *testing.T, body any) (received string, err error) {
	client := testkit.NewClient(t, testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		text, _ := io.ReadAll(r.Body)
		received = string(text)
		return http.StatusOK, nil, "{}"
	}))
	_, err = client.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: "/v1/var/db", Body: body}, nil)
	return received, err
}

func TestSecretInBodyIsRefused(t *testing.T) {
	password := nomad.NewSecret("s3cr3t")
	for name, body := range map[string]any{
		"alone":       password,
		"a variable":  struct{ Items map[string]nomad.Secret }{map[string]nomad.Secret{"password": password}},
		"a pointer":   &struct{ Password *nomad.Secret }{&password},
		"a list":      []any{nil, 1, [1]nomad.Secret{password}},
		"a key":       map[nomad.Secret]int{password: 1},
		"MarshalJSON": ownEncoding{password},
	} {
		received, err := putBody(t, body)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument, name)
		assert.ErrorContains(t, err, "Secret.Reveal", name)
		assert.Empty(t, received, name)
	}
}

func TestBodiesThatLoseNoSecret(t *testing.T) {
	type node struct {
		Text   string
		Empty  nomad.Secret
		Hidden nomad.Secret `json:"-"`
		parent *node
	}
	cycle := &node{Text: "<redacted>", Hidden: nomad.NewSecret("s3cr3t")}
	cycle.parent = cycle
	for want, body := range map[string]any{
		`{"Text":"<redacted>","Empty":""}`: cycle,
		`{"password":"s3cr3t"}`:            map[string]string{"password": nomad.NewSecret("s3cr3t").Reveal()},
		`{}`:                               struct{ unsent nomad.Secret }{nomad.NewSecret("s3cr3t")},
	} {
		received, err := putBody(t, body)
		require.NoError(t, err)
		assert.JSONEq(t, want, received)
	}
}
