package ops

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// nestedLists returns JSON that has about 2 × depth² bytes once it is indented.
func nestedLists(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }

func FuzzIndentedSize(f *testing.F) {
	for _, document := range []string{
		`1`, `"a"`, `[]`, `{}`, `[[],{},[{}],null]`, `{"a":{},"a":[1,{"b":[true,"\u003c: ,["]}],"":2.50}`, "[\"\xff\"]", nestedLists(100),
	} {
		f.Add(document)
	}
	f.Fuzz(func(t *testing.T, document string) {
		var compact, indented bytes.Buffer
		if json.Compact(&compact, []byte(document)) != nil {
			return
		}
		compact.WriteByte('\n')
		require.NoError(t, json.Indent(&indented, compact.Bytes(), "", jsonIndent))
		size, err := indentedSize(compact.Bytes())
		require.NoError(t, err)
		assert.Equal(t, int64(indented.Len()), size)

		var written strings.Builder
		require.NoError(t, writeIndented(&written, compact.Bytes()))
		assert.Equal(t, indented.String(), written.String())
	})
}
