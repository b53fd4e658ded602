package ops

import (
	"os"

	"github.com/nomad-go/nomad/internal/bom"
)

// readKeyFile returns the text of a file with a key, or of standard input if the path is "-". An
// error is an *fs.PathError, also if the text is too large.
func readKeyFile(path string) ([]byte, error) {
	if path == "-" {
		return bom.ReadAll(os.Stdin, bom.MaxCredentialSize)
	}
	return bom.ReadFile(path)
}
