// Package bom reads text that may begin with a byte order mark, as files from PowerShell and Notepad do.
package bom

import (
	"io"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns a reader for the text of r, without its byte order mark. If the mark stands for
// UTF-16, the text is converted to UTF-8. Any other bytes are passed on as they are.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, unicode.BOMOverride(transform.Nop))
}

// ReadFile is like os.ReadFile, but reads the file through NewReader.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(NewReader(file))
}
