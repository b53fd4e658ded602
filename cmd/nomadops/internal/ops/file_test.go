package ops

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
)

func content(text string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, text)
		return err
	}
}

// notFound returns the path of a missing file, followed by this system's words for the error.
func notFound(path string) string {
	_, err := os.Open(path)
	return path + ": " + errors.Unwrap(err).Error()
}

// TestWriteFile writes to what is at a path: a new file, a file with its own mode, and a link.
func TestWriteFile(t *testing.T) {
	folder := t.TempDir()
	file, link := filepath.Join(folder, "file"), filepath.Join(folder, "link")
	require.NoError(t, writeFile(file, false, content("one")))
	assert.ErrorContains(t, writeFile(file, false, content("two")), "exists")
	assert.ErrorContains(t, writeFile(folder, true, content("two")), "is a directory")
	assert.EqualError(t, writeFile(filepath.Join(folder, "no", "x"), true, content("")), notFound(filepath.Join(folder, "no", "x")))
	if runtime.GOOS == "windows" {
		return // It has no such modes, and a link needs a privilege.
	}

	require.NoError(t, os.Chmod(file, 0o640))
	require.NoError(t, os.Symlink("file", link))
	require.NoError(t, writeFile(link, true, content("three")))
	broken := errors.New("broken")
	assert.Equal(t, broken, writeFile(file, true, func(w io.Writer) error { io.WriteString(w, "half"); return broken }))
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	assert.Equal(t, "three", string(text))
	info, err := os.Lstat(link)
	require.NoError(t, err)
	assert.Equal(t, os.ModeSymlink, info.Mode().Type())
	info, err = os.Stat(file)
	require.NoError(t, err)
	assert.Equal(t, os.FileMode(0o640), info.Mode())
	left, err := os.ReadDir(folder)
	require.NoError(t, err)
	assert.Len(t, left, 2, "no temporary file is left")
}

// setHardLink replaces the function that makes hard links until the test ends.
func setHardLink(t *testing.T, link func(from, to string) error) {
	usual := hardLink
	hardLink = link
	t.Cleanup(func() { hardLink = usual })
}

// TestWriteFileAtLastMoment lets another writer create the file after every check that it is missing.
func TestWriteFileAtLastMoment(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	link := hardLink
	setHardLink(t, func(from, to string) error {
		require.NoError(t, os.WriteFile(path, []byte("quick"), 0o600))
		return link(from, to)
	})
	assert.EqualError(t, writeFile(path, false, content("slow")), path+" already exists")
	text, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.Equal(t, "quick", string(text))
}

// TestWriteFileTwiceAtOnce lets another writer finish the file while the first is still writing.
func TestWriteFileTwiceAtOnce(t *testing.T) {
	for name, test := range map[string]struct {
		replace, isDanglingLink bool
		linkErr                 error
		want                    string
	}{
		"a new file":               {want: "quick"},
		"no hard links":            {linkErr: errors.ErrUnsupported, want: "quick"},
		"FAT on Linux":             {linkErr: syscall.EPERM, want: "quick"},
		"a dangling symbolic link": {isDanglingLink: true, want: "quick"},
		"a file to replace":        {replace: true, want: "slow"},
	} {
		t.Run(name, func(t *testing.T) {
			folder := t.TempDir()
			path := filepath.Join(folder, "file")
			if test.linkErr != nil {
				setHardLink(t, func(from, to string) error {
					return &os.LinkError{Op: "link", Old: from, New: to, Err: test.linkErr}
				})
			}
			if test.isDanglingLink {
				if runtime.GOOS == "windows" {
					t.Skip("a symbolic link needs a privilege")
				}
				require.NoError(t, os.Symlink("missing", path))
			}
			err := writeFile(path, test.replace, func(w io.Writer) error {
				require.NoError(t, writeFile(path, false, content("quick")))
				return content("slow")(w)
			})
			if test.replace {
				assert.NoError(t, err)
			} else {
				assert.EqualError(t, err, path+" already exists")
			}

			text, err := os.ReadFile(path)
			require.NoError(t, err)
			assert.Equal(t, test.want, string(text))
			left, err := os.ReadDir(folder)
			require.NoError(t, err)
			assert.Len(t, left, 1, "no temporary file is left")
			if runtime.GOOS != "windows" {
				info, err := os.Lstat(path)
				require.NoError(t, err)
				assert.Equal(t, os.FileMode(0o600), info.Mode())
			}
		})
	}
}

// windowsEncodings returns a text in each encoding in which PowerShell or Notepad saves files.
func windowsEncodings(t *testing.T, text string) map[string][]byte {
	t.Helper()
	saved := map[string][]byte{}
	for name, scheme := range map[string]encoding.Encoding{
		"UTF-8":                unicode.UTF8,
		"UTF-8 with a mark":    unicode.UTF8BOM,
		"UTF-16 little-endian": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
		"UTF-16 big-endian":    unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	} {
		encoded, err := scheme.NewEncoder().Bytes([]byte(text))
		require.NoError(t, err)
		saved[name] = encoded
	}
	return saved
}

func TestFileName(t *testing.T) {
	for name, want := range map[string]string{
		"server-1.global": "server-1.global", "../../etc": "_.._.._etc", "..": "_..", "": "_", "a\x1b\\é": "a__é",
		"東京.global": "東京.global", "大阪.global": "大阪.global", "दिल्ली-१": "दिल्ली-१", "a\u202e／\xff": "a___", "COM¹": "COM_", "二〇一": "二〇一",
		"aux": "_aux", "COM1.global": "_COM1.global", "auxiliary": "auxiliary",
	} {
		assert.Equal(t, want, safeFileName(name))
	}
}
