package nomadtest

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	endpointPrefix = "/v1/agent/"
	keyringPrefix  = "keyring/"
	profilePrefix  = "pprof/"
)

// A query holds the query parameters that many endpoints have in common.
type query struct {
	region, prefix, filter, nextToken string
	stale, reverse                    bool
	perPage                           int
	index                             uint64
	wait                              time.Duration
}

// parse parses the common query parameters in the same order as real agents do, and stops at the
// first invalid value.
func (a *machine) parse(r *http.Request) (query, error) {
	values := r.URL.Query()
	q := query{region: values.Get("region"), prefix: values.Get("prefix"), filter: values.Get("filter"),
		nextToken: values.Get("next_token"), reverse: values.Get("reverse") == "true"}
	if q.region == "" {
		q.region = a.region
	}
	if stale, ok := values["stale"]; ok {
		q.stale = stale[0] == ""
		if !q.stale {
			var err error
			if q.stale, err = strconv.ParseBool(stale[0]); err != nil {
				return q, errorf(400, "Expect `true` or `false` for `stale` query string parameter")
			}
		}
	}
	if text := values.Get("per_page"); text != "" {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil && a.atLeast(1, 8) {
			return q, errorf(400, "Expect a number for `per_page` query string parameter")
		}
		q.perPage = int(n)
	}
	if text := values.Get("wait"); text != "" {
		wait, err := time.ParseDuration(text)
		if err != nil {
			return q, errorf(400, "Invalid wait time")
		}
		q.wait = wait
	}
	if text := values.Get("index"); text != "" {
		index, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			return q, errorf(400, "Invalid index")
		}
		q.index = index
	}
	return q, nil
}

func isWrite(r *http.Request) bool {
	return r.Method == http.MethodPut || r.Method == http.MethodPost
}

// writeResponseError writes err to w if it is a *responseError, and otherwise does nothing. Some
// callers keep handling the request afterward, because real agents do so after rejecting a query
// parameter.
//
// The caller must not hold mu, because writing can block.
func writeResponseError(w http.ResponseWriter, err error) {
	if f, ok := err.(*responseError); ok {
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		w.WriteHeader(f.status)
		w.Write([]byte(f.text))
	}
}

// decodeBody decodes the JSON body of a request. Its errors call the target type typeName, so that
// they match the errors of real agents.
func decodeBody(r *http.Request, into any, typeName string) error {
	if r.Body == http.NoBody {
		return errors.New("Request body is empty")
	}
	err := json.NewDecoder(r.Body).Decode(into)
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if mismatch.Field == "" {
			return fmt.Errorf("json: cannot unmarshal %s into Go value of type %s", mismatch.Value, typeName)
		}
		_, mismatch.Struct, _ = strings.Cut(typeName, ".")
	}
	return err
}

// uuidKey parses an ID as Nomad's state store does, ignoring hyphens and case. If whole is false,
// id may be a prefix of a UUID.
func uuidKey(id string, whole bool) (string, error) {
	if whole && len(id) != 36 {
		return "", errorf(500, "UUID must be 36 characters")
	}
	if n := strings.Count(id, "-"); n > 4 {
		return "", errorf(500, `UUID should have maximum of 4 "-"; got %d`, n)
	}
	digits := strings.ReplaceAll(id, "-", "")
	if len(digits)%2 != 0 {
		return "", errorf(500, "Input (without hyphens) must be even length")
	}
	key, err := hex.DecodeString(digits)
	if err != nil {
		return "", errorf(500, "Invalid UUID: %v", err)
	}
	return string(key), nil
}

func boolOf(text, message string) (bool, error) {
	if text == "" {
		return false, nil
	}
	value, err := strconv.ParseBool(text)
	if err != nil {
		return false, errorf(400, "%s: %v", message, err)
	}
	return value, nil
}

func boolFrom(query url.Values, name, message string) (bool, error) {
	text := query.Get(name)
	return boolOf(text, fmt.Sprintf("%s: Failed to parse value of %q (%s) as a bool", message, name, text))
}

// tokenOf returns the token in the request's X-Nomad-Token or Authorization header.
func tokenOf(r *http.Request) string {
	if token := r.Header.Get("X-Nomad-Token"); token != "" {
		return strings.TrimSpace(token)
	}
	scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if strings.EqualFold(scheme, "bearer") {
		token, _, _ = strings.Cut(strings.TrimSpace(token), " ")
		return token
	}
	return ""
}
