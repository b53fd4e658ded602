package ops

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
)

// isStandardOutput reports whether a path stands for standard output.
func isStandardOutput(path string) bool {
	return path == "-" || slices.Contains([]string{"/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"}, filepath.ToSlash(filepath.Clean(path)))
}

// errExists means that writeFile has found a file that it must not replace.
var errExists = errors.New("already exists")

// hardLink is a variable so that tests can imitate other writers and other file systems.
var hardLink = os.Link

// writeFile creates a file with the content that write produces. It writes to a temporary file and
// moves that, so a failure never leaves a partial file behind. A file that is replaced keeps its
// mode and owner. A symbolic link is followed, and a pipe or a device is written to directly.
func writeFile(path string, replace bool, write func(io.Writer) error) (err error) {
	defer func() {
		// Errors name the path that the user gave, and not the temporary file.
		if pathErr, ok := errors.AsType[*os.PathError](err); ok {
			err = fmt.Errorf("%s: %w", path, pathErr.Err)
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
		return fmt.Errorf("%s %w", path, errExists)
	}
	file, err := os.CreateTemp(filepath.Dir(target), filepath.Base(target)+".part-*")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) // This fails harmlessly once the file has been renamed.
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
	if !replace {
		// Unlike a rename, a hard link fails if another run has created the file meanwhile.
		if err := hardLink(file.Name(), target); err == nil {
			return nil
		}
		if _, err := os.Stat(target); err == nil {
			return fmt.Errorf("%s %w", path, errExists)
		}
		// The file system has no hard links, or the target is a dangling symbolic link. That leaves
		// a rename, so two runs that get here at the same instant can both succeed.
	}
	return os.Rename(file.Name(), target)
}

var (
	// unsafeCharacter matches anything but a dot, an underscore, a hyphen, and the letters and digits
	// of any script. Combining marks count as letters, because many scripts write vowels with them.
	unsafeCharacter = regexp.MustCompile(`[^\pL\pM\p{Nd}\p{Nl}._-]`)

	// reservedName matches an empty name, a name that begins with a dot, and the names that Windows
	// reserves for devices whatever their extension.
	reservedName = regexp.MustCompile(`(?i)^(aux|con|nul|prn|com\d|lpt\d)?(\.|$)`)
)

// safeFileName turns the name of an agent or a region into a file name that is valid on every system.
func safeFileName(name string) string {
	name = unsafeCharacter.ReplaceAllString(name, "_")
	if reservedName.MatchString(name) {
		return "_" + name
	}
	return name
}
