package nomad

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"reflect"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// decodeResponse decodes the body of a response, which was read with a limit, into out.
func (ep *endpoint) decodeResponse(res *http.Response, body []byte, limit int64, out any) error {
	decode := ep.decode
	if decode == nil {
		decode = func(body []byte, out any) error { return decodeJSON(body, out) }
	}
	var err error
	if !ep.isAnyDocument {
		err = checkValues(body, limit)
	}
	if err == nil {
		err = decode(body, out)
	}
	if result, ok := out.(interface{ check() error }); err == nil && ok {
		err = result.check() // whether it is the document of the endpoint
	}
	if err != nil {
		return fmt.Errorf("%w: status %d, content type %q: %w", ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"), err)
	}
	return nil
}

// decodeJSON decodes a JSON value. Logs and host data hold whatever bytes a machine has, so invalid UTF-8 is replaced.
func decodeJSON(body []byte, out any, opts ...jsonv2.Options) error {
	if string(bytes.TrimSpace(body)) == "null" {
		return errors.New("it is null")
	}
	return jsonv2.Unmarshal(body, out, append(opts, jsontext.AllowInvalidUTF8(true))...)
}

// decodeAny decodes the response to Do as encoding/json does.
func decodeAny(body []byte, out any) error {
	switch out := out.(type) {
	case nil:
		return nil
	case *[]byte:
		*out = bytes.Clone(body)
		return nil
	}
	decoded := reflect.New(reflect.TypeOf(out).Elem()) // it replaces what out held
	if err := json.Unmarshal(body, decoded.Interface()); err != nil {
		return err
	}
	reflect.ValueOf(out).Elem().Set(decoded.Elem())
	return nil
}

// decodeChange decodes the response to a change, which can succeed without a body, as when a variable is deleted.
func decodeChange(body []byte, out any) error {
	if _, isRaw := out.(*[]byte); !isRaw && len(body) == 0 {
		body = []byte("null")
	}
	return decodeAny(body, out)
}

// decodeEmpty accepts an empty body. Anything else is not from the agent.
func decodeEmpty(body []byte, _ any) error {
	switch string(bytes.TrimSpace(body)) {
	case "", "null", "{}":
		return nil
	}
	return errors.New("want an empty response")
}
