package main

import (
	"archive/zip"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/nomad-go/nomad/internal/test/compare/table"
)

// tablePath is the folder of package table, relative to the root of the repository.
const tablePath = "internal/test/compare/table"

// A version is the table, built with the library of one commit or of the work tree.
type version struct {
	name string

	// folder holds the binary and the files that it writes.
	folder string
}

func (v *version) binary() string { return filepath.Join(v.folder, "table.exe") }

// build compiles the table of the work tree with the library of a commit, in a new folder below
// parent. If commit is empty, it uses the library of the work tree.
func build(ctx context.Context, commit, parent string) (*version, error) {
	top, err := output(exec.CommandContext(ctx, "git", "rev-parse", "--show-toplevel"))
	if err != nil {
		return nil, fmt.Errorf("run this command in a clone of the repository: %w", err)
	}
	workTree := strings.TrimSpace(string(top))
	v := &version{name: cmp.Or(commit, "the work tree")}
	if v.folder, err = os.MkdirTemp(parent, ""); err != nil {
		return nil, err
	}
	source := workTree
	if commit != "" {
		source = filepath.Join(v.folder, "source")
		if err := checkOut(ctx, workTree, commit, source); err != nil {
			return nil, fmt.Errorf("cannot check out %s: %w", commit, err)
		}
	}
	// With -trimpath, Go's build cache also serves a commit in another temporary folder.
	cmd := exec.CommandContext(ctx, "go", "test", "-c", "-trimpath", "-vet=off", "-o", v.binary(), "./"+tablePath)
	cmd.Dir = source
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	if _, err := output(cmd); err != nil {
		return nil, fmt.Errorf("cannot build the table with %s: %w", v.name, err)
	}
	return v, nil
}

// checkOut writes the files of a commit to a folder. It replaces the commit's table, if there is one,
// with that of the work tree, so that both versions make the same calls.
func checkOut(ctx context.Context, workTree, commit, folder string) error {
	archive, err := output(exec.CommandContext(ctx, "git", "-C", workTree, "archive", "--format=zip", "--end-of-options", commit))
	if err != nil {
		return err
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		return err
	}
	if err := os.CopyFS(folder, files); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(folder, tablePath)); err != nil {
		return err
	}
	return os.CopyFS(filepath.Join(folder, tablePath), os.DirFS(filepath.Join(workTree, tablePath)))
}

// record runs the rows whose names match a regular expression, and returns their results.
func (v *version) record(ctx context.Context, pattern string) ([]table.Row, error) {
	path := filepath.Join(v.folder, "rows.json")
	cmd := exec.CommandContext(ctx, v.binary(), "-test.run", "^TestRecord$", "-test.timeout", "30m", "-record", path)
	cmd.Stdin = strings.NewReader(pattern)
	cmd.Env = append(cmd.Environ(), "GOMAXPROCS=1") // That is faster, and leaves less to chance.
	if printed, err := cmd.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("the table failed with %s: %w\n%s", v.name, err, printed)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var rows []table.Row
	err = json.Unmarshal(text, &rows)
	return rows, err
}

// output runs a command and returns its standard output. An error includes its standard error.
func output(cmd *exec.Cmd) ([]byte, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w\n%s", cmd.Args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout, nil
}
