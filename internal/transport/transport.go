// Package transport is the http.RoundTripper of a nomad.Client. It retries requests, fails over to other agents, and sends a write at most once. Typed
// methods, Client.Do and Nomad's official client all take the same way through it.
//
// Each decision is made in one place:
//
//	what a request is                        route.go     one table of methods and paths
//	whether it is sent again, and when       retry.go     the one retry loop, with wait.go and budget.go
//	which agent gets it                      monitor.go   the one monitor, which alone probes the health of agents and leaders
//	what a response means                    classify.go  with stopping.go for the empty responses of an agent that is being stopped
//	whether a write may have taken effect    outcome.go   with refusal.go for the mistakes that Nomad refuses with the status 500
//
// attempt.go sends a request once, through the program's wrappers and the connection pool of package agentconn.
//
// Below the retry loop, a request is sent again only if the agent has not acted on it: by agentconn on another connection, and by http.Client after a redirect.
package transport

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"
)

// Transport is an http.RoundTripper for the agents of one region. It is safe for concurrent use.
type Transport struct {
	config  *Config
	conns   *connections
	budgets *budgets
	monitor *monitor
}

// New returns a Transport. It connects to nothing.
func New(config *Config, connConfig ConnConfig) (*Transport, error) {
	conns, err := newConnections(connConfig, config.Socket)
	if err != nil {
		return nil, err
	}
	budgets := &budgets{fullAt: map[budgetKey]time.Time{}, reserved: map[budgetKey]int{}}
	return &Transport{config: config, conns: conns, budgets: budgets, monitor: newMonitor(config, conns)}, nil
}

// With returns a Transport with another Config. It shares the connections and retry budgets of t and, if it has the same addresses, the monitor.
func (t *Transport) With(config *Config) *Transport {
	other := *t
	other.config = config
	if !slices.Equal(config.Addresses, t.config.Addresses) || config.Discovery != t.config.Discovery {
		other.monitor = newMonitor(config, t.conns)
	}
	return &other
}

// RoundTrip sends a request, again if need be. A response that reports a failure is returned like any other.
func (t *Transport) RoundTrip(httpReq *http.Request) (*http.Response, error) {
	// The program's wrappers get the context too, and can send requests of their own with it. The Call is not for those.
	if call, ok := httpReq.Context().Value(callKey{}).(*Call); ok && call.transport == nil {
		return t.roundTripCall(httpReq, call)
	}
	address, path := t.config.addressOf(httpReq)
	req := newRequest(t.config, httpReq, path, nil)
	defer req.body.close()
	var last result
	if address < 0 {
		t.conns.warnings.warnOfUnknownAddress(req)
		last = t.sendElsewhere(httpReq.Context(), req)
	} else {
		if address > 0 { // The first address stands for the agent in use.
			req.pinned = t.monitor.region.given[address]
		}
		last = t.send(httpReq.Context(), req)
	}
	return req.forExternalClient(last)
}

// errAskServer ends a request to a node that lacks a credential of the Client, which is only for the Client's agents. Nomad's official client then sends the
// request to a server, as after any error of the network.
var errAskServer = errors.New("nomad: the Client's token, password and headers are not sent to other hosts: ask the Client's agent")

// sendElsewhere sends a request once, to another host than the agents, such as a node that has the log of an allocation.
func (t *Transport) sendElsewhere(ctx context.Context, req *request) result {
	if t.conns.lifetime.Err() != nil {
		return result{err: ErrClosed}
	}
	isForNode := strings.HasPrefix(req.path, nodePrefix)
	if isForNode && req.lacksCredential() {
		return result{err: errAskServer}
	}
	last := t.attempt(context.WithValue(ctx, otherHostKey{}, true), req, nil)
	if isForNode && errors.Is(last.err, ErrPermissionDenied) && t.config.Token.hasReplaced(req.callerToken) {
		closeBody(last.res)
		return result{err: errAskServer}
	}
	return last
}

// Client returns an http.Client for another client, such as the official one.
func (t *Transport) Client() *http.Client {
	client := t.conns.client
	client.Transport = t
	return &client
}

// AddressInUse returns the address of the agent in use, for people.
func (t *Transport) AddressInUse() string { return t.config.display(t.monitor.inUse.Load()) }

// CloseIdleConnections is what http.Client.CloseIdleConnections calls.
func (t *Transport) CloseIdleConnections() { t.conns.CloseIdleConnections() }

// Close closes idle connections and makes new requests fail with ErrClosed, also those of the Transports that share the connections.
func (t *Transport) Close() { t.conns.Close() }
