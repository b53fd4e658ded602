package transport

import (
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// This file keeps tokens away from a proxy that is not meant for the cluster. NO_PROXY usually has the
// cluster's name, but discovery and package survey find its IP addresses by themselves. Without TLS, the
// proxy in HTTP_PROXY would read the token of each request to them, and often cannot reach them.

// proxyFor returns the proxy for a connection of the pool, or nil if there is none.
func (c *connections) proxyFor(req *http.Request) (*url.URL, error) {
	if c.skipsProxy(req.URL) {
		return nil, nil
	}
	return http.ProxyFromEnvironment(req)
}

// skipsProxy reports whether the pool connects to an address directly, whatever the environment says
// about it. It does so for an IP address without TLS, if no address that NewClient got has a proxy.
// The addresses of a copy do not count, because they are often the ones that were found.
func (c *connections) skipsProxy(to *url.URL) bool {
	if _, err := netip.ParseAddr(to.Hostname()); err != nil || to.Scheme != "http" || c.pool == nil {
		return false
	}
	for _, address := range c.addresses {
		// The pool asks for the proxy of a lowercased host too.
		own := &url.URL{Scheme: address.Scheme, Host: strings.ToLower(address.Host)}
		if proxy, err := http.ProxyFromEnvironment(&http.Request{URL: own}); proxy != nil || err != nil {
			return false
		}
	}
	return true
}

// SkipsProxy reports whether the Client connects to an address directly, even if the environment has a
// proxy for it.
//
// The module failover calls this method through an interface, so later versions must keep it.
func (t *Transport) SkipsProxy(to *url.URL) bool { return t.conns.skipsProxy(to) }
