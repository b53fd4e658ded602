package lenient

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"hash/maphash"
	"sync"
	"unicode/utf8"
)

// DecodeTexts decodes a map of texts, such as the tags of a member, in half of the time and memory that package json takes.
func DecodeTexts(dec *jsontext.Decoder, out *map[string]string) error {
	value, err := dec.ReadValue()
	if err != nil {
		return err
	}
	shared := pool.Get().(*sharedTexts)
	defer pool.Put(shared)
	texts := make(map[string]string, bytes.Count(value, []byte(`"`))/4)
	if shared.split(value, texts) {
		*out = texts
		return nil
	}
	return json.Unmarshal(value, out, dec.Options(), json.WithUnmarshalers(nil))
}

// sharedTexts are names and values that were decoded before, by their hash. Members have most of them in common.
type sharedTexts [512]string

var (
	pool = sync.Pool{New: func() any { return new(sharedTexts) }}
	seed = maphash.MakeSeed()
)

func (t *sharedTexts) get(text []byte) string {
	shared := &t[maphash.Bytes(seed, text)%uint64(len(t))]
	if *shared != string(text) {
		*shared = string(text)
	}
	return *shared
}

// split decodes an object as agents write it, and reports whether it is one: only texts, without escapes and spaces between
// them.
func (t *sharedTexts) split(value []byte, texts map[string]string) bool {
	if bytes.IndexByte(value, '\\') >= 0 || !utf8.Valid(value) {
		return false
	}
	next := func() []byte { // returns the text up to the next quote, and removes both
		part := value[:bytes.IndexByte(value, '"')]
		value = value[len(part)+1:]
		return part
	}
	for range bytes.Count(value, []byte(`"`)) / 4 {
		before, name, colon, text := next(), next(), next(), next()
		if string(before) != "{" && string(before) != "," || string(colon) != ":" {
			return false
		}
		texts[t.get(name)] = t.get(text)
	}
	return string(value) == "}"
}
