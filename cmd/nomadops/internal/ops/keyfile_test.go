package ops

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestKeyFileHasALimit(t *testing.T) {
	path := filepath.Join(t.TempDir(), "key")
	stdin := os.Stdin
	defer func() { os.Stdin = stdin }()
	read := func(name, content string) (string, error) {
		require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
		file, err := os.Open(path)
		require.NoError(t, err)
		defer file.Close()
		os.Stdin = file
		text, err := readKeyFile(name)
		return string(text), err
	}
	for _, name := range []string{path, "-"} {
		text, err := read(name, "\ufeffkey\r\n")
		require.NoError(t, err)
		assert.Equal(t, "key\r\n", text)

		_, err = read(name, strings.Repeat("k", 4<<20+1))
		assert.EqualError(t, err, "read "+path+": the file is too large: the limit is 4 MiB")
	}
}
