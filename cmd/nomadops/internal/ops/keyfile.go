package ops

import (
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/bom"
)

// readGossipKey reads a key from the file of -key-file. Its errors leave out the path, because that
// may be the key itself.
func readGossipKey(path string) (nomad.Secret, error) {
	text, err := readKeyFile(path)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nomad.Secret{}, fmt.Errorf("-key-file: want the path of a file, not its content: %w", err)
	}
	if err != nil {
		return nomad.Secret{}, fmt.Errorf("-key-file: %w", err)
	}
	return parseGossipKey(string(text))
}

// readKeyFile returns the text of a file with a key, or of standard input if the path is "-". An
// error is an *fs.PathError, also if the text is too large.
func readKeyFile(path string) ([]byte, error) {
	if path == "-" {
		return bom.ReadAll(os.Stdin, bom.MaxCredentialSize)
	}
	return bom.ReadFile(path)
}

// parseGossipKey checks a key, and encodes it again, so that it can be compared with the keys that
// servers list.
func parseGossipKey(text string) (nomad.Secret, error) {
	key, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
	if err != nil || !slices.Contains([]int{16, 24, 32}, len(key)) {
		return nomad.Secret{}, errors.New("the key must be 16, 24 or 32 bytes in base64; " +
			"nomad operator gossip keyring generate prints one")
	}
	return nomad.NewSecret(base64.StdEncoding.EncodeToString(key)), nil
}
