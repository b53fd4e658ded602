package reach

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"

	"github.com/nomad-go/nomad"
)

// ErrRedirected is the error of a client from NewVerifier for a request that was redirected.
var ErrRedirected = fmt.Errorf("%w: the request was redirected", nomad.ErrInvalidResponse)

// socketError is the ErrInvalidArgument for a Client whose connections all lead to a unix socket.
type socketError struct{}

func (socketError) Error() string { return "a client with a unix socket cannot reach other agents" }
func (socketError) Unwrap() error { return nomad.ErrInvalidArgument }

// NewAnonymous returns a Client that shares the connections and TLS settings of client, but sends
// none of its token, password or headers. role and region select the name to expect in one of Nomad's
// own certificates. The caller must give the result an address, and close it.
func NewAnonymous(client *nomad.Client, role nomad.Role, region string, opts ...nomad.Option) (*nomad.Client, error) {
	if strings.HasPrefix(client.Address(), "unix:") {
		return nil, socketError{}
	}
	// HTTPClient adds credentials only to requests for the Client's own address. This copy has an
	// address that cannot exist, so its HTTPClient adds them to no request.
	unrelated, err := client.With(
		nomad.WithAddress("http://nomad.invalid"),
		nomad.WithToken(""),
		nomad.WithServerName(CertificateName(role, region)),
	)
	if err != nil {
		return nil, err
	}
	return nomad.NewClient(append(opts, nomad.WithHTTPClient(unrelated.HTTPClient()))...)
}

// NewVerifier is like NewAnonymous, but is for the requests that decide whether an address will get
// the credentials. It fails with ErrRedirected if a request is redirected: the redirect may lead to a
// real agent, but the program that sent it would still be the first to receive the token.
func NewVerifier(client *nomad.Client, role nomad.Role, region string, opts ...nomad.Option) (*nomad.Client, error) {
	// The Client would otherwise warn that these requests go to an unknown host without the token.
	quiet, err := client.With(nomad.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	wrap := func(next http.RoundTripper) http.RoundTripper { return redirectRejecter{next} }
	return NewAnonymous(quiet, role, region, append(opts, nomad.WithTransport(wrap))...)
}

// A redirectRejecter is a transport that fails every redirected request with ErrRedirected.
type redirectRejecter struct{ next http.RoundTripper }

func (t redirectRejecter) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	wasFollowed := res.Request != nil && res.Request.Response != nil
	if wasFollowed || res.Header.Get("Location") != "" {
		res.Body.Close()
		return nil, ErrRedirected
	}
	return res, nil
}
