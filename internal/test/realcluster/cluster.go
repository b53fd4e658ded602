//go:build linux

package realcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/nomad-go/nomad"
)

// Token is the management token of a cluster with ACLs.
const Token = "2b778dd9-f5f1-6f29-b4b4-9a5fa948757a"

// Options describe a cluster.
type Options struct {
	Binary string // of Nomad
	TLS    bool   // mutual TLS, with certificates from "nomad tls cert create"
	ACLs   bool

	// GossipKey encrypts the servers' gossip, unless it is empty.
	GossipKey string

	// IsEmpty makes Start start no server, and create no ACL token.
	IsEmpty bool

	// Workers gives each server a scheduler worker, as Tasks does too.
	Workers bool

	// Tasks makes the servers schedule jobs, and lets client agents run them with the driver
	// raw_exec. Tasks outlive their agent, so the caller must remove its jobs before Close.
	Tasks bool
}

// Cluster is the region global. It is safe for concurrent use.
type Cluster struct {
	options Options
	folder  string
	network string // the first three numbers of its IP addresses, chosen by chance so that clusters can run side by side

	mu     sync.Mutex
	agents []*Agent
}

// Start starts three servers, and waits until all of them see a leader that has a root key.
func Start(ctx context.Context, options Options) (*Cluster, error) {
	parent := os.TempDir()
	if options.Tasks {
		// Nomad gives a task no socket if the path would be longer than 107 bytes, which leaves no
		// room for a longer TMPDIR.
		parent = "/tmp"
	}
	folder, err := os.MkdirTemp(parent, "realcluster-")
	if err != nil {
		return nil, err
	}
	c := &Cluster{options: options, folder: folder, network: fmt.Sprintf("127.%d.%d", 1+rand.N(250), rand.N(250))}
	if err := c.start(ctx); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Cluster) start(ctx context.Context) error {
	if c.options.TLS {
		if err := c.createCertificates(ctx); err != nil {
			return err
		}
	}
	if c.options.IsEmpty {
		return nil
	}
	for range 3 {
		if _, err := c.AddServer(); err != nil {
			return err
		}
	}
	if err := c.AwaitHealthy(ctx); err != nil {
		return err
	}
	if err := c.BootstrapACLs(ctx); err != nil {
		return err
	}
	return c.awaitRootKey(ctx)
}

// awaitRootKey waits until the leader has created the first root key, which it does in the
// background. Without one, no variable can be written, Nomad 1.7 starts a task without a token, and
// Nomad 1.11 delays the registration of a node by up to 30 s.
func (c *Cluster) awaitRootKey(ctx context.Context) error {
	return c.Servers()[0].await(ctx, func(ctx context.Context, client *nomad.Client) error {
		var keys []struct{ KeyID string }
		if _, err := client.Do(ctx, &nomad.Request{Path: "/v1/operator/keyring/keys"}, &keys); err != nil {
			return err
		}
		if len(keys) == 0 {
			return errors.New("the region has no root key")
		}
		return nil
	})
}

// BootstrapACLs creates Token if the cluster has ACLs. Start calls it unless the cluster is empty.
func (c *Cluster) BootstrapACLs(ctx context.Context) error {
	if !c.options.ACLs {
		return nil
	}
	client, err := c.Servers()[0].Client(nomad.WithToken(""))
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/bootstrap", Body: map[string]string{"BootstrapSecret": Token}}, nil)
	return err
}

func (c *Cluster) createCertificates(ctx context.Context) error {
	for _, arguments := range []string{"ca create", "cert create -server", "cert create -server -region eu", "cert create -client", "cert create -cli"} {
		command := exec.CommandContext(ctx, c.options.Binary, strings.Fields("tls "+arguments)...)
		command.Dir = c.folder
		if output, err := command.CombinedOutput(); err != nil {
			return fmt.Errorf("nomad tls %s: %w: %s", arguments, err, output)
		}
	}
	return nil
}

// AddServer starts another server, which joins the others. It does not wait for that.
func (c *Cluster) AddServer() (*Agent, error) { return c.add(nomad.RoleServer, nil) }

// Unjoined describes a server that joins no other one by itself.
type Unjoined struct {
	Region string // global or eu
	Expect int    // its bootstrap_expect

	Name   string // by default, a new name
	IP     string // by default, a new address
	ID     string // by default, a new server ID
	Leaves bool   // whether Stop makes it leave the gossip pool

	// Image is the data directory of a stopped server. Unless it is empty, the new server starts with a
	// copy of that server's Raft log, but with an ID of its own.
	Image string
}

// AddUnjoined starts a server that is not a member of the cluster, and waits until it responds.
func (c *Cluster) AddUnjoined(ctx context.Context, settings Unjoined) (*Agent, error) {
	a, err := c.add(nomad.RoleServer, &settings)
	if err != nil {
		return nil, err
	}
	return a, a.await(ctx, func(ctx context.Context, client *nomad.Client) error {
		_, err := client.Do(ctx, &nomad.Request{Path: "/v1/regions"}, nil)
		return err
	})
}

// AddClient starts a client agent. It does not wait for it.
func (c *Cluster) AddClient() (*Agent, error) { return c.add(nomad.RoleClient, nil) }

func (c *Cluster) add(role nomad.Role, unjoined *Unjoined) (*Agent, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.agents) + 1
	a := &Agent{Name: fmt.Sprint(role, "-", n), IP: c.IP(n), role: role, cluster: c, unjoined: unjoined}
	a.fileName = a.Name
	if unjoined != nil {
		a.Name = cmp.Or(unjoined.Name, a.Name)
		a.IP = cmp.Or(unjoined.IP, a.IP)
		if err := a.copyLog(unjoined.Image); err != nil {
			return nil, err
		}
	}
	if err := a.configure(n); err != nil {
		return nil, err
	}
	c.agents = append(c.agents, a)
	return a, a.Start()
}

// IP returns the address with number n, from 1 to 254, in the cluster's network. Agents get theirs in the order in which they are added.
func (c *Cluster) IP(n int) string { return fmt.Sprint(c.network, ".", n) }

func (c *Cluster) all() []*Agent {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.agents)
}

// Servers returns all servers in the order in which they were added, including those that do not run.
func (c *Cluster) Servers() []*Agent {
	return slices.DeleteFunc(c.all(), func(a *Agent) bool { return a.role != nomad.RoleServer })
}

// URLs returns the HTTP addresses of Servers.
func (c *Cluster) URLs() []string {
	var urls []string
	for _, server := range c.Servers() {
		urls = append(urls, server.URL())
	}
	return urls
}

// TLS returns the certificates for a program that calls a cluster with TLS.
func (c *Cluster) TLS() nomad.TLS {
	return nomad.TLS{
		CAFile:     filepath.Join(c.folder, "nomad-agent-ca.pem"),
		CertFile:   filepath.Join(c.folder, "global-cli-nomad.pem"),
		KeyFile:    filepath.Join(c.folder, "global-cli-nomad-key.pem"),
		ServerName: "client.global.nomad",
	}
}

// Client returns a new Client with the addresses of all servers, and with the certificates and the token that they require. The caller closes it.
func (c *Cluster) Client(opts ...nomad.Option) (*nomad.Client, error) {
	all := []nomad.Option{nomad.WithAddresses(c.URLs()...)}
	if c.options.TLS {
		all = append(all, nomad.WithTLS(c.TLS()))
	}
	if c.options.ACLs {
		all = append(all, nomad.WithToken(Token))
	}
	return nomad.NewClient(append(all, opts...)...)
}

// AwaitHealthy waits until all agents that run say that they are healthy.
func (c *Cluster) AwaitHealthy(ctx context.Context) error {
	for _, a := range c.all() {
		if !a.IsRunning() {
			continue
		}
		err := a.await(ctx, func(ctx context.Context, client *nomad.Client) error {
			_, err := client.Agent.Health(ctx)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// Leader waits until the first server that runs names a leader that runs, and returns that.
func (c *Cluster) Leader(ctx context.Context) (*Agent, error) {
	running := slices.DeleteFunc(c.Servers(), func(a *Agent) bool { return !a.IsRunning() })
	if len(running) == 0 {
		return nil, errors.New("no server runs")
	}
	var leader *Agent
	err := running[0].await(ctx, func(ctx context.Context, client *nomad.Client) error {
		address, err := client.Status.Leader(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(running, func(a *Agent) bool { return strings.HasPrefix(address, a.IP+":") })
		if i < 0 {
			return fmt.Errorf("it names the leader %s, which does not run", address)
		}
		leader = running[i]
		return nil
	})
	return leader, err
}

// await asks an agent something until that succeeds, for up to a minute.
func (a *Agent) await(ctx context.Context, ask func(context.Context, *nomad.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	client, err := a.Client(nomad.WithRetries(0), nomad.WithTimeout(6*time.Second))
	if err != nil {
		return err
	}
	defer client.Close()
	for {
		err := ask(ctx, client)
		if err == nil {
			return nil
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
			return fmt.Errorf("%s: %w; the end of its log:\n%s", a.Name, err, a.Log())
		}
	}
}

// Close kills all agents and removes their data.
func (c *Cluster) Close() {
	for _, a := range c.all() {
		a.Kill()
	}
	os.RemoveAll(c.folder)
}
