package transport

import (
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
)

// warnings records which mistakes in its setup a Client has logged. These mistakes turn off retries
// or failover without making a request fail, so nothing else would show them. Each is logged once
// for a Client and all of its copies.
type warnings struct {
	unknownAddress atomic.Bool
	refusedProbe   atomic.Bool
}

// warnOfUnknownAddress logs that a request for Nomad's API is going to an address that the Client
// was not given. The official client asks nodes directly for files and logs, which is no mistake,
// and neither is a health check of another agent.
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

// warn logs a warning in the background, because the program's logger must not run under mu. Requests
// wait for it before they choose an agent, so a program finds it in its log when its call returns.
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

// isFirstWarning reports whether a warning has yet to be logged, and notes that it is being logged.
// A copy of the Client without a logger must not use up the warning.
func isFirstWarning(hasWarned *atomic.Bool, config *Config) bool {
	return config.Logger.Handler() != slog.DiscardHandler && !hasWarned.Swap(true)
}

// isDeniedByProxy reports whether a probe has failed because a proxy wants other credentials.
func isDeniedByProxy(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	if !ok || response.hasMark || strings.HasPrefix(response.Address, "unix://") {
		return false
	}
	return response.StatusCode == http.StatusForbidden || lacksPassword(err)
}

// lacksPassword reports whether an error is a response that asks for a user and password.
func lacksPassword(err error) bool {
	response, ok := errors.AsType[*StatusError](err)
	return ok && (response.StatusCode == http.StatusUnauthorized || response.StatusCode == http.StatusProxyAuthRequired)
}
