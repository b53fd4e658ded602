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
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
	"github.com/nomad-go/nomad/nomadtest"
)

func TestSchemeOfList(t *testing.T) {
	for list, want := range map[string][]string{
		"a:1,b:1":                {"http://a:1", "http://b:1"},
		"https://a,b:1":          {"https://a", "https://b:1"},
		"a:1,https://b":          {"https://a:1", "https://b"},
		"http://a,b:1":           {"http://a", "http://b:1"},
		"https://a,http://b,c:1": {"https://a", "http://b", "https://c:1"},
		"http://a,https://b,c:1": {"http://a", "https://b", "https://c:1"},
	} {
		assert.Equal(t, want, testkit.NewClient(t, nomad.WithAddresses(list)).Addresses(), list)
	}
}

func TestSchemeOfCopy(t *testing.T) {
	for name, test := range map[string]struct {
		opts []nomad.Option
		list string
		want string
	}{
		"https":                 {[]nomad.Option{nomad.WithAddress("https://a")}, "b:1", "https://b:1"},
		"http":                  {[]nomad.Option{nomad.WithAddress("http://a")}, "b:1", "http://b:1"},
		"http with TLS options": {[]nomad.Option{nomad.WithAddress("http://a"), nomad.WithTLS(nomad.TLS{})}, "b:1", "https://b:1"},
		"the copy names http":   {[]nomad.Option{nomad.WithAddress("https://a")}, "b:1,http://c", "http://b:1"},
		"a replaced option":     {[]nomad.Option{nomad.WithAddress("https://a"), nomad.WithAddress("a:1")}, "b:1", "http://b:1"},
	} {
		t.Run(name, func(t *testing.T) {
			first, err := testkit.NewClient(t, test.opts...).With(nomad.WithAddresses(test.list))
			require.NoError(t, err)
			assert.Equal(t, test.want, first.Address())

			second, err := first.With(nomad.WithAddress("b:1"))
			require.NoError(t, err)
			assert.Equal(t, test.want, second.Address(), "a copy of the copy")
		})
	}
}

func TestCredentialsNeedScheme(t *testing.T) {
	for name, credential := range map[string]nomad.Option{
		"a token":      nomad.WithToken("token"),
		"a token file": nomad.WithTokenFile(testkit.WriteFile(t, "token")),
		"a password":   nomad.WithBasicAuth("user", "password"),
	} {
		t.Run(name, func(t *testing.T) {
			for _, list := range []string{"agent:4646", "10.0.0.1:4646", "127.0.0.1:4646,agent:4646"} {
				address := nomad.WithAddresses(list)
				_, inOneStep := nomad.NewClient(address, credential)
				_, credentialLater := testkit.NewClient(t, address).With(credential)
				_, addressLater := testkit.NewClient(t, credential).With(address)
				for _, err := range []error{inOneStep, credentialLater, addressLater} {
					assert.ErrorIs(t, err, nomad.ErrInvalidArgument, list)
					assert.ErrorContains(t, err, "begin it with https://, or with http://", list)
				}
			}

			for _, list := range []string{"localhost:4646", "127.0.0.2:4646", "[::1]:4646", "http://agent:4646", "http://a,b:4646"} {
				testkit.NewClient(t, nomad.WithAddresses(list), credential)
			}
			testkit.NewClient(t, nomad.WithAddress("agent:4646"), credential, nomad.WithTLS(nomad.TLS{}))
			_, err := testkit.NewClient(t, nomad.WithAddress("http://a"), credential).With(nomad.WithAddress("b:4646"))
			assert.NoError(t, err)
			_, err = testkit.NewClient(t, nomad.WithAddress("a:4646")).With(nomad.WithAddress("http://a:4646"), credential)
			assert.NoError(t, err)
		})
	}
}

func TestTokenOfRequestNeedsScheme(t *testing.T) {
	client := testkit.NewClient(t, nomad.WithAddress("agent.invalid:4646"), testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
		assert.Empty(t, r.Header.Get("X-Nomad-Token"))
		return http.StatusOK, nil, "[]"
	}))
	require.NoError(t, testkit.Call(t.Context(), client, http.MethodGet, "/v1/jobs", nil, nil, nil))

	req, err := http.NewRequestWithContext(t.Context(), http.MethodDelete, client.Address()+"/v1/job/a", nil)
	require.NoError(t, err)
	req.Header.Set("X-Nomad-Token", "token")
	res, err := client.HTTPClient().Do(req)
	if !assert.ErrorIs(t, err, nomad.ErrInvalidArgument) {
		res.Body.Close()
	}
	assert.NotErrorIs(t, nomad.Classify(err), nomad.ErrOutcomeUnknown)
}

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
