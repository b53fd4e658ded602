package nomadtest

import (
	"context"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRequestsOfTheLibrary checks that agents respond to each path in the source of the library and of nomadops, and that the library
// and agents agree on the version that an endpoint came with.
func TestRequestsOfTheLibrary(t *testing.T) {
	versions := pathsInSource(t, "..", "../watch", "../survey", "../maintain", "../internal/acltoken", "../cmd/nomadops/internal/ops")
	require.Contains(t, versions, "/v1/acl/token/self")
	require.Equal(t, "2.0.3", versions["/v1/agent/reload"])
	delete(versions, "/v1/operator/keyring/keys") // nomadtest has no root keys, so its 501 is the right response.
	synctest.Test(t, func(t *testing.T) {
		agent := New(t, Both(1), ACLs()).Agents()[0]
		for path, since := range versions {
			if !respondsTo(t, agent, path) {
				t.Errorf("the library requests %s: add a row for it to endpoints in nomadtest/endpoints.go", path)
				continue
			}
			if slices.Compare(versionNumbers(since), []int{1, 6, 0}) > 0 {
				assert.Equal(t, since, endpoints[path].since, "set since in the row of %s in nomadtest/endpoints.go", path)
			}
		}
	})
}

// respondsTo reports whether an agent imitates a path. It may still refuse the method or the arguments.
func respondsTo(t *testing.T, agent *Agent, path string) bool {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second) // for streams
	defer cancel()
	request := httptest.NewRequestWithContext(ctx, http.MethodGet, path, nil)
	request.Header.Set("X-Nomad-Token", ManagementToken)
	response := httptest.NewRecorder()
	func() {
		defer func() {
			if problem := recover(); problem != nil && problem != http.ErrAbortHandler {
				panic(problem)
			}
		}()
		agent.ServeHTTP(response, request)
	}()
	isMissing := response.Code == http.StatusNotFound && response.Body.Len() == 0
	return !isMissing && response.Code != http.StatusNotImplemented
}

// pathsInSource returns the strings in some packages that begin with /v1/, each with the version that stands beside it as since, if any.
func pathsInSource(t *testing.T, folders ...string) map[string]string {
	versions := map[string]string{}
	visit := func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.CallExpr:
			return !strings.HasPrefix(types.ExprString(node.Fun), "strings.") // These examine the paths of other requests.
		case *ast.CompositeLit:
			if path, since := fieldOf(node, "path"), fieldOf(node, "since"); path != "" && since != "" {
				versions[path] = since
			}
		case *ast.BasicLit:
			path := stringOf(node)
			if _, isKnown := versions[path]; !isKnown && strings.HasPrefix(path, "/v1/") {
				versions[path] = ""
			}
		}
		return true
	}
	for _, folder := range folders {
		names, err := filepath.Glob(folder + "/*.go")
		require.NoError(t, err)
		require.NotEmpty(t, names, folder)
		for _, name := range names {
			if strings.HasSuffix(name, "_test.go") {
				continue
			}
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			require.NoError(t, err)
			ast.Inspect(file, visit)
		}
	}
	return versions
}

// fieldOf returns the string that a literal gives one of its fields, or an empty string.
func fieldOf(literal *ast.CompositeLit, name string) string {
	for _, element := range literal.Elts {
		if field, ok := element.(*ast.KeyValueExpr); ok && types.ExprString(field.Key) == name {
			return stringOf(field.Value)
		}
	}
	return ""
}

// stringOf returns the value of a string literal, or an empty string for any other expression.
func stringOf(expression ast.Expr) string {
	literal, ok := expression.(*ast.BasicLit)
	if !ok {
		return ""
	}
	text, _ := strconv.Unquote(literal.Value)
	return text
}
