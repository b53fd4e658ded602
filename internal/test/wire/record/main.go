// Record sends the requests of the newest recording to real agents of another version of Nomad, and writes their responses
// in the same form:
//
//	NOMAD_BIN=/path/to/nomad go run ./internal/test/wire/record   # starts agents on loopback, and takes about two minutes
//	go generate ./nomadtest                                       # updates what agents in memory report about themselves
//	go test -run Recorded ./...                                   # lists the differences
//
// Then add new settings to package agentconfig, and change what else is different in package nomadtest.
// Record replaces what describes your machine, but read the new file before you commit it.
//
// With -self it records only what a server reports of itself, which is all that package nomadtest takes from a recording.
// That is enough for a version that is not the newest.
//
// To test with recordings that are not in this repository, put them into a folder and name it in NOMAD_RECORDINGS.
package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/wire"
	"github.com/nomad-go/nomad/nomadtest"
)

func main() {
	log.SetFlags(0)
	self := flag.Bool("self", false, "record only what a server reports of itself")
	folder := flag.String("o", "internal/test/wire/testdata", "the `folder` for the recording")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := record(ctx, *self, *folder); err != nil {
		log.Fatal("record: ", err)
	}
}

func record(ctx context.Context, self bool, folder string) error {
	stored, err := wire.Stored()
	if err != nil {
		return err
	}
	r := &recorder{agents: map[string]*nomadtest.Process{}, last: stored[len(stored)-1], tokens: map[string]string{}}
	defer func() {
		for _, agent := range r.agents {
			agent.Close()
		}
	}()
	exchanges := r.last.Exchanges
	if self {
		exchanges = slices.DeleteFunc(exchanges, func(x wire.Exchange) bool { return x.Name != "self on srv1" })
		err = r.start(ctx, "srv1", nomadtest.Servers(1, server...))
	} else {
		err = r.startAll(ctx)
	}
	if err != nil {
		return err
	}
	version, err := r.agents["srv1"].Client().Agent.Self(ctx)
	if err != nil {
		return err
	}
	recording := wire.Recording{Nomad: version.Config.Version.Version}
	for _, x := range exchanges {
		if x.Name == "members with one failed" {
			if err := r.crash(ctx); err != nil {
				return err
			}
		}
		if x, err = r.send(ctx, x); err != nil {
			return fmt.Errorf("%s: %w", x.Name, err)
		}
		recording.Exchanges = append(recording.Exchanges, x)
	}
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	encoder.SetIndent("", " ")
	if err := encoder.Encode(recording); err != nil {
		return err
	}
	file := filepath.Join(folder, "nomad-"+recording.Nomad+".json")
	log.Printf("%d responses of Nomad %s are in %s", len(recording.Exchanges), recording.Nomad, file)
	return os.WriteFile(file, text.Bytes(), 0o644)
}

type recorder struct {
	last      wire.Recording // the newest one, whose requests are sent
	agents    map[string]*nomadtest.Process
	tokens    map[string]string // by kind
	local     []string          // pairs of a port or ID in the newest recording, and its counterpart here
	anonymous []string          // pairs of a text that describes this machine, and what is recorded instead
}

const gossipKey = "cg8StVXbQJ0gPvMd9o7yrg=="

var server = []nomadtest.AgentOption{nomadtest.Names("srv1"), nomadtest.Debug(), nomadtest.GossipKey(gossipKey)}

func (r *recorder) startAll(ctx context.Context) error {
	err := r.start(ctx, "srv1", nomadtest.Servers(1, server...))
	if err != nil {
		return err
	}
	known := nomadtest.KnownServers(r.agents["srv1"].RPCAddr())
	for _, agent := range []struct {
		name   string
		option nomadtest.Option
	}{
		{"srv2", nomadtest.Servers(1, nomadtest.Names("srv2"), nomadtest.Expect(0), nomadtest.GossipKey(gossipKey))},
		{"cli1", nomadtest.ClientAgents(1, nomadtest.Names("cli1"), nomadtest.Debug(), known)},
		{"acl1", nomadtest.Servers(1, nomadtest.Names("acl1"), nomadtest.ACLs())},
		{"wedge1", nomadtest.Servers(1, nomadtest.Names("wedge1"), nomadtest.Expect(3))},
		{"both1", nomadtest.Both(1, nomadtest.Names("both1"))},
	} {
		if err := r.start(ctx, agent.name, agent.option); err != nil {
			return err
		}
	}
	if err := r.createTokens(ctx); err != nil {
		return err
	}
	return await(ctx, func() bool { // until its first heartbeat, an agent lists its servers twice
		self, err := r.agents["both1"].Client().Agent.Self(ctx)
		return err == nil && self.Stats["client"]["heartbeat_ttl"] != "0s"
	})
}

// start starts an agent and notes its ports, ID and files. In recordings srv1 has the ports 21000 to 21002, srv2 21010 to 21012, and so
// on.
func (r *recorder) start(ctx context.Context, name string, option nomadtest.Option) error {
	agent, err := nomadtest.StartProcess(ctx, option)
	if err != nil {
		return err
	}
	r.agents[name] = agent
	self, err := agent.Client(nomad.WithToken(nomadtest.ManagementToken)).Agent.Self(ctx)
	if err != nil {
		return err
	}
	place := 10 * slices.Index([]string{"srv1", "srv2", "cli1", "acl1", "wedge1", "both1"}, name)
	for i, port := range []int{self.Config.Ports.HTTP, self.Config.Ports.RPC, self.Config.Ports.Serf} {
		recorded := strconv.Itoa(21000 + place + i)
		r.local = append(r.local, recorded, strconv.Itoa(port))
		r.anonymous = append(r.anonymous, strconv.Itoa(port), recorded)
	}
	for _, x := range r.last.Exchanges {
		var recorded struct{ Stats map[string]map[string]string }
		if x.Name == "self on "+name && json.Unmarshal([]byte(x.Text()), &recorded) == nil && recorded.Stats["client"] != nil {
			r.local = append(r.local, recorded.Stats["client"]["node_id"], self.Stats["client"]["node_id"])
		}
	}
	consul := "127.0.0.1:8500" // Nomad's default
	if wire.Since(self.Config.Version.Version, "1.11") {
		consul = "localhost:8500"
	}
	r.anonymous = append(r.anonymous, self.Config.Files[0], name+".hcl", self.Config.DataDir, "/var/lib/nomad/"+name,
		self.Config.Consuls[0].Addr.Reveal(), consul, os.Getenv("NOMAD_BIN"), "/usr/bin/nomad")
	if revision := self.Config.Version.Revision; revision != "" {
		r.anonymous = append(r.anonymous, revision, "")
	}
	return nil
}

// createTokens creates a token of each kind that the recorded requests have.
func (r *recorder) createTokens(ctx context.Context) error {
	client := r.agents["acl1"].Client(nomad.WithToken(nomadtest.ManagementToken))
	r.tokens = map[string]string{"anonymous": "", "management": nomadtest.ManagementToken, "unknown": nomadtest.UnknownToken, "malformed": nomadtest.MalformedToken}
	for kind, policy := range map[string]string{"agent-read": `agent { policy = "read" }`, "agent-write": `agent { policy = "write" }`, "node-read": `node { policy = "read" }`} {
		_, err := client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/policy/" + kind, Body: map[string]string{"Name": kind, "Rules": policy}}, nil)
		if err != nil {
			return err
		}
		var token struct{ SecretID string }
		_, err = client.Do(ctx, &nomad.Request{Method: http.MethodPut, Path: "/v1/acl/token", Body: map[string]any{"Name": kind, "Type": "client", "Policies": []string{kind}}}, &token)
		if err != nil {
			return err
		}
		r.tokens[kind] = token.SecretID
	}
	return nil
}

// crash ends srv2 when it has a vote, so that srv1 loses its quorum, and waits until srv1 has noticed.
func (r *recorder) crash(ctx context.Context) error {
	client := r.agents["srv1"].Client()
	err := await(ctx, func() bool {
		self, err := client.Agent.Self(ctx)
		return err == nil && self.Stats.RaftPeers() == 1
	})
	if err != nil {
		return err
	}
	r.agents["srv2"].Stop()
	return await(ctx, func() bool {
		members, err := client.Agent.Members(ctx)
		return err == nil && slices.ContainsFunc(members.Members, func(m nomad.Member) bool { return m.Status == nomad.StatusFailed })
	})
}

func await(ctx context.Context, done func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for !done() {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
	return nil
}

// send sends the request of an exchange and returns the exchange with the response to it.
func (r *recorder) send(ctx context.Context, x wire.Exchange) (wire.Exchange, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	path := strings.NewReplacer(r.local...).Replace(x.Path)
	request, err := http.NewRequestWithContext(ctx, x.Method, r.agents[x.Agent].URL()+path, strings.NewReader(x.RequestBody))
	if err != nil {
		return x, err
	}
	if token := r.tokens[x.Token]; token != "" {
		request.Header.Set("X-Nomad-Token", token)
	}
	if x.Header["Content-Encoding"] != "" {
		request.Header.Set("Accept-Encoding", x.Header["Content-Encoding"])
	}
	transport := &http.Transport{DisableCompression: true}
	defer transport.CloseIdleConnections()
	began := time.Now()
	response, err := transport.RoundTrip(request)
	if err != nil {
		return x, err
	}
	defer response.Body.Close()
	if x.Endpoint() == "monitor" && response.StatusCode == http.StatusOK {
		end := time.AfterFunc(time.Duration(x.Seconds*float64(time.Second)), cancel) // a log has no end
		defer end.Stop()
	}
	body, err := io.ReadAll(response.Body)
	if err != nil && ctx.Err() == nil {
		return x, err
	}
	recorded := x
	x.Path = strings.NewReplacer(r.anonymous...).Replace(path)
	x.Seconds = float64(time.Since(began).Round(100*time.Millisecond)) / float64(time.Second)
	x.Status, x.Header, x.Body, x.BodyBase64 = response.StatusCode, map[string]string{}, "", ""
	for name, values := range response.Header {
		x.Header[name] = strings.Join(values, ", ")
	}
	delete(x.Header, "Date")
	body, err = r.anonymize(recorded, x, body)
	if err != nil {
		return x, err
	}
	if response.ContentLength >= 0 {
		x.Header["Content-Length"] = strconv.Itoa(len(body))
	}
	if utf8.Valid(body) {
		x.Body = string(body)
	} else {
		x.BodyBase64 = base64.StdEncoding.EncodeToString(body)
	}
	return x, nil
}

var (
	frame  = regexp.MustCompile(`"Data":"[^"]*"`)
	lookup = regexp.MustCompile(`lookup nope\.invalid.*?(\\n|\n)`)
	consul = regexp.MustCompile(`"(AutoAdvertise|ClientAutoJoin|ServerAutoJoin)":false`)
	built  = regexp.MustCompile(`"BuildDate":"[^"]*"`)
)

// anonymize returns a body with the recorded values in place of those that describe this machine.
func (r *recorder) anonymize(recorded, x wire.Exchange, body []byte) ([]byte, error) {
	replacer := strings.NewReplacer(r.anonymous...)
	switch {
	case strings.HasPrefix(x.Endpoint(), "pprof/") && x.Status == http.StatusOK && recorded.Status == http.StatusOK && x.Endpoint() != "pprof/cmdline":
		return recorded.Content(), nil // a profile describes the process, and nothing compares more than its format
	case x.Header["Content-Encoding"] == "gzip":
		unzipped, err := gzip.NewReader(bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		text, err := io.ReadAll(unzipped)
		if err != nil {
			return nil, err
		}
		var zipped bytes.Buffer
		writer := gzip.NewWriter(&zipped)
		io.WriteString(writer, replacer.Replace(string(text)))
		err = writer.Close()
		return zipped.Bytes(), err
	case x.Endpoint() == "host" && x.Status == http.StatusOK:
		return sameHost(recorded.Content(), body)
	case x.Endpoint() == "monitor":
		body = frame.ReplaceAllFunc(body, func(data []byte) []byte {
			var frame struct{ Data []byte }
			if json.Unmarshal([]byte("{"+string(data)+"}"), &frame) != nil {
				return data
			}
			return []byte(`"Data":"` + base64.StdEncoding.EncodeToString([]byte(replacer.Replace(string(frame.Data)))) + `"`)
		})
	case x.Endpoint() == "self": // StartProcess keeps agents from Consul
		body = consul.ReplaceAll(body, []byte(`"$1":true`))
		body = built.ReplaceAll(body, []byte(`"BuildDate":null`))
	}
	body = lookup.ReplaceAll(body, []byte("lookup nope.invalid on 192.0.2.53:53: no such host$1"))
	return []byte(replacer.Replace(string(body))), nil
}

// sameHost returns the response of a host with the values of the recorded host, as far as it has the same fields.
func sameHost(recorded, body []byte) ([]byte, error) {
	var before, now map[string]json.RawMessage
	if err := json.Unmarshal(recorded, &before); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(body, &now); err != nil {
		return nil, err
	}
	for name, value := range now {
		switch {
		case name == "HostData":
			inner, err := sameHost(before[name], value)
			if err != nil {
				return nil, err
			}
			now[name] = inner
		case name != "AgentID" && before[name] != nil:
			now[name] = before[name]
		}
	}
	return json.Marshal(now)
}
