package ops

import (
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nomad-go/nomad/agentconfig"
	"github.com/nomad-go/nomad/internal/bom"
	"github.com/nomad-go/nomad/internal/show"
)

// maxBaselineSize is the size in bytes of the largest baseline. It also applies to -write, so that
// every file that is written can be read again.
const maxBaselineSize = 64 << 20

// loadBaseline reads a file that diff -write has created, and returns nil if the path is empty. If
// region is not empty, the servers of other regions are left out.
func loadBaseline(path string, region string, out *printer) (baseline, error) {
	if path == "" {
		return nil, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	text, err := bom.ReadAll(file, maxBaselineSize)
	if err != nil {
		return nil, err
	}
	parser := baselineParser{path: path, text: text}
	base, err := parser.parse()
	if err != nil {
		return nil, err
	}
	const maxWarnings = 5
	for _, setting := range parser.unknown[:min(len(parser.unknown), maxWarnings)] {
		out.note("%s: %s is not a setting, and is not compared", parser.position(setting.at), setting.name)
	}
	if more := len(parser.unknown) - maxWarnings; more > 0 {
		out.note("%s: also ignored %s", path, plural(more, "other unknown setting"))
	}
	if region != "" {
		maps.DeleteFunc(base, func(name string, _ savedConfig) bool { return !strings.HasSuffix(name, "."+region) })
	}
	return base, nil
}

// A baselineParser parses a baseline file. It is lenient, because people edit these files and other
// tools reformat them, and it reports mistakes with their line numbers.
type baselineParser struct {
	path string
	text []byte

	unknown []unknownSetting
}

// An unknownSetting is a name in a baseline that is not a setting of Nomad.
type unknownSetting struct {
	name string
	at   jsontext.Pointer
}

// exactIntegers makes the decoder store an integer as an int64, because the default of float64 would
// round large values.
var exactIntegers = jsonv2.WithUnmarshalers(jsonv2.UnmarshalFromFunc(func(decoder *jsontext.Decoder, value *any) error {
	if decoder.PeekKind() != '0' {
		// ErrUnsupported tells the decoder to handle the value in the usual way.
		return errors.ErrUnsupported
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

func (p *baselineParser) parse() (baseline, error) {
	var root any
	err := jsonv2.Unmarshal(p.text, &root, jsontext.AllowInvalidUTF8(true), exactIntegers)
	if syntaxErr, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return nil, fmt.Errorf("%s is not a baseline from diff -write: line %d: %w", p.path, p.lineAt(syntaxErr.ByteOffset), syntaxErr.Err)
	} else if err != nil {
		return nil, fmt.Errorf("%s is not a baseline from diff -write: %w", p.path, err)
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
		return nil, fmt.Errorf(`%s is not a baseline from diff -write: it has no object "servers" with their configurations`, p.path)
	}
	version, err := p.versionIn(top)
	if err != nil {
		return nil, err
	}
	base := baseline{}
	for _, name := range slices.Sorted(maps.Keys(servers)) {
		tree, isObject := servers[name].(map[string]any)
		if !isObject {
			return nil, fmt.Errorf("%s: the configuration of %s must be a JSON object", p.position(at.AppendToken(name)), name)
		}
		config, err := p.decodeServer(tree, at.AppendToken(name))
		if err != nil {
			return nil, err
		}
		base[name] = savedConfig{config, tree, version}
	}
	return base, nil
}

// versionIn returns the version of the file's format.
func (p *baselineParser) versionIn(top map[string]any) (int, error) {
	for name, value := range top {
		if !strings.EqualFold(name, versionKey) {
			continue
		}
		version, err := strconv.Atoi(fmt.Sprint(value))
		if err != nil || version < 1 || version > baselineVersion {
			return 0, fmt.Errorf("%s: this nomadops cannot read a baseline of version %s; use the one that has written it",
				p.position(jsontext.Pointer("").AppendToken(name)), show.Message(fmt.Sprint(value), 20))
		}
		return version, nil
	}
	return 1, nil
}

// decodeServer decodes the configuration of one server, which the pointer at locates in the file.
//
// Some tools turn numbers and booleans into strings, or the reverse, so a value of the wrong type is
// converted and tried again. A value that still does not fit is an error, and an unknown name is a
// warning.
func (p *baselineParser) decodeServer(tree map[string]any, at jsontext.Pointer) (*agentconfig.Config, error) {
	config := decodeConfig(tree)
	originals := config.Unknown()
	if len(originals) == 0 {
		return config, nil
	}
	for pointer := range originals {
		replaceAt(tree, jsontext.Pointer(pointer), convertType)
	}
	config = decodeConfig(tree)
	rejected := config.Unknown()

	// Every setting accepts null, so a name that is still rejected with that value is not a setting.
	for pointer := range rejected {
		replaceAt(tree, jsontext.Pointer(pointer), func(any) any { return nil })
	}
	unknownNames := decodeConfig(tree).Unknown()

	for _, pointer := range slices.Sorted(maps.Keys(rejected)) {
		name := strings.ReplaceAll(strings.TrimPrefix(pointer, "/"), "/", ".")
		inFile := at + jsontext.Pointer(pointer)
		if _, isUnknown := unknownNames[pointer]; !isUnknown {
			return nil, fmt.Errorf("%s: %s cannot be %s; use a value of the type that -write saves for it",
				p.position(inFile), name, show.Message(string(originals[pointer]), 60))
		}
		p.unknown = append(p.unknown, unknownSetting{name, inFile})
	}
	return config, nil
}

// decodeConfig converts generic JSON to a Config. Names and values that do not fit are not an error,
// and are listed by Config.Unknown.
func decodeConfig(tree map[string]any) *agentconfig.Config {
	// Neither call can fail, because tree is an object that was decoded from JSON. Encoding it again
	// also turns a number such as 4646.0 into an integer.
	text, _ := json.Marshal(tree)
	config := new(agentconfig.Config)
	_ = config.UnmarshalJSON(text)
	return config
}

// convertType turns a number or a boolean into a string, and a string into the value that it spells.
// It also repairs a timestamp that has a space in place of the T, or a time zone without a colon.
func convertType(value any) any {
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

// replaceAt finds the value that a JSON pointer selects in a tree, and replaces it with the result of
// calling convert on it.
func replaceAt(tree any, pointer jsontext.Pointer, convert func(any) any) {
	steps := slices.Collect(pointer.Tokens())
	for i, step := range steps {
		isLast := i == len(steps)-1
		switch parent := tree.(type) {
		case map[string]any:
			if isLast {
				parent[step] = convert(parent[step])
			}
			tree = parent[step]
		case []any:
			index, _ := strconv.Atoi(step)
			if isLast {
				parent[index] = convert(parent[index])
			}
			tree = parent[index]
		}
	}
}

// position returns the file name and the line number of a value, such as state.json:12. It scans
// the file from its beginning, so call it only for a message that is printed.
func (p *baselineParser) position(pointer jsontext.Pointer) string {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(p.text), jsontext.AllowInvalidUTF8(true))
	for decoder.StackPointer() != pointer {
		if _, err := decoder.ReadToken(); err != nil {
			return p.path
		}
	}
	return fmt.Sprintf("%s:%d", p.path, p.lineAt(decoder.InputOffset()))
}

func (p *baselineParser) lineAt(offset int64) int {
	return 1 + bytes.Count(p.text[:min(offset, int64(len(p.text)))], []byte("\n"))
}
