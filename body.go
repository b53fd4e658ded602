package nomad

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
)

// encodeBody encodes the Body of a Request as JSON. It refuses a body with a Secret, because Nomad
// would store "<redacted>" in place of the value.
func encodeBody(body any) ([]byte, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, fmt.Errorf("it cannot be encoded as JSON: %w", err)
	}
	// The text alone proves nothing, because an ordinary string can have the same content.
	if bytes.Contains(text, []byte(`\u003credacted\u003e`)) && holdsSecret(reflect.ValueOf(body), map[reference]bool{}) {
		return nil, errors.New(`it holds a Secret, which would be sent as "<redacted>": use Secret.Reveal to send its value`)
	}
	return text, nil
}

// A reference identifies what a pointer, a map or a slice refers to.
type reference struct {
	typ     reflect.Type
	address uintptr
	length  int
}

// holdsSecret reports whether a Secret that is not empty can be reached from v. seen holds the
// references that have been followed, because fields that JSON leaves out can form a cycle.
func holdsSecret(v reflect.Value, seen map[reference]bool) bool {
	if kind := v.Kind(); kind == reflect.Pointer || kind == reflect.Map || kind == reflect.Slice {
		ref := reference{typ: v.Type(), address: v.Pointer()}
		if kind == reflect.Slice {
			ref.length = v.Len()
		}
		if seen[ref] {
			return false
		}
		seen[ref] = true
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return holdsSecret(v.Elem(), seen)
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[Secret]() {
			return !v.IsZero()
		}
		for field, value := range v.Fields() {
			if field.Tag.Get("json") != "-" && holdsSecret(value, seen) {
				return true
			}
		}
	case reflect.Map, reflect.Slice, reflect.Array:
		for key, element := range v.Seq2() {
			if holdsSecret(key, seen) || holdsSecret(element, seen) {
				return true
			}
		}
	}
	return false
}
