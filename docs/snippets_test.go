package docs

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/doc/comment"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// snippet is a piece of Go code: a program, declarations, or statements.
type snippet struct {
	File string
	Line int // of its first line; 0 if that is not known
	Code string
}

// String returns where the snippet is.
func (s snippet) String() string {
	if s.Line == 0 {
		return "the comment in " + s.File
	}
	return fmt.Sprintf("%s:%d", s.File, s.Line)
}

// isProgram reports whether the snippet is a whole file.
func (s snippet) isProgram() bool { return strings.HasPrefix(s.Code, "package ") }

// parseMarkdown returns the blocks of Go code in a file and, of tables whose columns have headings that begin with "With ", the
// code in these columns.
func parseMarkdown(file string) ([]snippet, error) {
	content, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var found []snippet
	var block *snippet
	columns := map[int]bool{} // of code, in the table that is being read
	for i, line := range strings.Split(strings.ReplaceAll(string(content), "\r\n", "\n"), "\n") {
		switch fence := strings.TrimSpace(line); {
		case block != nil && fence == "```":
			found = append(found, *block)
			block = nil
		case block != nil:
			block.Code += line + "\n"
		case fence == "```go":
			block = &snippet{File: file, Line: i + 2}
		case !strings.HasPrefix(line, "|"):
			clear(columns)
		default:
			for j, cell := range strings.Split(line, "|") {
				columns[j] = columns[j] || strings.HasPrefix(strings.TrimSpace(cell), "With ")
				if code := spans(cell); columns[j] && code != "" {
					found = append(found, snippet{file, i + 1, code})
				}
			}
		}
	}
	if block != nil {
		return nil, fmt.Errorf("%v: the block has no end", block)
	}
	return found, nil
}

// spans returns the code in a cell of a table, one span a line.
func spans(cell string) string {
	var code []string
	for i, part := range strings.Split(cell, "`") {
		if i%2 == 1 {
			code = append(code, part)
		}
	}
	return strings.Join(code, "\n")
}

// parsePackageComment returns the Go code in the comment of the package in a folder. It leaves out
// the commands go run and go get.
func parsePackageComment(dir string) ([]snippet, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	var found []snippet
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.PackageClauseOnly|parser.ParseComments)
		if err != nil {
			return nil, err
		}
		for _, part := range new(comment.Parser).Parse(parsed.Doc.Text()).Content {
			if code, ok := part.(*comment.Code); ok && !goCommand.MatchString(code.Text) {
				found = append(found, snippet{File: file, Code: code.Text})
			}
		}
	}
	return found, nil
}

var goCommand = regexp.MustCompile(`^go (run|get) `)

// checker type-checks snippets. They can use the packages that were given to makeChecker without importing them.
type checker struct {
	packages []string
	vars     string
	importer types.Importer
	fset     *token.FileSet
}

// makeChecker makes a checker from import paths, as the module in a folder resolves them, and the variables that statements
// can use, as in a list of parameters.
func makeChecker(dir, vars string, packages ...string) (*checker, error) {
	args := append([]string{"list", "-export", "-deps", "-f", "{{.ImportPath}}\t{{.Export}}"}, packages...)
	list := exec.Command("go", args...)
	list.Dir = dir
	output, err := list.Output()
	if err != nil {
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%w: %s", err, failed.Stderr)
		}
		return nil, err
	}
	exports := map[string]string{}
	for line := range strings.Lines(string(output)) {
		name, file, _ := strings.Cut(strings.TrimSpace(line), "\t")
		exports[name] = file
	}
	c := &checker{packages: packages, vars: vars, fset: token.NewFileSet()}
	c.importer = importer.ForCompiler(c.fset, "gc", func(path string) (io.ReadCloser, error) {
		if exports[path] == "" {
			return nil, fmt.Errorf("package %s is not among those that snippets can import", path)
		}
		return os.Open(exports[path])
	})
	return c, nil
}

// check returns the errors of a snippet. In statements, variables may be unused.
func (c *checker) check(s snippet) error {
	file, err := c.parse(s)
	if err != nil {
		return err
	}
	var errs []error
	config := types.Config{Importer: c.importer, Error: func(err error) {
		var failed types.Error
		if errors.As(err, &failed) && failed.Soft && !s.isProgram() {
			if file.Name.Name == "statements" || strings.Contains(failed.Msg, "imported") {
				return
			}
		}
		errs = append(errs, err)
	}}
	config.Check("snippet", c.fset, []*ast.File{file}, nil)
	return errors.Join(errs...)
}

func (c *checker) parse(s snippet) (*ast.File, error) {
	parse := func(text string) (*ast.File, error) {
		return parser.ParseFile(c.fset, "snippet.go", text, parser.SkipObjectResolution)
	}
	line := fmt.Sprintf("\n//line %s:%d\n", strings.TrimSuffix(s.String(), fmt.Sprint(":", s.Line)), max(s.Line, 1))
	if s.isProgram() {
		return parse(line + s.Code)
	}
	var imports strings.Builder
	for _, p := range c.packages {
		fmt.Fprintf(&imports, "import %q;", p)
	}
	if file, err := parse("package declarations;" + imports.String() + line + s.Code); err == nil {
		return file, nil
	}
	code := s.Code
	if expr, err := parser.ParseExpr(code); err == nil {
		if _, ok := expr.(*ast.CallExpr); !ok {
			code = "_ = " + code
		}
	}
	return parse("package statements;" + imports.String() + "func _(" + c.vars + ") error {{" + line + code + "\n}\nreturn nil}")
}

// scope returns the exported names of a package.
func (c *checker) scope(path string) (*types.Scope, error) {
	p, err := c.importer.Import(path)
	if err != nil {
		return nil, err
	}
	return p.Scope(), nil
}

// constants returns the constants of the package in a folder, also those that are not exported.
func (c *checker) constants(dir string) (map[string]*types.Const, error) {
	found, err := build.ImportDir(dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range found.GoFiles {
		file, err := parser.ParseFile(c.fset, filepath.Join(dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
	}
	config := types.Config{Importer: c.importer, IgnoreFuncBodies: true, Error: func(error) {}} // unused imports
	p, _ := config.Check(path.Base(dir), c.fset, files, nil)
	constants := map[string]*types.Const{}
	for _, name := range p.Scope().Names() {
		if c, ok := p.Scope().Lookup(name).(*types.Const); ok {
			constants[name] = c
		}
	}
	return constants, nil
}

// usesOfficialClient reports whether a snippet uses Nomad's official client, a variable of its
// types, or package failover.
func usesOfficialClient(s snippet) bool { return officialClient.MatchString(s.Code) }

var officialClient = regexp.MustCompile(`\b(api|official|failover)\.|hashicorp/nomad/api`)

func TestCheck(t *testing.T) {
	c, err := makeChecker(".", "n int", "fmt", "time")
	require.NoError(t, err)
	for _, row := range []struct{ name, code, err string }{
		{"statements", "m := n\nif n > 1 {\n\treturn fmt.Errorf(\"%d\", n)\n}", ""},
		{"an expression", "n == 1", ""},
		{"declarations", "func double(n int) int { return 2 * n }\n", ""},
		{"a program", "package main\n\nimport \"fmt\"\n\nfunc main() { fmt.Println() }\n", ""},

		{"an unknown name", "\nfmt.Print1()", "a.md:8: undefined: fmt.Print1"},
		{"a wrong type", "n = \"1\"", `a.md:7: cannot use "1" (untyped string constant) as int value in assignment`},
		{"bad syntax", "if n", "a.md:8: expected operand"},
		{"an unused variable of a declaration", "func f() { n := 1 }", "a.md:7: declared and not used: n"},
		{"an unused import of a program", "package main\n\nimport \"fmt\"\n\nfunc main() {}\n", `a.md:9: "fmt" imported and not used`},
		{"a package that was not given", "package main\n\nimport \"go/ast\"\n\nvar _ ast.Node\n\nfunc main() {}\n", "not among those that snippets can import"},
	} {
		t.Run(row.name, func(t *testing.T) {
			err := c.check(snippet{File: "a.md", Line: 7, Code: row.code})
			if row.err == "" {
				assert.NoError(t, err)
			} else {
				assert.ErrorContains(t, err, row.err)
			}
		})
	}
}

func TestInMarkdown(t *testing.T) {
	file := filepath.Join(t.TempDir(), "a.md")
	write := func(text string) { require.NoError(t, os.WriteFile(file, []byte(text), 0o600)) }

	write("```go\na()\n\nb()\n```\n```sh\nls\n```\n" +
		"| With x | then | With y |\n|---|---|---|\n| `a()`, `b()` | `not` | none |\n\n| other |\n|---|\n| `not` |\n")
	found, err := parseMarkdown(file)
	require.NoError(t, err)
	assert.Equal(t, []snippet{{file, 2, "a()\n\nb()\n"}, {file, 11, "a()\nb()"}}, found)

	write("```go\na()\n")
	_, err = parseMarkdown(file)
	assert.ErrorContains(t, err, "a.md:2: the block has no end")
}

func TestInPackageComment(t *testing.T) {
	dir := t.TempDir()
	text := "// Package a does:\n//\n//\tdo()\n//\n// Run it:\n//\n//\tgo run ./a\n//\n// No more.\npackage a\n\n// b is this:\n//\n//\tc()\nfunc b() {}\n"
	require.NoError(t, os.WriteFile(filepath.Join(dir, "a.go"), []byte(text), 0o600))
	found, err := parsePackageComment(dir)
	require.NoError(t, err)
	assert.Equal(t, []snippet{{filepath.Join(dir, "a.go"), 0, "do()\n"}}, found)
}
