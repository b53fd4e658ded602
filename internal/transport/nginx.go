package transport

import (
	"net/http"
	"strings"
)

// isFromNginx reports whether a response names nginx, or its distribution OpenResty, as its server.
func isFromNginx(header http.Header) bool {
	name, _, _ := strings.Cut(header.Get("Server"), "/")
	return name == "nginx" || name == "openresty"
}

// needsPOST reports whether the request must go to an agent as a POST instead of a PUT.
//
// By default, nginx repeats a PUT at another server if the first one fails, so a job can be
// dispatched twice. It does not repeat a POST, and Nomad's endpoints for jobs accept both methods.
// Other addresses keep getting PUT, which fake agents and the rules of proxies may require.
func (r *request) needsPOST(to *agent) bool {
	if to == nil || !to.isNginx.Load() || r.original.Method != http.MethodPut || r.repeat == always {
		return false
	}
	return r.path == "/v1/jobs" || strings.HasPrefix(r.path, "/v1/job/")
}
