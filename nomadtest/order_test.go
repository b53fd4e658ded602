package nomadtest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// order has the files of this package from top to bottom. Each uses only those below it.
var order = strings.Fields(`
	new.go publish.go cluster.go
	lifecycle.go agent.go
	process.go clients.go
	faults.go record.go error.go

	route.go endpoints.go
	self.go handlers.go token.go nodes.go events.go namespaces.go tools.go monitor.go profile.go
	rpc.go acl.go request.go response.go

	servers.go pool.go log.go
	model.go

	options.go eventlog.go recorded.go certs.go network.go check.go
`)

func TestOrder(t *testing.T) {
	files, parsed := token.NewFileSet(), map[string]*ast.File{}
	paths, err := filepath.Glob("*.go")
	require.NoError(t, err)
	for _, path := range paths {
		if !strings.HasSuffix(path, "_test.go") && path != "doc.go" {
			assert.Contains(t, order, path, "add %s to order in nomadtest/order_test.go, above the files that it uses", path)
			parsed[path], err = parser.ParseFile(files, path, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
		}
	}
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	config := types.Config{Importer: emptyPackages{}, Error: func(error) {}} // of other packages: without them it takes no time
	pkg, _ := config.Check("nomadtest", files, slices.Collect(maps.Values(parsed)), info)
	for id, used := range info.Uses {
		from, to := files.Position(id.Pos()), files.Position(used.Pos())
		if used.Pkg() == pkg && slices.Index(order, to.Filename) < slices.Index(order, from.Filename) {
			t.Errorf("%v uses %s of %s, which is above it", from, id.Name, to.Filename)
		}
	}
}

// emptyPackages imports packages without their content.
type emptyPackages struct{}

func (emptyPackages) Import(folder string) (*types.Package, error) {
	pkg := types.NewPackage(folder, path.Base(folder))
	pkg.MarkComplete()
	return pkg, nil
}
