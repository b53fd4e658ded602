package agentconfig

import (
	"bytes"
	"encoding"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"io"
	"reflect"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/show"
)

// All blocks are marshalled and printed by the functions at the end of this file. Otherwise package fmt would print pointers and
// control characters, json/v2 would refuse durations, and the two JSON packages would encode a nil slice differently.
//
// MarshalJSON returns a block with the names and shapes of Nomad, secrets as "<redacted>". Format prints the same, whatever the verb.

func (b ACL) MarshalJSON() ([]byte, error)         { return marshal(reflect.ValueOf(b)) }
func (b ACL) Format(f fmt.State, _ rune)           { format(f, b) }
func (b Addresses) MarshalJSON() ([]byte, error)   { return marshal(reflect.ValueOf(b)) }
func (b Addresses) Format(f fmt.State, _ rune)     { format(f, b) }
func (b Artifact) MarshalJSON() ([]byte, error)    { return marshal(reflect.ValueOf(b)) }
func (b Artifact) Format(f fmt.State, _ rune)      { format(f, b) }
func (b Audit) MarshalJSON() ([]byte, error)       { return marshal(reflect.ValueOf(b)) }
func (b Audit) Format(f fmt.State, _ rune)         { format(f, b) }
func (b AuditFilter) MarshalJSON() ([]byte, error) { return marshal(reflect.ValueOf(b)) }
func (b AuditFilter) Format(f fmt.State, _ rune)   { format(f, b) }

// MarshalJSON encodes the block with Nomad's field names and structure, and with secrets as "<redacted>".
func (b AuditSink) MarshalJSON() ([]byte, error) { return marshal(reflect.ValueOf(b)) }

// String returns the same JSON as MarshalJSON. AuditSink has no Format method, because it has a field of that name.
func (b AuditSink) String() string {
	text, _ := b.MarshalJSON()
	return show.Text(text)
}
func (b Autopilot) MarshalJSON() ([]byte, error)               { return marshal(reflect.ValueOf(b)) }
func (b Autopilot) Format(f fmt.State, _ rune)                 { format(f, b) }
func (b Client) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Client) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b ClientIntroduction) MarshalJSON() ([]byte, error)      { return marshal(reflect.ValueOf(b)) }
func (b ClientIntroduction) Format(f fmt.State, _ rune)        { format(f, b) }
func (b Consul) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Consul) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b Drain) MarshalJSON() ([]byte, error)                   { return marshal(reflect.ValueOf(b)) }
func (b Drain) Format(f fmt.State, _ rune)                     { format(f, b) }
func (b Eventlog) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b Eventlog) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b Fingerprint) MarshalJSON() ([]byte, error)             { return marshal(reflect.ValueOf(b)) }
func (b Fingerprint) Format(f fmt.State, _ rune)               { format(f, b) }
func (b HostNetwork) MarshalJSON() ([]byte, error)             { return marshal(reflect.ValueOf(b)) }
func (b HostNetwork) Format(f fmt.State, _ rune)               { format(f, b) }
func (b HostVolume) MarshalJSON() ([]byte, error)              { return marshal(reflect.ValueOf(b)) }
func (b HostVolume) Format(f fmt.State, _ rune)                { format(f, b) }
func (b Identity) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b Identity) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b KEKProvider) MarshalJSON() ([]byte, error)             { return marshal(reflect.ValueOf(b)) }
func (b KEKProvider) Format(f fmt.State, _ rune)               { format(f, b) }
func (b Limits) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Limits) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b PlanRejectionTracker) MarshalJSON() ([]byte, error)    { return marshal(reflect.ValueOf(b)) }
func (b PlanRejectionTracker) Format(f fmt.State, _ rune)      { format(f, b) }
func (b Plugin) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Plugin) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b Ports) MarshalJSON() ([]byte, error)                   { return marshal(reflect.ValueOf(b)) }
func (b Ports) Format(f fmt.State, _ rune)                     { format(f, b) }
func (b Preemption) MarshalJSON() ([]byte, error)              { return marshal(reflect.ValueOf(b)) }
func (b Preemption) Format(f fmt.State, _ rune)                { format(f, b) }
func (b RPC) MarshalJSON() ([]byte, error)                     { return marshal(reflect.ValueOf(b)) }
func (b RPC) Format(f fmt.State, _ rune)                       { format(f, b) }
func (b RaftBolt) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b RaftBolt) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b RaftLogStore) MarshalJSON() ([]byte, error)            { return marshal(reflect.ValueOf(b)) }
func (b RaftLogStore) Format(f fmt.State, _ rune)              { format(f, b) }
func (b RaftVerification) MarshalJSON() ([]byte, error)        { return marshal(reflect.ValueOf(b)) }
func (b RaftVerification) Format(f fmt.State, _ rune)          { format(f, b) }
func (b RaftWAL) MarshalJSON() ([]byte, error)                 { return marshal(reflect.ValueOf(b)) }
func (b RaftWAL) Format(f fmt.State, _ rune)                   { format(f, b) }
func (b Reporting) MarshalJSON() ([]byte, error)               { return marshal(reflect.ValueOf(b)) }
func (b Reporting) Format(f fmt.State, _ rune)                 { format(f, b) }
func (b ReportingLicense) MarshalJSON() ([]byte, error)        { return marshal(reflect.ValueOf(b)) }
func (b ReportingLicense) Format(f fmt.State, _ rune)          { format(f, b) }
func (b Reserved) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b Reserved) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b Retry) MarshalJSON() ([]byte, error)                   { return marshal(reflect.ValueOf(b)) }
func (b Retry) Format(f fmt.State, _ rune)                     { format(f, b) }
func (b SchedulerConfig) MarshalJSON() ([]byte, error)         { return marshal(reflect.ValueOf(b)) }
func (b SchedulerConfig) Format(f fmt.State, _ rune)           { format(f, b) }
func (b Search) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Search) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b Sentinel) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b Sentinel) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b SentinelImport) MarshalJSON() ([]byte, error)          { return marshal(reflect.ValueOf(b)) }
func (b SentinelImport) Format(f fmt.State, _ rune)            { format(f, b) }
func (b Server) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b Server) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b ServerJoin) MarshalJSON() ([]byte, error)              { return marshal(reflect.ValueOf(b)) }
func (b ServerJoin) Format(f fmt.State, _ rune)                { format(f, b) }
func (b TLS) MarshalJSON() ([]byte, error)                     { return marshal(reflect.ValueOf(b)) }
func (b TLS) Format(f fmt.State, _ rune)                       { format(f, b) }
func (b Telemetry) MarshalJSON() ([]byte, error)               { return marshal(reflect.ValueOf(b)) }
func (b Telemetry) Format(f fmt.State, _ rune)                 { format(f, b) }
func (b Template) MarshalJSON() ([]byte, error)                { return marshal(reflect.ValueOf(b)) }
func (b Template) Format(f fmt.State, _ rune)                  { format(f, b) }
func (b UI) MarshalJSON() ([]byte, error)                      { return marshal(reflect.ValueOf(b)) }
func (b UI) Format(f fmt.State, _ rune)                        { format(f, b) }
func (b UIContentSecurityPolicy) MarshalJSON() ([]byte, error) { return marshal(reflect.ValueOf(b)) }
func (b UIContentSecurityPolicy) Format(f fmt.State, _ rune)   { format(f, b) }
func (b UILabel) MarshalJSON() ([]byte, error)                 { return marshal(reflect.ValueOf(b)) }
func (b UILabel) Format(f fmt.State, _ rune)                   { format(f, b) }
func (b UILink) MarshalJSON() ([]byte, error)                  { return marshal(reflect.ValueOf(b)) }
func (b UILink) Format(f fmt.State, _ rune)                    { format(f, b) }
func (b Users) MarshalJSON() ([]byte, error)                   { return marshal(reflect.ValueOf(b)) }
func (b Users) Format(f fmt.State, _ rune)                     { format(f, b) }
func (b Vault) MarshalJSON() ([]byte, error)                   { return marshal(reflect.ValueOf(b)) }
func (b Vault) Format(f fmt.State, _ rune)                     { format(f, b) }
func (b Wait) MarshalJSON() ([]byte, error)                    { return marshal(reflect.ValueOf(b)) }
func (b Wait) Format(f fmt.State, _ rune)                      { format(f, b) }

func format(f fmt.State, block json.Marshaler) {
	text, _ := block.MarshalJSON()
	io.WriteString(f, show.Text(text))
}

// marshal encodes a value as Nomad does, a block with all its fields.
func marshal(v reflect.Value) ([]byte, error) { return marshalAsSent(v, nil) }

// marshalAsSent is like marshal, but keeps a duration of zero apart from an unset one. sent is the JSON
// from which the value was decoded, or nil.
func marshalAsSent(v reflect.Value, sent any) ([]byte, error) {
	var b bytes.Buffer
	err := encode(jsontext.NewEncoder(&b, jsontext.AllowInvalidUTF8(true)), v, "", sent)
	return bytes.TrimSpace(b.Bytes()), err
}

// encode writes the value of a field that has a tag. A duration is a number of nanoseconds, with wire:"text" a string.
func encode(enc *jsontext.Encoder, v reflect.Value, tag reflect.StructTag, sent any) error {
	if tag.Get("wire") == "free" {
		v = asFreeText(v)
	}
	if d, ok := v.Interface().(time.Duration); ok {
		if tag.Get("wire") == "text" && d == 0 && isZeroDuration(sent) {
			return enc.WriteToken(jsontext.String("0s"))
		}
		if tag.Get("wire") == "text" {
			return enc.WriteToken(jsontext.String(durationText(d)))
		}
		return enc.WriteToken(jsontext.Int(int64(d)))
	}
	switch v.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Map:
		if v.IsNil() {
			return enc.WriteToken(jsontext.Null)
		}
	}
	switch {
	case v.Kind() == reflect.Pointer:
		return encode(enc, v.Elem(), tag, sent)
	case v.Kind() == reflect.Slice:
		return encodeList(enc, v, sent)
	case isBlock(v.Type()):
		return encodeBlock(enc, v, sent)
	}
	return json.MarshalEncode(enc, v.Interface(), json.Deterministic(true), withSwitches)
}

// withSwitches encodes the setting of a plugin with its booleans.
var withSwitches = json.WithMarshalers(json.MarshalToFunc(func(enc *jsontext.Encoder, s Setting) error {
	switches, _ := s.switches()
	return json.MarshalEncode(enc, switches, json.Deterministic(true))
}))

// isZeroDuration reports whether an agent has sent a text such as "0s".
func isZeroDuration(sent any) bool {
	text, _ := sent.(string)
	d, err := time.ParseDuration(text)
	return err == nil && d == 0
}

func encodeList(enc *jsontext.Encoder, list reflect.Value, sent any) error {
	if err := enc.WriteToken(jsontext.BeginArray); err != nil {
		return err
	}
	elements, _ := sent.([]any)
	for i := range list.Len() {
		var element any
		if i < len(elements) {
			element = elements[i]
		}
		if err := encode(enc, list.Index(i), "", element); err != nil {
			return err
		}
	}
	return enc.WriteToken(jsontext.EndArray)
}

func encodeBlock(enc *jsontext.Encoder, block reflect.Value, sent any) error {
	if err := enc.WriteToken(jsontext.BeginObject); err != nil {
		return err
	}
	fields, _ := sent.(map[string]any)
	for field, value := range block.Fields() {
		if !field.IsExported() {
			continue
		}
		if err := enc.WriteToken(jsontext.String(field.Name)); err != nil {
			return err
		}
		if err := encode(enc, value, field.Tag, fields[field.Name]); err != nil {
			return err
		}
	}
	return enc.WriteToken(jsontext.EndObject)
}

// isBlock reports whether a type is a struct with fields, and not a value such as a secret.
func isBlock(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && !t.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

// durationText returns a duration as operators write it, such as 30m instead of 30m0s, and nothing for 0.
func durationText(d time.Duration) string {
	if d == 0 {
		return ""
	}
	text := d.String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}
