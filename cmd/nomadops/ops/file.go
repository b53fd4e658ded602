package ops

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"unicode/utf16"
)

// isStandardOutput reports whether a path stands for standard output.
func isStandardOutput(path string) bool {
	return path == "-" || slices.Contains([]string{"/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"}, filepath.Clean(path))
}

// create writes a file, or standard output. Then what else the subcommand prints goes to standard error.
func (c *call) create(path string, replace bool, write func(io.Writer) error) error {
	if !isStandardOutput(path) {
		return writeFile(path, replace, write)
	}
	c.out = c.log
	return write(c.Root().Writer)
}

// writeFile writes to what is at a path. A file appears, or replaces the one that was there, when it is complete. It has the
// mode and owner of that. A pipe or a device is written to, and a link is followed.
func writeFile(path string, replace bool, write func(io.Writer) error) (err error) {
	defer func() {
		if failed := (*os.PathError)(nil); errors.As(err, &failed) {
			err = fmt.Errorf("%s: %w", path, failed.Err) // and not of the file that the user does not know
		}
	}()
	target := path
	if found, err := filepath.EvalSymlinks(path); err == nil {
		target = found
	}
	old, err := os.Stat(target)
	if err == nil && !old.Mode().IsRegular() {
		file, err := os.OpenFile(target, os.O_WRONLY, 0)
		if err != nil {
			return err
		}
		defer file.Close()
		return write(file)
	}
	if err == nil && !replace {
		return fmt.Errorf("%s exists", path)
	}
	file, err := os.CreateTemp(filepath.Dir(target), filepath.Base(target)+".part-*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) // There is none after it was renamed.
	defer file.Close()
	if err := write(file); err != nil {
		return err
	}
	if old != nil {
		keepOwner(file, old)
		file.Chmod(old.Mode().Perm())
	}
	if err := cmp.Or(file.Sync(), file.Close()); err != nil {
		return err
	}
	return os.Rename(file.Name(), target)
}

// readFile reads a text as other tools save it: with a byte order mark, or in UTF-16 as Windows' PowerShell does.
func readFile(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	for mark, order := range map[string]binary.ByteOrder{"\xff\xfe": binary.LittleEndian, "\xfe\xff": binary.BigEndian} {
		if rest, ok := bytes.CutPrefix(text, []byte(mark)); ok {
			units := make([]uint16, len(rest)/2)
			binary.Decode(rest, order, units)
			return []byte(string(utf16.Decode(units))), nil
		}
	}
	return bytes.TrimPrefix(text, []byte("\ufeff")), nil
}

var (
	notPlain = regexp.MustCompile(`[^A-Za-z0-9._-]`)
	reserved = regexp.MustCompile(`(?i)^(aux|con|nul|prn|com\d|lpt\d)?(\.|$)`) // on Windows, whatever follows the dot
)

// fileName returns a name as one of a file or a folder on any system.
func fileName(name string) string {
	name = notPlain.ReplaceAllString(name, "_")
	if reserved.MatchString(name) {
		return "_" + name
	}
	return name
}
