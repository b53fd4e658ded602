//go:build linux

package transport_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/realcluster"
)

// writesOfNomad has a path for each handler of Nomad's API that takes a PUT which is not idempotent. ID
// stands for an object that does not exist. The value is the request's body, if it is not {}.
var writesOfNomad = map[string]string{
	"/v1/acl/auth-method":                        "",
	"/v1/acl/auth-method/a":                      "",
	"/v1/acl/binding-rule":                       "",
	"/v1/acl/binding-rule/ID":                    "",
	"/v1/acl/bootstrap":                          "",
	"/v1/acl/identity/client-introduction-token": "",
	"/v1/acl/login":                              "",
	"/v1/acl/oidc/auth-url":                      "",
	"/v1/acl/oidc/complete-auth":                 "",
	"/v1/acl/policy/a":                           `{"Name":"a","Rules":"node { policy = \"read\" }"}`,
	"/v1/acl/role":                               "",
	"/v1/acl/role/ID":                            "",
	"/v1/acl/token":                              `{"Type":"management"}`,
	"/v1/acl/token/ID":                           "",
	"/v1/acl/token/onetime":                      "",
	"/v1/acl/token/onetime/exchange":             "",
	"/v1/agent/schedulers/config":                "",
	"/v1/allocation/ID/stop":                     "",
	"/v1/client/allocation/ID/gc":                "",
	"/v1/client/allocation/ID/pause":             "",
	"/v1/client/allocation/ID/restart":           "",
	"/v1/client/allocation/ID/signal":            "",
	"/v1/client/gc?node_id=ID":                   "",
	"/v1/client/identity/renew?node_id=ID":       "",
	"/v1/client/metadata?node_id=ID":             "",
	"/v1/deployment/allocation-health/ID":        "",
	"/v1/deployment/fail/ID":                     "",
	"/v1/deployment/pause/ID":                    "",
	"/v1/deployment/promote/ID":                  "",
	"/v1/deployment/unblock/ID":                  "",
	"/v1/job/a":                                  "",
	"/v1/job/a/dispatch":                         "",
	"/v1/job/a/dispatch/payload":                 "",
	"/v1/job/a/evaluate":                         "",
	"/v1/job/a/periodic/force":                   "",
	"/v1/job/a/revert":                           "",
	"/v1/job/a/scale":                            "",
	"/v1/job/a/stable":                           "",
	"/v1/job/a/versions/b/tag":                   "",
	"/v1/jobs":                                   "",
	"/v1/namespace":                              `{"Name":"a"}`,
	"/v1/namespace/b":                            `{"Name":"b"}`,
	"/v1/node/ID/drain":                          "",
	"/v1/node/ID/eligibility":                    "",
	"/v1/node/ID/evaluate":                       "",
	"/v1/node/ID/purge":                          "",
	"/v1/node/pool/a":                            `{"Name":"a"}`,
	"/v1/node/pools":                             `{"Name":"b"}`,
	"/v1/operator/autopilot/configuration":       "not JSON",
	"/v1/operator/keyring/rotate":                "",
	"/v1/operator/license":                       "",
	"/v1/operator/raft/transfer-leadership":      "",
	"/v1/operator/scheduler/configuration":       "not JSON",
	"/v1/operator/snapshot":                      "",
	"/v1/system/gc":                              "",
	"/v1/system/reconcile/summaries":             "",
	"/v1/var/a":                                  `{"Items":{"a":"b"}}`,
	"/v1/var/b?cas=7":                            `{"Items":{"a":"b"}}`,
	"/v1/var/c?lock-acquire":                     "not JSON",
	"/v1/var/c?lock-release":                     "not JSON",
	"/v1/volume/csi/a":                           "",
	"/v1/volume/csi/a/create":                    "",
	"/v1/volume/host/create":                     "not JSON",
	"/v1/volume/host/register":                   "not JSON",
	"/v1/volumes":                                "",
	"/v1/volumes/snapshot":                       "",
}

// TestPOSTOnRealServers sends each write with both methods. If the Client sends it as a POST,
// Nomad must treat both alike. If the Client keeps the PUT, Nomad must refuse the POST.
func TestPOSTOnRealServers(t *testing.T) {
	if nomadBinary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: nomadBinary, ACLs: true})
	require.NoError(t, err)
	defer cluster.Close()
	leader, err := cluster.Leader(t.Context())
	require.NoError(t, err)
	direct := &http.Client{Transport: new(http.Transport)}
	defer direct.CloseIdleConnections()

	const refusal = "Invalid method" // Its status is not always 405.
	for path, body := range writesOfNomad {
		path = strings.Replace(path, "ID", "5f6ca7d8-9be8-4d2a-8b26-0d5a2c6f9e9c", 1)
		if body == "" {
			body = "{}"
		}
		ask := func(method string) (status int, message string) {
			header := http.Header{"X-Nomad-Token": {realcluster.Token}}
			res, text, err := send(t, direct, method, leader.URL()+path, strings.NewReader(body), header)
			require.NoError(t, err, path)
			if res.StatusCode == http.StatusOK || res.StatusCode == http.StatusConflict {
				return res.StatusCode, "" // These bodies have new IDs, times and indexes.
			}
			return res.StatusCode, text
		}
		putStatus, putMessage := ask(http.MethodPut)
		postStatus, postMessage := ask(http.MethodPost)

		switch {
		case methodSent(t, "http://10.0.0.1:4646", http.MethodPut, path) == http.MethodPut:
			assert.Equal(t, refusal, postMessage, "%s can be sent as a POST", path)
			assert.NotEqual(t, refusal, putMessage, path)
		case putMessage == refusal:
			// This version lacks the endpoint, or accepts only POST there.
		default:
			assert.Equal(t, putStatus, postStatus, path)
			assert.Equal(t, putMessage, postMessage, path)
		}
	}
}
