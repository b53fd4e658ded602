package transport_test

import (
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// clientOfNodes returns a Client at whose address, as at every other host, each request succeeds.
func clientOfNodes(t *testing.T, address string) *nomad.Client {
	return testkit.NewClient(t, nomad.WithAddress(address), testkit.WithResponse(http.StatusOK, "{}"))
}

func TestCredentialsStayOnHTTPS(t *testing.T) {
	const logs = "node.invalid:4646/v1/client/fs/logs/a"
	token := http.Header{"X-Nomad-Token": {"token"}}
	for name, test := range map[string]struct {
		agent, url string
		header     http.Header
		isSent     bool
	}{
		"a token":                    {"https://agent.invalid", "http://" + logs, token, false},
		"a password":                 {"https://agent.invalid", "http://" + logs, http.Header{"Authorization": {"Basic dTpw"}}, false},
		"a followed log":             {"https://agent.invalid", "http://" + logs + "?follow=true", token, false},
		"a file":                     {"https://agent.invalid", "http://node.invalid:4646/v1/client/fs/cat/a", token, false},
		"a followed file":            {"https://agent.invalid", "http://node.invalid:4646/v1/client/fs/stream/a", token, false},
		"no credential":              {"https://agent.invalid", "http://" + logs, http.Header{}, true},
		"a node with TLS":            {"https://agent.invalid", "https://" + logs, token, true},
		"an agent without TLS":       {"http://agent.invalid", "http://" + logs, token, true},
		"a request without fallback": {"https://agent.invalid", "http://node.invalid:4646/v1/client/stats", token, true},
	} {
		t.Run(name, func(t *testing.T) {
			_, _, err := send(t, clientOfNodes(t, test.agent).HTTPClient(), http.MethodGet, test.url, nil, test.header)
			if test.isSent {
				assert.NoError(t, err)
				return
			}
			assert.ErrorContains(t, err, "a node without TLS")
			assert.ErrorAs(t, err, new(net.Error), "the official client asks its agent only after a network error")
		})
	}
}

func TestNodeClientKeepsItsHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := clientOfNodes(t, "https://agent.invalid").HTTPClient()
		ask := func(url string) error {
			_, _, err := send(t, client, http.MethodGet, url, nil, http.Header{"X-Nomad-Token": {"token"}})
			return err
		}
		require.Error(t, ask("http://node.invalid/v1/client/fs/logs/a"))

		require.NoError(t, ask("http://node.invalid/v1/node/n"))
		assert.NoError(t, ask("http://node.invalid/v1/client/fs/logs/a"))
		assert.Error(t, ask("http://other.invalid/v1/client/fs/logs/a"))
		_, _, err := send(t, client, http.MethodGet, "http://node.invalid/v1/client/fs/logs/a", nil, http.Header{"X-Nomad-Token": {"another"}})
		assert.Error(t, err, "the node has not seen this token")

		time.Sleep(2 * time.Minute)
		assert.Error(t, ask("http://node.invalid/v1/client/fs/logs/a"))
	})
}
