package transport

import (
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestRoutes checks the class of at least one request for each row of the table, because a write that
// is classed as a read can take effect twice.
func TestRoutes(t *testing.T) {
	covered := map[*route]bool{}
	for request, want := range map[string]class{
		"GET /v1/jobs":                                       read,
		"HEAD /v1/jobs":                                      read,
		"PUT /v1/job/web/plan":                               read,
		"POST /v1/job/team%2Fweb/plan":                       read,
		"PUT /v1/jobs/parse":                                 read,
		"PUT /v1/validate/job":                               read,
		"POST /v1/search/fuzzy":                              read,
		"POST /v1/jobs/statuses":                             read,
		"GET /v1/client/fs/ls/1":                             read,
		"GET /v1/client/metadata?node_id=1":                  read,
		"GET /v1/agent/members":                              read,
		"GET /v1/agent/self":                                 read,
		"GET /v1/agent/host":                                 read,
		"GET /v1/metrics":                                    read,
		"GET /v1/client/fs/stat/1":                           read,
		"GET /v1/job/web/actions":                            read,
		"GET /v1/status/peers":                               read,
		"GET /v1/regions":                                    read,
		"GET /v1/operator/raft/configuration":                read,
		"POST /v1/search":                                    read,
		"GET /v1/volumes/external":                           read,
		"GET /v1/volumes/snapshot":                           read,
		"GET /v1/acl/policy/self":                            read,
		"GET /v1/acl/tokens":                                 read,
		"GET /v1/agent/health":                               urgentRead,
		"GET /v1/status/leader":                              urgentRead,
		"GET /v1/operator/autopilot/health":                  urgentRead,
		"PUT /v1/var/a/b?lock-renew":                         urgentWrite,
		"PUT /v1/agent/join":                                 idempotentWrite,
		"PUT /v1/agent/keyring/install":                      idempotentWrite,
		"PUT /v1/agent/force-leave":                          idempotentWrite,
		"PUT /v1/job/a/dispatch?idempotency_token=x":         tokenWrite,
		"PUT /v1/job/a/dispatch/payload?idempotency_token=x": tokenWrite,
		"PUT /v1/job/a/dispatch?idempotency_token=":          write,
		"PUT /v1/jobs?idempotency_token=x":                   write,
		"PUT /v1/job/plan":                                   write, // a job of that name
		"DELETE /v1/job/web/plan":                            write,
		"PUT /v1/var/plan?lock-acquire":                      write,
		"GET /v1/client/allocation/1/gc":                     write,
		"PUT /v1/operator/snapshot":                          write,
		"PUT /v1/operator/autopilot/configuration":           write,
		"PUT /v1/operator/license":                           write,
		"PUT /v1/system/gc":                                  write,
		"PUT /v1/volume/csi/a/create":                        write,
		"PATCH /elsewhere":                                   write,
		"PUT /v1/job/a/dispatch/payload":                     write,
		"PUT /v1/job/web/evaluate":                           write,
		"PUT /v1/job/web/periodic/force":                     write,
		"PUT /v1/job/web/revert":                             write,
		"PUT /v1/job/web/stable":                             write,
		"PUT /v1/job/web/scale":                              write,
		"PUT /v1/job/web/versions/v1/tag":                    write,
		"GET /v1/job/web/action":                             write,
		"GET /v1/client/allocation/1/exec":                   write,
		"PUT /v1/client/allocation/1/signal":                 write,
		"DELETE /v1/var/a":                                   write,
		"PUT /v1/volumes/snapshot":                           write,
		"DELETE /v1/volumes/snapshot":                        write,
		"PUT /v1/acl/token":                                  write,
		"DELETE /v1/acl/token/1":                             write,
		"PUT /v1/agent/servers":                              agentUpdate,
		"PUT /v1/agent/reload":                               agentUpdate,
		"GET /v1/client/gc":                                  agentUpdate,
		"PUT /v1/client/gc":                                  agentUpdate,
		"PUT /v1/agent/schedulers/config":                    agentWrite,
		"POST /v1/client/metadata":                           agentWrite,
		"PUT /v1/agent/unknown":                              agentWrite,
		"POST /v1/client/identity/renew":                     agentWrite,
		"GET /v1/agent/pprof/profile":                        agentRead,
		"GET /v1/agent/servers":                              agentRead,
		"GET /v1/agent/schedulers":                           agentRead,
		"GET /v1/agent/schedulers/config":                    agentRead,
		"GET /v1/client/metadata":                            agentRead,
		"GET /v1/client/stats":                               agentRead,
		"GET /v1/client/identity":                            agentRead,
		"GET /v1/event/stream":                               stream,
		"GET /v1/operator/snapshot":                          stream,
		"GET /v1/client/fs/logs/1?task=a&follow=true":        stream,
		"GET /ui/":                                 stream,
		"GET /v1/agent/monitor":                    stream,
		"GET /v1/agent/monitor/export":             stream,
		"GET /v1/agent/monitor/export?follow=true": stream,
		"GET /v1/client/fs/stream/1":               stream,
		"GET /v1/client/fs/cat/1":                  stream,
		"GET /v1/client/fs/readat/1":               stream,
		"GET /v1/client/fs/logs/1":                 stream,
		"GET /v1/client/allocation/1/snapshot":     stream,
	} {
		method, target, _ := strings.Cut(request, " ")
		u, err := url.Parse(target)
		require.NoError(t, err)
		row := routeOf(method, u.EscapedPath(), u.Query())
		assert.Equal(t, want, row.class, request)
		covered[row] = true
	}
	for i := range routes {
		assert.True(t, covered[&routes[i]], "add a request for row %d (%s) to this test", i, routes[i].path)
	}
}

// TestRoutesAreReachable fails for a row that an earlier one hides.
func TestRoutesAreReachable(t *testing.T) {
	queries := []url.Values{nil, {"follow": {"true"}, "idempotency_token": {"x"}, "lock-renew": {""}}}
	for i := range routes {
		row, isReached := &routes[i], false
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			for _, query := range queries {
				isReached = isReached || routeOf(method, strings.Replace(row.path, "*", "x", 1), query) == row
			}
		}
		assert.True(t, isReached, row.path)
	}
}
