package ops

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/internal/show"
)

// load returns the configurations of the region at -region, or of all; none without a path.
func (c *call) load(path string) (baseline, error) {
	if path == "" {
		return nil, nil
	}
	text, err := readFile(path)
	if err != nil {
		return nil, err
	}
	file := baselineFile{path: path, text: text}
	kept, err := file.read()
	if err != nil {
		return nil, err
	}
	for _, note := range file.notes[:min(len(file.notes), 5)] {
		c.note("%s", note)
	}
	if more := len(file.notes) - 5; more > 0 {
		c.note("%s: %s more not compared", path, plural(more, "name"))
	}
	for _, region := range c.regions {
		maps.DeleteFunc(kept, func(name string, _ keptConfig) bool { return !strings.HasSuffix(name, "."+region) })
	}
	return kept, nil
}

// baselineFile is a file of -write, which people and other tools may have changed.
type baselineFile struct {
	path  string
	text  []byte
	notes []string // about names that are no settings
}

// exactIntegers decodes an integer as an int64, because a float64 would round a large one.
var exactIntegers = jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(func(decoder *jsontext.Decoder, value *any) error {
	if decoder.PeekKind() != '0' {
		return errors.ErrUnsupported // which has it decoded as usual
	}
	token, err := decoder.ReadToken()
	if err != nil {
		return err
	}
	*value, err = strconv.ParseInt(token.String(), 10, 64)
	if err != nil {
		*value, err = strconv.ParseFloat(token.String(), 64)
	}
	return err
}))

func (f *baselineFile) read() (baseline, error) {
	var root any
	err := jsonv2.Unmarshal(f.text, &root, jsontext.AllowInvalidUTF8(true), exactIntegers)
	if mistake, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return nil, fmt.Errorf("%s is not a file of -write: line %d: %w", f.path, f.lineAt(mistake.ByteOffset), mistake.Err)
	} else if err != nil {
		return nil, fmt.Errorf("%s is not a file of -write: %w", f.path, err)
	}
	top, _ := root.(map[string]any)
	var at jsontext.Pointer
	var servers map[string]any
	for name, value := range top {
		if strings.EqualFold(name, "servers") {
			at = at.AppendToken(name)
			servers, _ = value.(map[string]any)
			break
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf(`%s is not a file of -write: it has no object "servers" with their configurations`, f.path)
	}
	kept := baseline{}
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		tree, isObject := servers[name].(map[string]any)
		if !isObject {
			return nil, fmt.Errorf("%s: want the configuration of %s, as an object", f.place(at.AppendToken(name)), name)
		}
		config, err := f.restore(tree, at.AppendToken(name))
		if err != nil {
			return nil, err
		}
		kept[name] = keptConfig{config, tree}
	}
	return kept, nil
}

// restore decodes a kept configuration. Other tools make numbers and flags into text, and text into numbers: a value that does not fit its
// setting is tried in the other form.
func (f *baselineFile) restore(tree map[string]any, at jsontext.Pointer) (*agentconfig.Config, error) {
	config := decodeConfig(tree)
	original := config.Unknown()
	if len(original) == 0 {
		return config, nil
	}
	for pointer := range original {
		change(tree, jsontext.Pointer(pointer), otherForm)
	}
	config = decodeConfig(tree)
	unfit := config.Unknown()
	for pointer := range unfit {
		change(tree, jsontext.Pointer(pointer), func(any) any { return nil }) // This fits every setting, so what stays unknown is none.
	}
	noSettings := decodeConfig(tree).Unknown()
	for _, pointer := range slices.Sorted(maps.Keys(unfit)) {
		name := strings.ReplaceAll(strings.TrimPrefix(pointer, "/"), "/", ".")
		if _, isNone := noSettings[pointer]; !isNone {
			return nil, fmt.Errorf("%s: %s cannot be %s: want a value of the kind that -write gives it", f.place(at+jsontext.Pointer(pointer)), name,
				show.Message(string(original[pointer]), 60))
		}
		f.notes = append(f.notes, fmt.Sprintf("%s: %s is not a setting, and is not compared", f.place(at+jsontext.Pointer(pointer)), name))
	}
	return config, nil
}

// decodeConfig decodes a configuration. What does not fit is in its Unknown.
func decodeConfig(tree map[string]any) *agentconfig.Config {
	config := new(agentconfig.Config)
	text, _ := json.Marshal(tree)  // It was JSON before. A number such as 4646.0 becomes 4646.
	_ = config.UnmarshalJSON(text) // It fails only for what is no object.
	return config
}

// otherForm returns a number or a flag as text, and the other way round. It also mends a time with a space, or a zone without a colon.
func otherForm(value any) any {
	switch value := value.(type) {
	case string:
		var other any
		if json.Unmarshal([]byte(strings.ToLower(value)), &other) == nil {
			return other
		}
		for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05Z0700"} {
			if at, err := time.Parse(layout, strings.Replace(value, " ", "T", 1)); err == nil {
				return at
			}
		}
	case int64, float64, bool:
		text, _ := json.Marshal(value)
		return string(text)
	}
	return value
}

// change replaces the value that a pointer selects in a tree of JSON.
func change(tree any, pointer jsontext.Pointer, to func(any) any) {
	steps := slices.Collect(pointer.Tokens())
	for i, step := range steps {
		isLast := i == len(steps)-1
		switch parent := tree.(type) {
		case map[string]any:
			if isLast {
				parent[step] = to(parent[step])
			}
			tree = parent[step]
		case []any:
			index, _ := strconv.Atoi(step)
			if isLast {
				parent[index] = to(parent[index])
			}
			tree = parent[index]
		}
	}
}

// place returns the file and the line of a value, such as state.json:12.
func (f *baselineFile) place(pointer jsontext.Pointer) string {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(f.text), jsontext.AllowInvalidUTF8(true))
	for decoder.StackPointer() != pointer {
		if _, err := decoder.ReadToken(); err != nil {
			return f.path
		}
	}
	return fmt.Sprintf("%s:%d", f.path, f.lineAt(decoder.InputOffset()))
}

func (f *baselineFile) lineAt(offset int64) int {
	return 1 + bytes.Count(f.text[:min(offset, int64(len(f.text)))], []byte("\n"))
}
