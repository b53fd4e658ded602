package nomadtest

import (
	"sync"

	"github.com/nomad-go/nomad"
)

// clients are the clients of a cluster's agents, with the authority that makes their certificates once one is needed.
type clients struct {
	authority func() *authority

	mu      sync.Mutex
	issued  *authority // once authority was called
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

// of returns a new client of an agent.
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

// mustBeOpen panics after close, because close could no longer release new resources.
func (c *clients) mustBeOpen() { panicUnless(!c.isClosed(), "the cluster is closed") }

func (c *clients) isClosed() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.closed
}

// close refuses further clients, and returns a function that closes those that there are.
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
