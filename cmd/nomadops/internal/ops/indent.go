package ops

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"io"
)

// jsonIndent is the indentation of one level in the JSON files that nomadops writes.
const jsonIndent = "  "

// verbatimJSON makes a decoder and an encoder pass on all names and strings as they are.
var verbatimJSON = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true), jsontext.PreserveRawStrings(true))

// indentedSize returns how many bytes writeIndented writes for a compact JSON document that ends
// with a newline.
//
// That size grows with the square of the depth, so that 20 KB of nested lists become 200 MB. A
// limit on an encoder's output would come too late, because it buffers a run of opening brackets.
func indentedSize(compact []byte) (int64, error) {
	size := int64(len(compact))
	lineBreak := func(depth int) int64 { return int64(len("\n") + depth*len(jsonIndent)) }
	decoder := jsontext.NewDecoder(bytes.NewBuffer(compact), verbatimJSON)
	for {
		depth := decoder.StackDepth()
		parent, length := decoder.StackIndex(depth)
		token, err := decoder.ReadToken()
		if err == io.EOF {
			return size, nil
		} else if err != nil {
			return 0, err
		}
		switch {
		case token.Kind() == '}' || token.Kind() == ']':
			// An empty object or list stays on one line.
			if length > 0 {
				size += lineBreak(depth - 1)
			}
		case parent == '{' && length%2 == 1:
			size++ // A space follows the colon.
		case depth > 0:
			size += lineBreak(depth)
		}
	}
}

// writeIndented writes a JSON document with indentation. Unlike json.Indent, it makes no copy of the
// whole result, which would double the memory for a large bundle. Check indentedSize first.
func writeIndented(w io.Writer, compact []byte) error {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(compact), verbatimJSON)
	// Hide the type of w, because the encoder would enlarge a bytes.Buffer that has the right size.
	encoder := jsontext.NewEncoder(struct{ io.Writer }{w}, verbatimJSON, jsontext.WithIndent(jsonIndent))
	for {
		token, err := decoder.ReadToken()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := encoder.WriteToken(token); err != nil {
			return err
		}
	}
}
