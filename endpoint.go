package nomad

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"
	"regexp"

	"github.com/nomad-go/nomad/internal/lenient"
)

// An endpoint describes one endpoint of Nomad's API: how to call it, what it requires, and how to
// decode its response.
type endpoint struct {
	name   string // the name of the Go method that calls the endpoint
	method string // the HTTP method
	path   string // the URL path, already escaped
	role   string // the role that the agent must have, if any: "server" or "client"
	acl    string // the required ACL capability, if any

	// since, if not empty, is the Nomad version that added the endpoint. Older agents lack it.
	since string

	// maxSize is the default limit for the size of a response, in bytes. If it is zero,
	// transport.SmallResponse is used.
	maxSize int64

	// secrets, if not nil, matches text that must be redacted from the endpoint's messages.
	secrets *regexp.Regexp

	// unhealthyStatus is the HTTP error status with which the endpoint still sends its normal
	// document, to report that something is unhealthy.
	unhealthyStatus int

	// decode decodes the body of a response. If it is nil, lenient.Decode is used.
	decode func(body []byte, out any) error

	// isAnyDocument is set for Client.Do. There the caller chooses the type to decode into, so the
	// number of values in the response is not limited.
	isAnyDocument bool
}

// decodeResponse decodes the body of a response into out and validates the result. limit is the
// size limit with which the body was read. It also bounds the memory that decoding may use.
func (ep *endpoint) decodeResponse(res *http.Response, body []byte, limit int64, out any) error {
	decode := ep.decode
	if decode == nil {
		decode = func(body []byte, out any) error { return lenient.Decode(body, out) }
	}
	var err error
	if !ep.isAnyDocument {
		err = lenient.CheckValues(body, limit)
	}
	if err == nil {
		err = decode(body, out)
	}
	if result, ok := out.(interface{ check() error }); err == nil && ok {
		// Valid JSON is not enough: the document must have the shape that this endpoint sends.
		err = result.check()
	}
	if err != nil {
		return fmt.Errorf("%w: status %d, content type %q: %w", ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"), err)
	}
	return nil
}

// decodeAny decodes a response for Client.Do, using encoding/json. It copies the raw body if out is
// a *[]byte, and does nothing if out is nil.
func decodeAny(body []byte, out any) error {
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = bytes.Clone(body)
		return nil
	}
	// Decode into a new value, so that the result replaces the old contents of out instead of being
	// merged with them, and so that an error leaves out unchanged.
	decoded := reflect.New(reflect.TypeOf(out).Elem())
	if err := json.Unmarshal(body, decoded.Interface()); err != nil {
		return err
	}
	reflect.ValueOf(out).Elem().Set(decoded.Elem())
	return nil
}

// decodeWrite is like decodeAny, but also accepts an empty body. Some writes, such as deleting a
// variable, succeed without sending one.
func decodeWrite(body []byte, out any) error {
	if _, isRaw := out.(*[]byte); !isRaw && len(body) == 0 {
		body = []byte("null")
	}
	return decodeAny(body, out)
}

// decodeEmpty checks the response of an endpoint that returns no data. A body with any content
// cannot have come from the agent, so it is an error.
func decodeEmpty(body []byte, _ any) error {
	switch string(bytes.TrimSpace(body)) {
	case "", "null", "{}":
		return nil
	}
	return errors.New("want an empty response")
}
