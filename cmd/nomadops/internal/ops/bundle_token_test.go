package ops

import (
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad/nomadtest"
)

// TestBundleWithAnIdentity has a token that acl/token/self does not find, and that is no management token. So is a workload identity.
func TestBundleWithAnIdentity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.ACLs()).Agent("server-1")
		agent.Inject(nomadtest.Status(404, "ACL token not found"), nomadtest.On("/v1/acl/token/self"))
		agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("/v1/operator/raft/configuration"))
		_, m, code := bundleOf(t, agent, "-token", nomadtest.ManagementToken)
		assert.Empty(t, m.Problems)
		assert.Zero(t, code)
	})
}

func TestBundleNotesNamespaces(t *testing.T) {
	const note = "the bundle has only the namespaces that the ACL token may read"
	synctest.Test(t, func(t *testing.T) {
		withoutACLs := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		_, m, _ := bundleOf(t, withoutACLs)
		assert.NotContains(t, m.Notes, note)
		withoutACLs.Inject(nomadtest.Status(403, "<html>a proxy</html>"), nomadtest.On("/v1/operator/raft/configuration"))
		_, m, _ = bundleOf(t, withoutACLs)
		assert.NotContains(t, m.Notes, note)

		cluster := newFederation(t)
		agent := cluster.Agent("server-1")
		flags := []string{"-token", nomadtest.ManagementToken, "-address", cluster.URL("server-2")}
		_, m, _ = bundleOf(t, agent, flags...)
		assert.NotContains(t, m.Notes, note)

		for _, server := range cluster.Agents() {
			server.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("/v1/operator/raft/configuration"))
		}
		files, m, code := bundleOf(t, agent, flags...)
		assert.Zero(t, code)
		assert.True(t, m.Complete)
		matches(t, files["manifest.json"], note+`": \[\s+"region eu",\s+"region global"`)
		got := run(t, agent, append([]string{"bundle", "-o", "-", "-duration", "0"}, flags...)...)
		assert.Equal(t, 1, strings.Count(got.log, note))
	})
}
