// Package lenient decodes JSON in which single values may have changed their type, as the configurations of Nomad's
// agents do from one version to the next. A value that does not fit its Go field is skipped. Unknown lists such values,
// and those that have no field.
package lenient

import (
	"encoding"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"reflect"
	"strconv"
	"strings"
	"time"
)

var (
	options = jsonv2.JoinOptions(
		jsontext.AllowInvalidUTF8(true),
		jsontext.AllowDuplicateNames(true), // looking for them would take a third of the time
		jsonv2.WithUnmarshalers(jsonv2.JoinUnmarshalers(jsonv2.UnmarshalFromFunc(decodeDuration), jsonv2.UnmarshalFromFunc(DecodeTexts))),
	)
	tolerant = jsonv2.JoinOptions(options, json.ReportErrorsWithLegacySemantics(true)) // decoding continues after a value that does not fit
)

// Unmarshal decodes a JSON object into the struct that out points to. A time.Duration may be a number of nanoseconds, or
// a string such as "10s".
func Unmarshal(data []byte, out any) error {
	value := jsontext.Value(data)
	if value.Kind() != '{' {
		return errors.New("it is not an object")
	}
	if jsonv2.Unmarshal(data, out, options) == nil {
		return nil
	}
	reflect.ValueOf(out).Elem().SetZero()
	if err := jsonv2.Unmarshal(data, out, tolerant); err != nil && !value.IsValid(jsontext.AllowInvalidUTF8(true)) {
		return err
	}
	return nil // at most, a value does not fit
}

func decodeDuration(dec *jsontext.Decoder, out *time.Duration) error {
	value, err := dec.ReadValue()
	text := strings.Trim(string(value), `"`)
	if err != nil || text == "" || text == "null" {
		return err
	}
	if value.Kind() == '0' {
		text += "ns"
	}
	d, err := time.ParseDuration(text)
	if err == nil {
		*out = d
	}
	return err
}

// Unknown returns the values of data that Unmarshal skips for a type. The keys are JSON Pointers.
func Unknown(data []byte, t reflect.Type) map[string]json.RawMessage {
	found := map[string]json.RawMessage{}
	addUnknown(found, "", data, t)
	return found
}

func addUnknown(found map[string]json.RawMessage, at jsontext.Pointer, value jsontext.Value, t reflect.Type) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	pointer := reflect.PointerTo(t)
	isStruct := t.Kind() == reflect.Struct && !pointer.Implements(reflect.TypeFor[json.Unmarshaler]()) &&
		!pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]())
	var members map[string]jsontext.Value
	var elements []jsontext.Value
	switch {
	case value.Kind() == '{' && (isStruct || t.Kind() == reflect.Map):
		_ = jsonv2.Unmarshal(value, &members, options)
	case value.Kind() == '[' && t.Kind() == reflect.Slice:
		_ = jsonv2.Unmarshal(value, &elements, options)
	case value.Kind() != 'n' && jsonv2.Unmarshal(value, reflect.New(t).Interface(), options) != nil:
		found[string(at)] = value
	}
	for name, member := range members {
		if !isStruct {
			addUnknown(found, at.AppendToken(name), member, t.Elem())
		} else if field, ok := fieldOf(t, name); ok {
			addUnknown(found, at.AppendToken(name), member, field.Type)
		} else {
			found[string(at.AppendToken(name))] = member
		}
	}
	for i, element := range elements {
		addUnknown(found, at.AppendToken(strconv.Itoa(i)), element, t.Elem())
	}
}

// fieldOf returns the field of a struct that has a name in JSON.
func fieldOf(t reflect.Type, name string) (reflect.StructField, bool) {
	for _, field := range reflect.VisibleFields(t) {
		tag, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if field.IsExported() && !field.Anonymous && (tag == name || tag == "" && field.Name == name) {
			return field, true
		}
	}
	return reflect.StructField{}, false
}
