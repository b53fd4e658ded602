package transport

import (
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
)

// warnings records which configuration mistakes a Client has already logged. These mistakes disable
// retries or failover without making any request fail, so they would otherwise go unnoticed. Each
// is logged once for a Client and all of its copies.
type warnings struct {
	unknownAddress atomic.Bool
	refusedProbe   atomic.Bool
}

// warnOfUnknownAddress logs a warning if an API request goes to an address that the Client was not
// configured with. It does not warn about requests that are meant to go to other hosts: health
// checks, and the requests for files and logs that the official client sends directly to nodes.
func (w *warnings) warnOfUnknownAddress(req *request) {
	isDeliberate := strings.HasPrefix(req.path, nodePrefix) || req.path == healthPath
	if !strings.HasPrefix(req.path, "/v1/") || isDeliberate || !isFirstWarning(&w.unknownAddress, req.config) {
		return
	}
	req.config.Logger.Warn("nomad: a request through HTTPClient went to an address that the Client does not know, "+
		"so it has no retries, no failover and none of the Client's credentials; "+
		"set the other client's address to Client.Address(), or use failover.NewClient",
		"address", req.original.URL.Scheme+"://"+req.original.URL.Host, "known", req.config.Address())
}

// warn logs a warning in a new goroutine, because the program's logger must not be called with m.mu
// held. Requests wait for pending warnings before they choose an agent, so the warning is in the
// log by the time the call returns.
func (m *monitor) warn(config *Config, message string, args ...any) {
	m.pendingWarnings++
	go func() {
		config.Logger.Warn(message, args...)
		m.mu.Lock()
		defer m.mu.Unlock()
		m.pendingWarnings--
		m.update()
	}()
}

// warnOfRefusedProbe logs that a proxy has refused a probe.
func (m *monitor) warnOfRefusedProbe(config *Config, err error) {
	if !isFirstWarning(&m.conns.warnings.refusedProbe, config) {
		return
	}
	m.warn(config, "nomad: a proxy refuses the Client's probes, "+
		"so requests may neither fail over nor wait for an election; "+
		"give the Client the proxy's credentials with WithBasicAuth or WithHeader, and let the proxy forward /v1/status/",
		"error", err)
}

// isFirstWarning reports whether a warning should be logged now, and if so, sets hasWarned. It
// returns false for a Client without a logger, so that a copy with a logger can still log the
// warning.
func isFirstWarning(hasWarned *atomic.Bool, config *Config) bool {
	return config.Logger.Handler() != slog.DiscardHandler && !hasWarned.Swap(true)
}

// isDeniedByProxy reports whether err is a response with which a proxy denied access to a probe.
func isDeniedByProxy(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	if !ok || response.hasMark || strings.HasPrefix(response.Address, "unix://") {
		return false
	}
	return response.StatusCode == http.StatusForbidden || lacksPassword(err)
}

// lacksPassword reports whether err is a response that asks for a user name and password.
func lacksPassword(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && (response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusProxyAuthRequired)
}
