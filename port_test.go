package nomad_test

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// A switchedAgent is a transport that drops each request until it is switched on.
type switchedAgent struct{ isOn bool }

func (a *switchedAgent) RoundTrip(req *http.Request) (*http.Response, error) {
	if !a.isOn {
		return nil, io.EOF
	}
	header := http.Header{"Content-Type": {"application/json"}, "Vary": {"Accept-Encoding"}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(`["global"]`)), Request: req}, nil
}

func TestAddressWithAnotherPort(t *testing.T) {
	for port, want := range map[string]string{
		"4647": "; 4647 is Nomad's default RPC port, but this address needs the HTTP port, which is 4646 by default$",
		"4648": "; 4648 is Nomad's default gossip port, but this address needs the HTTP port, which is 4646 by default$",
		"4646": "EOF$",
	} {
		synctest.Test(t, func(t *testing.T) {
			agent := new(switchedAgent)
			client, err := nomad.NewClient(nomad.WithAddress("http://agent.invalid:"+port), nomad.WithHTTPClient(&http.Client{Transport: agent}))
			require.NoError(t, err)
			defer client.Close()
			call := func() error {
				_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/regions"}, nil)
				return err
			}
			assert.Regexp(t, want, call())

			canceled, cancel := context.WithCancel(t.Context())
			cancel()
			_, err = client.Agent.Self(canceled)
			assert.Regexp(t, "context canceled$", err)

			// Once an agent has responded there, the port is known to be right.
			agent.isOn = true
			require.NoError(t, call())
			agent.isOn = false
			assert.Regexp(t, "EOF$", call())
		})
	}
}

func TestJoinWithAnotherPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		client := nomadtest.New(t, nomadtest.Servers(1)).Client("server-1")
		for address, isAdvised := range map[string]bool{"192.0.2.1:4646": true, "a.global/192.0.2.1:4647": true, "192.0.2.1:4648": false, "192.0.2.1": false} {
			_, err := client.Agent.Join(t.Context(), address)
			require.ErrorIs(t, err, nomad.ErrJoinFailed)
			assert.Equal(t, isAdvised, strings.HasSuffix(err.Error(), "needs the gossip port, which is 4648 by default"), err)
		}
	})
}
