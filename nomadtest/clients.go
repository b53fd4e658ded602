package nomadtest

import (
	"sync"

	"github.com/nomad-go/nomad"
)

// clients tracks the API clients that a cluster has created, so that it can close them. It also
// holds the cluster's CA, which is created on first use.
type clients struct {
	authority func() *authority

	mu      sync.Mutex
	issued  *authority // nil until authority has been called
	created []*nomad.Client
	closed  bool
}

func newClients() *clients {
	c := &clients{}
	c.authority = sync.OnceValue(func() *authority {
		made := newAuthority()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.issued = made
		return made
	})
	return c
}

// create returns a new API client for agent.
func (c *clients) create(agent *identity, opts []nomad.Option) *nomad.Client {
	c.mustBeOpen()
	var ca *authority
	if agent.tls {
		ca = c.authority()
	}
	client := must(agent.newClient(ca, opts))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.created = append(c.created, client)
	return client
}

// mustBeOpen panics if close has been called, because nothing would release a resource that is
// created after that.
func (c *clients) mustBeOpen() { panicUnless(!c.isClosed(), "the cluster is closed") }

func (c *clients) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// close prevents the creation of more clients. It returns a function that closes the existing
// clients and removes the CA's files.
func (c *clients) close() (finish func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	made := c.created
	issued := c.issued
	c.created = nil
	c.closed = true
	return func() {
		for _, client := range made {
			client.Close()
		}
		if issued != nil {
			issued.remove()
		}
	}
}

// newClient returns a client with the TLS settings and the token that the agent requires.
func (a *identity) newClient(ca *authority, opts []nomad.Option) (*nomad.Client, error) {
	ready := []nomad.Option{nomad.WithAddress(a.URL())}
	if a.tls {
		ready = append(ready, nomad.WithTLS(ca.clientTLS()))
	}
	if a.acls {
		ready = append(ready, nomad.WithToken(ManagementToken))
	}
	return nomad.NewClient(append(ready, opts...)...)
}
