// Package bom reads text that may begin with a byte order mark, as files from PowerShell and Notepad do.
// It limits the size of the text, so that a wrong path cannot use up the program's memory.
package bom

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// MaxCredentialSize is the size in bytes of the largest file with a key, a token or certificates.
// A system's bundle of certificate authorities has about 200 KiB.
const MaxCredentialSize = 4 << 20

// ErrTooLarge means that a file has more text than its limit allows.
var ErrTooLarge = errors.New("the file is too large")

// NewReader returns a reader for the text of r, without its byte order mark. If the mark stands for
// UTF-16, the text is converted to UTF-8. Any other bytes are passed on as they are.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// ReadFile is like ReadAll for the file at path, with the limit MaxCredentialSize.
//
// The module failover calls it, and programs can combine that module with a later version of this
// one, so the signature must not change.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return ReadAll(file, MaxCredentialSize)
}

// ReadAll reads a file through NewReader. The file may be a pipe or a device. As soon as the text is
// longer than limit bytes, ReadAll returns an *fs.PathError that wraps ErrTooLarge.
//
// The limit applies after the conversion, so a text that fits does so in every encoding.
func ReadAll(file *os.File, limit int64) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(NewReader(file), limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(text)) > limit {
		return nil, &fs.PathError{Op: "read", Path: file.Name(), Err: fmt.Errorf("%w: the limit is %d MiB", ErrTooLarge, limit>>20)}
	}
	return text, nil
}
