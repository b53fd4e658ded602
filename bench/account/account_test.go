//go:build linux

// Package account_test holds the promise about changes against real agents: a success exists exactly once, and a failure does not exist unless its error is
// ErrOutcomeUnknown. It takes about a minute, and runs only if NOMAD_BIN names a binary of Nomad.
package account_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	official "github.com/hashicorp/nomad/api"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/bench/internal/ledger"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/internal/wait"
)

// dispatcher dispatches the job with a name.
type dispatcher func(ctx context.Context, client *nomad.Client, name string) error

func withDo(ctx context.Context, client *nomad.Client, name string) error {
	body := official.JobDispatchRequest{IdPrefixTemplate: name}
	_, err := client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/job/" + ledger.Job + "/dispatch", Body: body}, nil)
	return err
}

func withOfficial(ctx context.Context, client *nomad.Client, name string) error {
	other, err := official.NewClient(&official.Config{Address: client.Address(), HttpClient: client.HTTPClient()})
	if err != nil {
		return err
	}
	_, _, err = other.Jobs().Dispatch(ledger.Job, nil, nil, name, new(official.WriteOptions).WithContext(ctx))
	return nomad.Classify(err)
}

// program dispatches the job again and again.
type program struct {
	name      string
	dispatch  dispatcher
	addresses []string
	perClient int // dispatches. A new Client needs a new connection, which a full agent refuses
	ledger    ledger.Ledger
}

func (p *program) run(ctx context.Context, t *testing.T, cluster *realcluster.Cluster) {
	for ctx.Err() == nil {
		client, err := cluster.Client(nomad.WithAddresses(p.addresses...))
		if !assert.NoError(t, err) {
			return
		}
		for n := 0; n < p.perClient && ctx.Err() == nil; n++ {
			limited, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			p.ledger.Record(func(name string) error { return p.dispatch(limited, client, name) })
			cancel()
			wait.Sleep(ctx, 30*time.Millisecond)
		}
		client.Close()
	}
}

func TestAccount(t *testing.T) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" {
		t.Skip("NOMAD_BIN names no binary of Nomad")
	}
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: binary, TLS: true, ACLs: true})
	require.NoError(t, err)
	defer cluster.Close()
	admin, err := cluster.Client()
	require.NoError(t, err)
	defer admin.Close()
	require.NoError(t, ledger.Register(t.Context(), admin))

	var programs []*program
	for way, dispatch := range map[string]dispatcher{"Do": withDo, "the official client": withOfficial} {
		programs = append(programs, &program{name: way + ", three addresses", dispatch: dispatch, addresses: cluster.URLs(), perClient: 500})
		for _, server := range cluster.Servers() {
			programs = append(programs, &program{name: way + ", new Clients at " + server.Name, dispatch: dispatch, addresses: []string{server.URL()}, perClient: 1})
		}
	}
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for id, p := range programs {
		p.ledger.ID = id
		running.Go(func() { p.run(ctx, t, cluster) })
	}
	var refusals atomic.Int32
	config := tlsConfig(t, cluster.TLS())
	for _, server := range cluster.Servers() {
		running.Go(func() { fill(ctx, server, config, &refusals) })
	}
	for _, end := range []func(*realcluster.Agent){(*realcluster.Agent).Stop, (*realcluster.Agent).Kill, (*realcluster.Agent).Stop} {
		time.Sleep(8 * time.Second)
		leader, err := cluster.Leader(ctx)
		require.NoError(t, err)
		end(leader)
		time.Sleep(3 * time.Second)
		require.NoError(t, leader.Start())
	}
	time.Sleep(5 * time.Second)
	stop()
	running.Wait()

	require.NoError(t, cluster.AwaitHealthy(t.Context()))
	dispatched, err := ledger.Dispatched(t.Context(), admin)
	require.NoError(t, err)
	var total, succeeded int
	for _, p := range programs {
		b := p.ledger.Balance(dispatched)
		t.Logf("%s: %d succeeded, %d failed, %d of these with an unknown outcome", p.name, b.Succeeded, b.Failed, b.Unknown)
		assert.Zero(t, b.Doubled, "%s: dispatches that took effect twice", p.name)
		assert.Zero(t, b.Lost, "%s: successes without a job", p.name)
		assert.Empty(t, b.Denied, "%s: errors that deny a job which exists", p.name)
		total += b.Succeeded + b.Failed
		succeeded += b.Succeeded
	}
	t.Logf("%d dispatches, while the agents refused %d connections of other programs", total, refusals.Load())
	assert.Positive(t, succeeded, "nothing was tested")
	assert.Positive(t, refusals.Load(), "no agent was full")
}

// fill stands for other programs on the machine. They take all connections that an agent accepts, and give one back now and then.
func fill(ctx context.Context, server *realcluster.Agent, config *tls.Config, refusals *atomic.Int32) {
	const mostHeld = 150 // more than an agent accepts. Some have ended with it
	var held []net.Conn
	release := func() {
		held[0].Close()
		held = held[1:]
	}
	for ctx.Err() == nil {
		conn, err := connect(ctx, strings.TrimPrefix(server.URL(), "https://"), config)
		if err == nil {
			held = append(held, conn)
			if len(held) > mostHeld {
				release()
			}
			continue
		}
		if server.IsRunning() && len(held) > 50 {
			refusals.Add(1)
		}
		wait.Sleep(ctx, 300*time.Millisecond)
		if len(held) > 0 {
			release()
		}
		wait.Sleep(ctx, 100*time.Millisecond)
	}
	for len(held) > 0 {
		release()
	}
}

// connect returns a connection on which the agent has responded.
func connect(ctx context.Context, address string, config *tls.Config) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	conn, err := (&tls.Dialer{Config: config}).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	conn.SetDeadline(deadline)
	io.WriteString(conn, "GET /v1/status/leader?stale HTTP/1.1\r\nHost: nomad\r\n\r\n")
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("status %d", res.StatusCode)
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func tlsConfig(t *testing.T, files nomad.TLS) *tls.Config {
	pair, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	require.NoError(t, err)
	authority, err := os.ReadFile(files.CAFile)
	require.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	return &tls.Config{RootCAs: roots, Certificates: []tls.Certificate{pair}, ServerName: "server.global.nomad"}
}
