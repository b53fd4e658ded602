package nomad_test

import (
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const (
	firstToken  = "6d616e61-6765-6d65-6e74-20746f6b656e"
	secondToken = "0B0CE3D4-93D3-4bb1-9ea8-1f3fd25a4d31"
	identity    = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0dXJl"
)

// writeFile returns the path of a new file.
func writeFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}

// utf16 encodes ASCII as Windows does.
func utf16(text string) string {
	var b strings.Builder
	b.WriteString("\xff\xfe")
	for _, char := range []byte(text) {
		b.Write([]byte{char, 0})
	}
	return b.String()
}

// TestTokens passes tokens as people save and paste them, in each way that there is.
func TestTokens(t *testing.T) {
	const command = "Accessor ID  = 5b7fd453-d3f7-6814-81dc-fcfe6daedea5\nSecret ID    = " + firstToken + "\nName         = ops\n"
	for _, test := range []struct{ name, text, want, err string }{
		{name: "as it is", text: firstToken, want: firstToken},
		{name: "a workload identity", text: identity, want: identity},
		{name: "another string", text: "a+b/c==", want: "a+b/c=="},
		{name: "a line break", text: firstToken + "\r\n", want: firstToken},
		{name: "spaces", text: " " + firstToken + "\t ", want: firstToken},

		{name: "double quotes", text: `"` + firstToken + `"`, err: "in quotes"},
		{name: "single quotes", text: "'" + firstToken + "'\n", err: "in quotes"},
		{name: "a variable", text: "NOMAD_TOKEN=" + firstToken, err: "the line of a script"},
		{name: "an exported variable", text: "export NOMAD_TOKEN='" + firstToken + "'\n", err: "the line of a script"},
		{name: "JSON", text: "{\n  \"AccessorID\": \"x\",\n  \"SecretID\": \"" + firstToken + "\"\n}\n", err: "JSON"},
		{name: "a table", text: command, err: "the table of a command"},
		{name: "a header", text: "Bearer " + identity, err: "several words"},
		{name: "two tokens", text: firstToken + "\n" + secondToken, err: "several words"},
		{name: "a part", text: firstToken[:30], err: "cut"},
		{name: "a part of a workload identity", text: identity[:30], err: "cut"},
		{name: "a key", text: "-----BEGIN EC PRIVATE KEY-----\nMHc", err: "a private key"},
	} {
		t.Run(test.name, func(t *testing.T) {
			clearEnvironment(t)
			t.Setenv("NOMAD_TOKEN", test.text)
			path := writeFile(t, test.text)
			for source, opt := range map[string]nomad.Option{
				"WithToken":              nomad.WithToken(test.text),
				"NOMAD_TOKEN":            nomad.FromEnvironment(),
				"WithTokenFile: " + path: nomad.WithTokenFile(path),
			} {
				if test.err != "" {
					_, err := nomad.NewClient(opt)
					assert.EqualError(t, err, "nomad: "+source+": want the secret ID of a token, this is "+test.err)
					continue
				}
				assert.Equal(t, test.want, headersOf(t, opt).Get("X-Nomad-Token"), source)
			}
		})
	}
}

// TestTokenFilesOfEditors reads token files with what editors and shells add.
func TestTokenFilesOfEditors(t *testing.T) {
	for name, content := range map[string]string{
		"a byte order mark": "\ufeff" + firstToken + "\r\n", "UTF-16": utf16(firstToken + "\r\n"),
	} {
		assert.Equal(t, firstToken, headersOf(t, nomad.WithTokenFile(writeFile(t, content))).Get("X-Nomad-Token"), name)
	}
	path := writeFile(t, "")
	_, err := nomad.NewClient(nomad.WithTokenFile(path))
	assert.EqualError(t, err, "nomad: WithTokenFile: "+path+": want the secret ID of a token, this is empty")
}

// TestTokenFileThatChanges replaces the token of a Client while an agent accepts one token only.
func TestTokenFileThatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []string
		var log strings.Builder
		accepted, path := firstToken, writeFile(t, firstToken)
		client := clientOf(t, nomad.WithTokenFile(path), nomad.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
			testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				token := r.Header.Get("X-Nomad-Token")
				if sent = append(sent, token); token != accepted {
					return http.StatusForbidden, nil, "Permission denied"
				}
				return http.StatusOK, nil, "[]"
			}))
		for _, step := range []struct {
			name, accepted, file string
			after                time.Duration
			sent                 []string
			err                  error
			warnings             int
		}{
			{"nothing changed", firstToken, firstToken, 0, []string{firstToken}, nil, 0},
			{"an empty file", firstToken, "", time.Second, []string{firstToken}, nil, 1},
			{"a part of the token", firstToken, secondToken[:20], time.Second, []string{firstToken}, nil, 1},
			{"a part, when the token has expired", secondToken, secondToken[:20], 0, []string{firstToken}, nomad.ErrPermissionDenied, 1},
			{"the new token, read when the agent refuses the old one", secondToken, secondToken, 0, []string{firstToken, secondToken}, nil, 1},
			{"the new token again", secondToken, secondToken, 0, []string{secondToken}, nil, 1},
			{"another token, after a second", firstToken, firstToken + "\n", time.Second, []string{firstToken}, nil, 1},
			{"a token that is refused", firstToken, secondToken, time.Second, []string{secondToken}, nomad.ErrPermissionDenied, 1},
			{"an empty file again", secondToken, "", time.Second, []string{secondToken}, nil, 2},
		} {
			accepted, sent = step.accepted, nil
			require.NoError(t, os.WriteFile(path, []byte(step.file), 0o600))
			time.Sleep(step.after)
			_, err := client.Agent.Servers(t.Context())
			assert.ErrorIs(t, err, step.err, step.name)
			assert.Equal(t, step.sent, sent, step.name)
			assert.Equal(t, step.warnings, strings.Count(log.String(), "level=WARN"), step.name)
		}
		assert.Contains(t, log.String(), path)
		assert.NotContains(t, log.String(), secondToken[:8])
	})
}
