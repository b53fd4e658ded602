package watch

import (
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// StreamEvent is a Change in the cluster, a Gap, an Outage or an OutageOver.
//
// The object of a Change can hold passwords, as in the environment of a job. Only Decode returns it. It is never printed or logged.
type StreamEvent struct {
	Kind Kind

	// Topic is the type of the object, such as "Job". Type is the write that has changed it, such as "JobRegistered". A write can change
	// objects of several topics, so a job can also come with the Type "EvaluationUpdated".
	Topic, Type string

	// Key is the ID or name of the object. Namespace is empty for objects that have none, such as nodes.
	Key, Namespace string

	// Index is the Raft index of the write. Several changes can have the same index, even of the same object.
	Index uint64

	// Deleted reports that a job or a variable no longer exists. Nomad sets it since version 1.11.3. For other objects only the Type
	// tells, such as "ACLTokenDeleted".
	Deleted bool

	// Err is the reason of a Gap or an Outage, and nil for the other kinds.
	Err error

	// Since is when something last arrived before an outage, or the start of the watch if nothing did. It is zero for Change and Gap.
	Since time.Time

	// Time is when the change was received, or when the gap, the outage or its end was noticed.
	Time time.Time

	payload *string // package fmt never prints what a pointer to a string points to
}

func (e StreamEvent) period() period { return period{e.Kind, e.Since, e.Time, e.Err} }

// String returns what happened, without the object, such as "Job default/web: JobRegistered at index 42".
func (e StreamEvent) String() string {
	switch e.Kind {
	case Outage, OutageOver:
		return e.period().describe()
	case Gap:
		return "gap: " + show.Error(e.Err)
	}
	name := e.Key
	if e.Namespace != "" {
		name = e.Namespace + "/" + e.Key
	}
	text := fmt.Sprintf("%s %s: %s at index %d", e.Topic, name, e.Type, e.Index)
	if e.Deleted {
		text += ", deleted"
	}
	return show.Line(text)
}

// MarshalJSON encodes the event as an object with kind, time, topic, type, key, namespace, index, deleted, since, duration (of an outage
// that is over, such as "1m30s") and error. What the kind does not have is absent, and so is the object.
func (e StreamEvent) MarshalJSON() ([]byte, error) {
	return show.JSON(struct {
		header
		Topic     string `json:"topic,omitempty"`
		Type      string `json:"type,omitempty"`
		Key       string `json:"key,omitempty"`
		Namespace string `json:"namespace,omitempty"`
		Index     uint64 `json:"index,omitzero"`
		Deleted   bool   `json:"deleted,omitzero"`
	}{e.period().header(), e.Topic, e.Type, e.Key, e.Namespace, e.Index, e.Deleted})
}

// Decode decodes the object of a Change with encoding/json. into is a pointer to a type of your own or of Nomad's official client, such
// as an *api.Job for the topic Job. For the topic Variable the object is the metadata of the variable.
//
// The error is an ErrInvalidArgument if the event is no Change or into is no pointer, and an ErrInvalidResponse if the event has no object
// or the object does not fit. It contains no values of the object.
func (e StreamEvent) Decode(into any) error {
	if e.payload == nil {
		return fmt.Errorf("%w: Decode: the event has the kind %q: want a Change that watch.Events has reported", nomad.ErrInvalidArgument, e.Kind)
	}
	object := objectOf(e.Topic, *e.payload)
	if object == nil {
		return fmt.Errorf("%w: %v: the event has no object", nomad.ErrInvalidResponse, e)
	}
	err := json.Unmarshal(object, into)
	if err == nil {
		return nil
	}
	if errors.As(err, new(*json.InvalidUnmarshalError)) {
		return fmt.Errorf("%w: Decode(%T): want a pointer that is not nil", nomad.ErrInvalidArgument, into)
	}
	// The errors of package json and of UnmarshalJSON methods repeat the value, so they are not passed on.
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && mismatch.Field != "" {
		return fmt.Errorf("%w: %v: the field %s does not fit into %v", nomad.ErrInvalidResponse, e, show.Line(mismatch.Field), mismatch.Type)
	}
	return fmt.Errorf("%w: %v: the object does not fit into %T", nomad.ErrInvalidResponse, e, into)
}

// objectOf returns the object in a payload, or nil. It usually has the name of the topic. Volumes, plugins, auth methods and variables have
// other names, and are the only object in their payload.
func objectOf(topic, payload string) json.RawMessage {
	var members map[string]json.RawMessage
	if err := json.Unmarshal([]byte(payload), &members); err != nil {
		return nil
	}
	var objects []json.RawMessage
	for name, value := range members {
		if value[0] != '{' {
			continue
		}
		if name == topic {
			return value
		}
		objects = append(objects, value)
	}
	if len(objects) != 1 {
		return nil
	}
	return objects[0]
}
