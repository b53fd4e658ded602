package lenient

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
)

// Decode decodes a JSON value that is not null. Logs and host data hold whatever bytes a machine has, so invalid UTF-8 is replaced.
func Decode(document []byte, out any, opts ...json.Options) error {
	if string(bytes.TrimSpace(document)) == "null" {
		return errors.New("it is null")
	}
	return json.Unmarshal(document, out, append(opts, jsontext.AllowInvalidUTF8(true))...)
}

// minLimit is the lowest limit in bytes by which values are counted.
const minLimit = 1 << 20

// A decoded value can take a hundred times the memory of its JSON, such as {} in a list of members. So the limit of a response also limits its values, to one
// for each of these numbers of bytes.
const (
	bytesPerEntry = 256 // an object, a list, or an element of a list
	bytesPerField = 26  // a field of an object
)

// CheckValues returns an error if a document has so many values that decoding it could take more than ten times limit in memory. It leaves all other faults of
// the document to the decoder.
func CheckValues(document []byte, limit int64) error {
	limit = max(limit, minLimit)
	maxEntries, maxFields := limit/bytesPerEntry, limit/bytesPerField
	count := func(char string) int64 { return int64(bytes.Count(document, []byte(char))) }
	if count(",")+count("{")+2*count("[") < maxEntries { // which is quick, and decides for nearly all documents
		return nil
	}
	decoder := jsontext.NewDecoder(bytes.NewBuffer(document), jsontext.AllowInvalidUTF8(true), jsontext.AllowDuplicateNames(true))
	var entries, fields int64
	for {
		inside, length := decoder.StackIndex(decoder.StackDepth())
		token, err := decoder.ReadToken()
		if err != nil {
			return nil
		}
		switch kind := token.Kind(); {
		case kind == '}', kind == ']':
		case kind == '{', kind == '[', inside == '[':
			entries++
		case inside == '{' && length%2 == 0:
			fields++
		}
		switch {
		case entries > maxEntries:
			return tooManyValues(maxEntries, "entries")
		case fields > maxFields:
			return tooManyValues(maxFields, "fields")
		}
	}
}

func tooManyValues(limit int64, what string) error {
	return fmt.Errorf("it has more than %d %s: WithMaxResponseSize raises that limit", limit, what)
}
