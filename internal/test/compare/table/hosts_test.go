package table

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// callHeader marks the requests of calls, so that agents can tell them from probes.
const callHeader = "X-Compare"

// hostOf returns the IP address by which the Client knows an agent. It is never dialed.
func hostOf(index int) string { return fmt.Sprint("127.0.1.", index+1) }

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// ownHosts gives each agent an IP address of its own, as discovery requires. It also sets
// callHeader on the requests that are not for /v1/status/, which no call of the table uses.
func ownHosts(cluster *nomadtest.Cluster) nomad.Option {
	agents := map[string]*nomadtest.Agent{}
	var pairs []string
	for i, agent := range cluster.Agents() {
		agents[hostOf(i)+":4646"] = agent
		pairs = append(pairs, agent.RPCAddr(), hostOf(i)+":4647")
	}
	toHosts := strings.NewReplacer(pairs...)
	return nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(req *http.Request) (*http.Response, error) {
			agent := agents[req.URL.Host]
			if agent == nil {
				return nil, &net.OpError{Op: "dial", Err: errors.New("no route to host")}
			}
			req = req.Clone(req.Context())
			_, req.URL.Host, _ = strings.Cut(agent.URL(), "://")
			if !strings.HasPrefix(req.URL.Path, "/v1/status/") {
				req.Header.Set(callHeader, "true")
				return next.RoundTrip(req)
			}
			// Make the servers name each other by these addresses too.
			res, err := next.RoundTrip(req)
			if err != nil {
				return nil, err
			}
			defer res.Body.Close()
			text, err := io.ReadAll(res.Body)
			if err != nil {
				return nil, err
			}
			res.Body = io.NopCloser(strings.NewReader(toHosts.Replace(string(text))))
			res.ContentLength = -1
			return res, nil
		})
	})
}
