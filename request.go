package nomad

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/v2"
	"errors"
	"io"
	"net/http"
	"net/url"

	"github.com/nomad-go/nomad/internal/transport"
)

// addressOf returns the address of the agent that c is using, for messages. It returns "" for a nil
// or zero Client, so that a zero Agent or Status can be printed.
func addressOf(c *Client) string {
	if c == nil || c.transport == nil {
		return ""
	}
	return c.transport.AddressInUse()
}

// A request combines an HTTP request with its endpoint and its options for the transport.
type request struct {
	http     *http.Request
	endpoint *endpoint
	call     transport.Call
}

// newRequest creates a request to an endpoint. The transport adds the token, the Client's headers,
// the namespace and the region.
func (c *Client) newRequest(ep *endpoint, query url.Values) *request {
	address := &url.URL{Scheme: c.baseURL.Scheme, Host: c.baseURL.Host, RawQuery: query.Encode()}
	transport.SetPath(address, c.baseURL.EscapedPath()+ep.path)
	r := &request{endpoint: ep}
	r.http = &http.Request{Method: ep.method, URL: address, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: http.Header{}}
	if c.settings.config.Compression {
		r.http.Header.Set("Accept-Encoding", "gzip")
	}
	r.call.Query = query
	r.call.Endpoint = transport.Endpoint{Name: ep.name, Path: ep.path, Role: ep.role, ACL: ep.acl, Since: ep.since, Unhealthy: ep.unhealthyStatus, Secrets: ep.secrets}
	return r
}

// newJSONRequest is like newRequest, but encodes body as JSON and attaches it to the request.
func (c *Client) newJSONRequest(ep *endpoint, body any) (*request, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, invalidArgument(ep.name, "%v", err)
	}
	r := c.newRequest(ep, nil)
	r.setBody(encoded)
	r.http.Header.Set("Content-Type", "application/json")
	return r, nil
}

// setBody sets the request's body in a way that lets the transport send it again on a retry.
func (r *request) setBody(text []byte) {
	r.http.ContentLength = int64(len(text))
	r.http.GetBody = func() (io.ReadCloser, error) {
		if len(text) == 0 {
			return http.NoBody, nil
		}
		return io.NopCloser(bytes.NewReader(text)), nil
	}
	r.http.Body, _ = r.http.GetBody()
}

// send sends r and returns the response. A response that reports a failure is returned as an error.
func (c *Client) send(ctx context.Context, r *request) (*http.Response, error) {
	res, err := c.httpClient.Do(r.http.WithContext(transport.WithCall(ctx, &r.call)))
	if err != nil {
		// Strip the url.Error, because its message includes the query, which can contain secrets.
		return nil, r.error(errors.Unwrap(err))
	}
	if err := r.call.Failure(); err != nil {
		res.Body.Close()
		return nil, r.error(err)
	}
	return res, nil
}

// do sends r and decodes the response into out. A single timeout covers all attempts, including the
// time to read the response.
func (c *Client) do(ctx context.Context, r *request, out any) (*http.Response, error) {
	ctx, cancel := transport.WithTimeout(ctx, c.settings.config.Timeout+r.call.Wait)
	defer cancel()
	r.call.MaxSize = cmp.Or(c.settings.config.MaxResponseSize, r.endpoint.maxSize, transport.SmallResponse)
	_, r.call.AllowHTML = out.(*[]byte)
	res, err := c.send(ctx, r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if err := r.endpoint.decodeResponse(res, r.call.Body(), r.call.MaxSize, out); err != nil {
		return nil, r.error(err)
	}
	return res, nil
}

// get sends r and decodes the response into a new T.
func (c *Client) get[T any](ctx context.Context, r *request) (*T, error) {
	out := new(T)
	if _, err := c.do(ctx, r, out); err != nil {
		return nil, err
	}
	return out, nil
}

// error prepares an error for the caller of a request that has been sent. It adds a description of
// the request and, for a write, whether it may have taken effect.
func (r *request) error(err error) error { return publicError(r.call.Wrap(err)) }

// apiError returns an APIError for a response that the caller has already classified. The error
// matches each of kinds.
func (r *request) apiError(status int, text string, kinds ...error) error {
	return newAPIError(r.call.NewError(status, text, kinds...))
}
