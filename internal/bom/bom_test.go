package bom_test

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/bom"
)

func TestText(t *testing.T) {
	for name, test := range map[string]struct{ saved, want string }{
		"empty":                {"", ""},
		"shorter than a mark":  {"a", "a"},
		"only a mark":          {"\xff\xfe", ""},
		"UTF-8":                {"é\r\n", "é\r\n"},
		"UTF-8 with a mark":    {"\ufeffé\r\n", "é\r\n"},
		"UTF-16 little-endian": {"\xff\xfe\xe9\x00\r\x00\n\x00", "é\r\n"},
		"UTF-16 big-endian":    {"\xfe\xff\x00\xe9\x00\r\x00\n", "é\r\n"},
		"a surrogate pair":     {"\xff\xfe\x3d\xd8\x00\xde", "\U0001F600"},
		"a long text":          {"\xff\xfe" + strings.Repeat("a\x00", 10_000), strings.Repeat("a", 10_000)},
		"binary":               {"\x30\x82\xff\x00", "\x30\x82\xff\x00"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "file")
			require.NoError(t, os.WriteFile(path, []byte(test.saved), 0o600))
			got, err := bom.ReadFile(path)
			require.NoError(t, err)
			assert.Equal(t, test.want, string(got))

			// A pipe can split the mark, or a character, between two reads.
			got, err = io.ReadAll(bom.NewReader(iotest.OneByteReader(strings.NewReader(test.saved))))
			require.NoError(t, err)
			assert.Equal(t, test.want, string(got))
		})
	}
}

func TestMissingFile(t *testing.T) {
	_, err := bom.ReadFile(filepath.Join(t.TempDir(), "missing"))
	assert.ErrorIs(t, err, fs.ErrNotExist)
}

func TestLimit(t *testing.T) {
	const limit = 4 << 20
	for name, encoding := range map[string]struct{ mark, letter string }{
		"UTF-8":             {"", "a"},
		"UTF-8 with a mark": {"\ufeff", "a"},
		"UTF-16":            {"\xff\xfe", "a\x00"},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "file")
			saved := encoding.mark + strings.Repeat(encoding.letter, limit)
			require.NoError(t, os.WriteFile(path, []byte(saved), 0o600))
			got, err := bom.ReadFile(path)
			require.NoError(t, err)
			assert.Equal(t, limit, len(got))

			require.NoError(t, os.WriteFile(path, []byte(saved+encoding.letter), 0o600))
			_, err = bom.ReadFile(path)
			require.ErrorIs(t, err, bom.ErrTooLarge)
			assert.EqualError(t, err, "read "+path+": the file is too large: the limit is 4 MiB")
		})
	}
}

func TestEndlessPipe(t *testing.T) {
	r, w, err := os.Pipe()
	require.NoError(t, err)
	defer r.Close()
	go func() {
		defer w.Close()
		for piece := make([]byte, 1<<16); ; {
			if _, err := w.Write(piece); err != nil {
				return
			}
		}
	}()
	_, err = bom.ReadAll(r, 1<<20)
	assert.ErrorIs(t, err, bom.ErrTooLarge)
}
