// Nomadtest runs an in-memory cluster of Nomad agents, for tests in other languages and for the
// nomad command.
//
//	usage: nomadtest [flags]
//
// It prints the agents' addresses as one line of JSON, and runs until it is interrupted. If the
// process that started it reads that line through a pipe, it also exits when that process does,
// except on Windows. The line includes a control address, through which tests can stop and start
// agents, partition them and inject faults. docs/testing.md has an example in Python.
//
// The exit code is 2 if the arguments are invalid, the cluster could not be started or the output
// could not be written. Otherwise it is 0.
//
// # Control requests
//
//	GET /agents                 lists the agents
//	PUT /agents/NAME/stop       crashes an agent
//	PUT /agents/NAME/start      starts it again
//	PUT /agents/NAME/leave      stops it gracefully
//	PUT /agents/NAME/take-lead  makes it the leader
//	GET /agents/NAME/requests   lists the requests that it has received
//	PUT /partition              cuts agents off from the others: {"agents": ["server-3"]}
//	PUT /heal                   heals all partitions
//	PUT /tokens                 adds a token, and returns it as "token": {"rights": ["agent:read"]}
//	DELETE /tokens/TOKEN        revokes a token
//	PUT /agents/NAME/faults     injects the fault in the body, and returns its "id"
//	GET /faults                 lists the faults
//	DELETE /faults/ID           removes a fault
//
// # Faults
//
// A fault is a JSON object:
//
//	{"fault": "status", "status": 503, "body": "later", "endpoints": ["members"], "times": 2}
//
// These are the values of "fault", their other fields, and what the agent then does:
//
//	status       status, body  responds with this status and body
//	redirect     location      redirects with status 307
//	delay        delay         handles the request after the delay, such as "1.5s"
//	drip         bytes, delay  sends that many bytes at a time, and pauses after each chunk
//	reset                      resets the connection
//	garbage                    sends something that is not HTTP
//	stall                      never responds
//	reset-after  bytes         resets the connection after that many bytes of the body
//	truncate     bytes         closes the connection after that many bytes of the body
//	stall-after  bytes         goes silent after that many bytes of the body
//
// The fields "endpoints", "times", "for" (a duration) and "share" (0 to 1) limit which requests a
// fault affects. An endpoint can include a method, as in "PUT /v1/jobs". PUT also matches POST,
// which package nomad sends in place of most PUTs.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/nomad-go/nomad/nomadtest"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	go stopWithParent(os.Getppid(), os.Stdout, stop)
	code := run(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// stopWithParent calls stop when the parent process exits, but only if the parent was the reader of
// output. This way a test that is killed leaves no cluster behind, while a cluster that a script
// starts in the background keeps running.
func stopWithParent(parent int, output *os.File, stop func()) {
	const interval = 200 * time.Millisecond
	info, err := output.Stat()
	if err != nil || info.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) == 0 {
		return
	}
	for os.Getppid() == parent {
		time.Sleep(interval)
	}
	// Wait a little longer, because the parent's files may be closed shortly after it has exited.
	time.Sleep(interval)
	signal.Ignore(syscall.SIGPIPE)
	if _, err := output.WriteString("\n"); err != nil {
		// The write failed, so no process is reading the output any more.
		stop()
	}
}

// maxAgents limits the size of a cluster. A larger one would be slow to start, and could run out of
// file descriptors.
const maxAgents = 2000

// setup holds the values of the flags.
type setup struct {
	servers, clients, both  int
	acl, tls, mutualTLS     bool
	debug, realDelays       bool
	version, region, gossip string
	control                 string
}

func run(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	var s setup
	flags := flag.NewFlagSet("nomadtest", flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.IntVar(&s.servers, "servers", 1, "the `number` of agents in server mode, named server-1\nand so on")
	flags.IntVar(&s.clients, "clients", 0, "the `number` of agents in client mode, named client-1 and so on")
	flags.IntVar(&s.both, "both", 0, "the `number` of agents in both modes, named both-1 and so on")
	flags.BoolVar(&s.acl, "acl", false, "agents ask for a token")
	flags.BoolVar(&s.tls, "tls", false, "agents speak https")
	flags.BoolVar(&s.mutualTLS, "mutual-tls", false, "agents speak https and ask for a certificate")
	flags.BoolVar(&s.debug, "debug", false, "agents without ACLs give profiles and facts about their host")
	flags.BoolVar(&s.realDelays, "real-delays", false, "agents are as slow as real ones are on purpose")
	flags.StringVar(&s.version, "version", nomadtest.DefaultVersion, "the `version` of Nomad that agents report and\nrespond as")
	flags.StringVar(&s.region, "region", "global", "the `name` of the agents' region")
	flags.StringVar(&s.gossip, "gossip-key", "", "the `key` of the servers' gossip: 16, 24 or 32 bytes in base64")
	flags.StringVar(&s.control, "control", "127.0.0.1:0", "the `address` to control the cluster at,\nhost:port")
	fail := func(err error) int {
		fmt.Fprintln(stderr, "nomadtest:", strings.TrimPrefix(err.Error(), "nomadtest: "))
		return 2
	}
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		help := bytes.NewBufferString("Runs a cluster of Nomad agents in memory, prints where they are as a line of\n" +
			"JSON, and ends when it is interrupted, or with the process that started it, if\nthat reads this line through a pipe.\n\nusage: nomadtest [flags]\n\n")
		flags.SetOutput(help)
		flags.PrintDefaults()
		help.WriteString("\nexit codes: 0 it was interrupted\n            2 wrong usage, the cluster could not be started, or the output could\n" +
			"              not be written\n")
		if _, err := help.WriteTo(stdout); err != nil {
			return fail(err)
		}
		return 0
	case err != nil:
		return fail(err)
	case flags.NArg() > 0:
		return fail(fmt.Errorf("unexpected argument %q", flags.Arg(0)))
	case max(s.servers, s.clients, s.both) > maxAgents || s.servers+s.clients+s.both > maxAgents:
		return fail(fmt.Errorf("too many agents: want at most %d", maxAgents))
	case s.servers == 0 && s.clients == 0 && s.both == 0:
		return fail(errors.New("no agents: want -servers, -clients or -both to be more than 0"))
	}
	listener, err := net.Listen("tcp", s.control)
	if err != nil {
		return fail(err)
	}
	defer listener.Close()
	var cluster *nomadtest.Cluster
	if err := try(func() { cluster = nomadtest.NewCluster(s.options()...) }); err != nil {
		return fail(err)
	}
	defer cluster.Close()

	server := &http.Server{Handler: newControl(cluster, s.region), ReadHeaderTimeout: 10 * time.Second}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	d := s.describe(cluster)
	d.Control = "http://" + listener.Addr().String()
	if err := json.NewEncoder(stdout).Encode(d); err != nil {
		server.Close()
		<-served
		return fail(err)
	}
	select {
	case err := <-served:
		return fail(err)
	case <-ctx.Done():
		server.Close()
		<-served
		return 0
	}
}

// try calls f. If package nomadtest panics, for example because of an invalid version, try returns
// the panic as an error.
func try(f func()) (err error) {
	defer func() {
		if problem := recover(); problem != nil {
			text, ok := problem.(string)
			if !ok || !strings.HasPrefix(text, "nomadtest: ") {
				panic(problem)
			}
			err = errors.New(text)
		}
	}()
	f()
	return nil
}

func (s setup) options() []nomadtest.Option {
	options := []nomadtest.Option{
		nomadtest.Servers(s.servers), nomadtest.ClientAgents(s.clients), nomadtest.Both(s.both),
		nomadtest.Version(s.version), nomadtest.Region(s.region),
	}
	for _, o := range []struct {
		given  bool
		option nomadtest.Option
	}{
		{s.acl, nomadtest.ACLs()}, {s.tls, nomadtest.TLS()}, {s.mutualTLS, nomadtest.MutualTLS()},
		{s.debug, nomadtest.Debug()}, {s.realDelays, nomadtest.RealDelays()},
	} {
		if o.given {
			options = append(options, o.option)
		}
	}
	if s.gossip != "" {
		options = append(options, nomadtest.GossipKey(s.gossip))
	}
	return options
}

// A description is the line of JSON that the program prints at startup.
type description struct {
	Control     string            `json:"control"`
	Agents      []agent           `json:"agents"`
	Tokens      map[string]string `json:"tokens,omitempty"`
	TLS         *tlsFiles         `json:"tls,omitempty"`
	Environment map[string]string `json:"environment"`
}

// clientVariables lists the environment variables that Nomad clients read. Those that the cluster
// does not need are printed with empty values, to override any settings for another cluster in the
// user's shell.
var clientVariables = []string{
	"NOMAD_ADDR", "NOMAD_CACERT", "NOMAD_CAPATH", "NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY", "NOMAD_HTTP_AUTH", "NOMAD_NAMESPACE",
	"NOMAD_REGION", "NOMAD_SKIP_VERIFY", "NOMAD_TLS_SERVER_NAME", "NOMAD_TOKEN", "NOMAD_UNIX_ADDR",
}

type agent struct {
	Name     string `json:"name"`
	URL      string `json:"url"`
	RPC      string `json:"rpc,omitempty"`  // set only for servers
	Serf     string `json:"serf,omitempty"` // set only for servers
	ServerID string `json:"server_id,omitempty"`
	NodeID   string `json:"node_id,omitempty"`
}

type tlsFiles struct {
	CAFile   string `json:"ca_file"`
	CertFile string `json:"cert_file"`
	KeyFile  string `json:"key_file"`
}

func (s setup) describe(cluster *nomadtest.Cluster) description {
	agents := cluster.Agents()
	d := description{Environment: map[string]string{}}
	for _, name := range clientVariables {
		d.Environment[name] = ""
	}
	d.Environment["NOMAD_ADDR"] = agents[0].URL()
	d.Environment["NOMAD_REGION"] = s.region
	for _, a := range agents {
		about := agent{Name: a.Name(), URL: a.URL(), ServerID: a.ServerID(), NodeID: a.NodeID()}
		if about.ServerID != "" {
			about.RPC = a.RPCAddr()
			about.Serf = a.SerfAddr()
		}
		d.Agents = append(d.Agents, about)
	}
	if s.acl {
		d.Tokens = map[string]string{
			"management": nomadtest.ManagementToken, "agent_read": nomadtest.AgentReadToken, "agent_write": nomadtest.AgentWriteToken,
			"node_read": nomadtest.NodeReadToken, "unknown": nomadtest.UnknownToken,
		}
		d.Environment["NOMAD_TOKEN"] = nomadtest.ManagementToken
	}
	if s.tls || s.mutualTLS {
		files := cluster.TLSFiles()
		d.TLS = &tlsFiles{files.CAFile, files.CertFile, files.KeyFile}
		d.Environment["NOMAD_CACERT"] = files.CAFile
		d.Environment["NOMAD_CLIENT_CERT"] = files.CertFile
		d.Environment["NOMAD_CLIENT_KEY"] = files.KeyFile
	}
	return d
}
