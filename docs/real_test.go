//go:build linux

package docs

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
	"github.com/nomad-go/nomad/maintain"
)

// These ACL policies grant exactly the capabilities that the manual names for each program.
const (
	listPolicy    = `node { policy = "read" }`
	removePolicy  = `node { policy = "read" }` + "\n" + `agent { policy = "write" }`
	restartPolicy = `node { policy = "read" }` + "\n" + `operator { policy = "read" }` + "\n" + `agent { policy = "read" }`
	replacePolicy = `node { policy = "read" }` + "\n" + `operator { policy = "read" }` + "\n" + `agent { policy = "write" }`
	deployPolicy  = `namespace "default" { capabilities = ["submit-job"] }`
)

// TestProgramsOnRealServers runs the complete programs of the manual against real servers with
// mutual TLS and ACLs, and checks what they have done to the cluster.
func TestProgramsOnRealServers(t *testing.T) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	options := realcluster.Options{Binary: binary, TLS: true, ACLs: true, Workers: true}

	// Both parts mostly wait, so they run at once even where t.Parallel would not allow it.
	var running sync.WaitGroup
	running.Go(func() { t.Run("keep the servers", func(t *testing.T) { testOperations(t, options) }) })
	running.Go(func() { t.Run("replace every server", func(t *testing.T) { testReplacement(t, binary) }) })
	running.Wait()
}

// testOperations runs all programs but the one that replaces every server.
//
// The steps share one cluster, and follow what an operator would do. A fourth server joins, and
// one of the first three dies. The dead server is removed, because it would block a rolling restart.
// Then all servers are restarted, and a job is deployed while the leader is down. Finally two
// servers die, and the removal has to refuse to work without a quorum.
func testOperations(t *testing.T, options realcluster.Options) {
	cluster, err := realcluster.Start(t.Context(), options)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	r := &realRegion{cluster: cluster}
	r.connect(t)

	listEnv := r.environment(t, "list", listPolicy)
	removeEnv := r.environment(t, "remove", removePolicy)
	restartEnv := r.environment(t, "restart", restartPolicy)
	deployEnv := r.environment(t, "deploy", deployPolicy)

	_, err = cluster.AddServer()
	require.NoError(t, err)
	require.NoError(t, cluster.AwaitHealthy(t.Context()))
	dead := r.follower(t)
	dead.Kill()

	// The programs are built after the crash, because gossip needs about 40 s to notice it.
	listSource, deploySource := readmePrograms(t)
	list := buildProgram(t, listSource)
	remove := buildProgram(t, removeProgram(t))
	deploy := buildProgram(t, deploySource)
	restart := buildProgram(t, restartProgram(t))

	t.Run("list the members", func(t *testing.T) {
		output, err := list.run(t, append(listEnv, r.addresses(dead)))
		require.NoError(t, err)
		for _, server := range r.running() {
			assert.Contains(t, output, memberName(server)+" alive\n")
		}
	})

	removed := t.Run("remove a dead server", func(t *testing.T) {
		name := memberName(dead)
		env := append(removeEnv, r.addresses(r.follower(t)))
		for _, refused := range []string{"server-9.global", memberName(r.follower(t))} {
			_, err := remove.run(t, env, refused)
			require.Error(t, err, refused)
		}
		require.Len(t, memberStatuses(t, r.admin), 4)

		leader, err := r.leader(t).Client()
		require.NoError(t, err)
		defer leader.Close()
		eventually(t, "the leader no longer lists "+name+" as alive", func() bool {
			return memberStatuses(t, leader)[name] != nomad.StatusAlive
		})

		if memberStatuses(t, leader)[name] == nomad.StatusFailed { // In some versions of Nomad, it stays failed.
			require.NoError(t, leader.Agent.ForceLeave(t.Context(), name))
		}
		eventually(t, "all servers list "+name+" as left", func() bool {
			return slices.Equal(r.statusesOf(t, name), slices.Repeat([]nomad.MemberStatus{nomad.StatusLeft}, 3))
		})

		r.makeFollowersIgnorePrune(t, leader, name)
		output, err := remove.run(t, env, name)
		require.NoError(t, err)
		assert.Equal(t, "removed "+name+"\n", output)
		assert.Empty(t, r.statusesOf(t, name), "no server may list the name")
		assert.NotContains(t, r.voters(t), name)
		eventually(t, "the running servers are the only voters", func() bool {
			return slices.Equal(r.voters(t), memberNames(r.running()))
		})
	})
	if !removed {
		return // The dead server would block the rolling restart.
	}

	t.Run("rolling restart and deployment", func(t *testing.T) {
		servers := r.running()
		var restarted []*realcluster.Agent
		env := append(restartEnv, r.addresses(r.follower(t)))
		runRollingRestart(t, restart, env, servers, func(server *realcluster.Agent) {
			r.requireAllHealthy(t)
			restarted = append(restarted, server)
			isLast := len(restarted) == len(servers)
			if !isLast {
				assert.NotEqual(t, r.leader(t).Name, server.Name, "the leader must be restarted last")
			}
			server.Stop()
			if isLast {
				_, err := deploy.run(t, append(deployEnv, r.addresses(server)))
				assert.NoError(t, err)
			}
			require.NoError(t, server.Start())
		})
		assert.ElementsMatch(t, memberNames(servers), memberNames(restarted))
		r.requireAllHealthy(t)

		var job struct {
			Version    int
			TaskGroups []struct{ Name string }
		}
		r.request(t, http.MethodGet, "/v1/job/web", nil, &job)
		assert.Len(t, job.TaskGroups, 1)
		assert.LessOrEqual(t, job.Version, 1, "the README allows one extra version")
	})

	t.Run("remove a server without a quorum", func(t *testing.T) {
		survivor := r.follower(t)
		killed := r.leader(t)
		for _, server := range r.running() {
			if server != survivor {
				server.Kill()
			}
		}
		client, err := survivor.Client()
		require.NoError(t, err)
		defer client.Close()
		eventually(t, survivor.Name+" has no leader", func() bool {
			_, err := client.Status.Leader(t.Context())
			return errors.Is(err, nomad.ErrNoLeader)
		})

		output, err := remove.run(t, append(removeEnv, r.addresses(survivor)), memberName(killed))
		require.Error(t, err)
		assert.Contains(t, output, "removing a server requires a leader")
		assert.Contains(t, memberStatuses(t, client), memberName(killed))
	})
}

// bootstrap joins the empty servers of a cluster without a token, and then creates the management token.
func bootstrap(t *testing.T, cluster *realcluster.Cluster) *realRegion {
	client, err := cluster.Client(nomad.WithToken(""))
	require.NoError(t, err)
	defer client.Close()
	var addresses []string
	for _, server := range cluster.Servers() {
		addresses = append(addresses, server.SerfAddr())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	require.NoError(t, maintain.Join(ctx, client, addresses))
	require.NoError(t, cluster.AwaitHealthy(ctx))
	require.NoError(t, cluster.BootstrapACLs(ctx))
	r := &realRegion{cluster: cluster}
	r.connect(t)
	return r
}

// runRollingRestart runs the manual's program until it ends. Its restart command prints the name and
// IP address that it was given, and then blocks on its input until restart has returned.
func runRollingRestart(t *testing.T, p program, env []string, servers []*realcluster.Agent, restart func(*realcluster.Agent)) {
	cmd := p.command(t, env, "global", `echo "command: $SERVER_NAME $SERVER_IP" && read -r line`)
	serveCommands(t, cmd, func(target string) string {
		restart(findServer(t, servers, target))
		return ""
	})
}

// serveCommands runs a program until it ends. For each line of its output that begins with "command: ",
// it passes the rest to serve, and writes the result to the program's input as a line.
func serveCommands(t *testing.T, cmd *exec.Cmd, serve func(string) string) {
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	defer stdin.Close()
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(t, cmd.Start())

	lines := bufio.NewScanner(stdout)
	for lines.Scan() {
		t.Log(lines.Text())
		if command, isCommand := strings.CutPrefix(lines.Text(), "command: "); isCommand {
			_, err := fmt.Fprintln(stdin, serve(command))
			require.NoError(t, err)
		}
	}
	require.NoError(t, cmd.Wait())
}

// findServer returns the server whose full name and IP address are in target, separated by a space.
func findServer(t *testing.T, servers []*realcluster.Agent, target string) *realcluster.Agent {
	i := slices.IndexFunc(servers, func(server *realcluster.Agent) bool {
		return target == memberName(server)+" "+server.IP
	})
	require.NotEqual(t, -1, i, "%q is not one of the expected servers", target)
	return servers[i]
}

// realRegion inspects a cluster of real servers with a management token.
type realRegion struct {
	cluster *realcluster.Cluster
	admin   *nomad.Client
}

// connect makes a new Client for admin, with the addresses of all servers that the cluster has by now.
func (r *realRegion) connect(t *testing.T) {
	admin, err := r.cluster.Client(nomad.WithWaitForReady())
	require.NoError(t, err)
	t.Cleanup(func() { admin.Close() })
	r.admin = admin
}

func (r *realRegion) request(t *testing.T, method, path string, body, out any) {
	t.Helper()
	_, err := r.admin.Do(t.Context(), &nomad.Request{Method: method, Path: path, Body: body}, out)
	require.NoError(t, err)
}

// environment creates a token with the given ACL policy, and returns the environment variables for
// that token and for mutual TLS.
func (r *realRegion) environment(t *testing.T, policyName, rules string) []string {
	policy := map[string]string{"Name": policyName, "Rules": rules}
	r.request(t, http.MethodPut, "/v1/acl/policy/"+policyName, policy, nil)
	var token struct{ SecretID string }
	spec := map[string]any{"Type": "client", "Policies": []string{policyName}}
	r.request(t, http.MethodPut, "/v1/acl/token", spec, &token)
	files := r.cluster.TLS()
	return []string{
		"NOMAD_TOKEN=" + token.SecretID,
		"NOMAD_CACERT=" + files.CAFile,
		"NOMAD_CLIENT_CERT=" + files.CertFile,
		"NOMAD_CLIENT_KEY=" + files.KeyFile,
		"NOMAD_TLS_SERVER_NAME=server.global.nomad",
	}
}

// addresses returns the variable NOMAD_ADDR with the address of first, followed by those of the
// other running servers.
func (r *realRegion) addresses(first *realcluster.Agent) string {
	urls := []string{first.URL()}
	for _, server := range r.running() {
		if server != first {
			urls = append(urls, server.URL())
		}
	}
	return "NOMAD_ADDR=" + strings.Join(urls, ",")
}

func (r *realRegion) running() []*realcluster.Agent {
	return slices.DeleteFunc(r.cluster.Servers(), func(server *realcluster.Agent) bool {
		return !server.IsRunning()
	})
}

func (r *realRegion) leader(t *testing.T) *realcluster.Agent {
	leader, err := r.cluster.Leader(t.Context())
	require.NoError(t, err)
	return leader
}

func (r *realRegion) follower(t *testing.T) *realcluster.Agent { return r.followers(t)[0] }

func (r *realRegion) followers(t *testing.T) []*realcluster.Agent {
	leader := r.leader(t)
	return slices.DeleteFunc(r.running(), func(server *realcluster.Agent) bool {
		return server == leader
	})
}

// makeFollowersIgnorePrune makes two followers ignore the leader's next prune of a member that has
// left. Each join exchanges their lists, which raises that member's Lamport time, and Serf drops a
// prune that is not newer. On any cluster, the periodic exchanges can do the same within minutes.
//
// Gossip lets the leader's clock catch up within half a second, so after the first three joins more
// follow in the background until the leader has dropped the member.
func (r *realRegion) makeFollowersIgnorePrune(t *testing.T, leader *nomad.Client, name string) {
	followers := r.followers(t)
	follower, err := followers[0].Client()
	require.NoError(t, err)
	t.Cleanup(func() { follower.Close() })
	join := func() error {
		_, err := follower.Agent.Join(t.Context(), fmt.Sprint(followers[1].IP, ":", realcluster.SerfPort))
		return err
	}
	isListed := func() bool {
		members, err := leader.Agent.Members(t.Context())
		return err == nil && slices.ContainsFunc(members.Members, func(m nomad.Member) bool { return m.Name == name })
	}
	for range 3 {
		require.NoError(t, join())
	}
	var background sync.WaitGroup
	t.Cleanup(background.Wait)
	background.Go(func() {
		for isListed() {
			if err := join(); err != nil {
				return
			}
		}
	})
}

// statusesOf returns the status of a member according to each running server that lists it.
func (r *realRegion) statusesOf(t *testing.T, name string) []nomad.MemberStatus {
	var statuses []nomad.MemberStatus
	for _, server := range r.running() {
		client, err := server.Client()
		require.NoError(t, err)
		defer client.Close()
		var members *nomad.Members
		eventually(t, server.Name+" has started and accepts the token", func() bool {
			members, err = client.Agent.Members(t.Context())
			return err == nil
		})
		for member := range members.All() {
			if member.Name == name {
				statuses = append(statuses, member.Status)
			}
		}
	}
	return statuses
}

// voters returns the sorted names of the servers that vote in Raft.
func (r *realRegion) voters(t *testing.T) []string {
	var raft struct {
		Servers []struct {
			Node  string
			Voter bool
		}
	}
	r.request(t, http.MethodGet, "/v1/operator/raft/configuration", nil, &raft)
	var names []string
	for _, server := range raft.Servers {
		if server.Voter {
			names = append(names, server.Node)
		}
	}
	slices.Sort(names)
	return names
}

// requireAllHealthy checks, without waiting or retrying, that three servers run, are healthy and
// vote in Raft.
func (r *realRegion) requireAllHealthy(t *testing.T) {
	t.Helper()
	servers := r.running()
	require.Len(t, servers, 3)
	for _, server := range servers {
		client, err := server.Client(nomad.WithRetries(0))
		require.NoError(t, err)
		_, err = client.Agent.Health(t.Context())
		client.Close()
		require.NoError(t, err, server.Name)
	}
	require.Equal(t, memberNames(servers), r.voters(t))
}

func memberName(server *realcluster.Agent) string { return server.Name + ".global" }

func memberNames(servers []*realcluster.Agent) []string {
	var names []string
	for _, server := range servers {
		names = append(names, memberName(server))
	}
	return names
}

// eventually waits for a condition. Unlike require.Eventually, it evaluates the condition in the
// test's goroutine, so the condition may end the test.
func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	deadline := time.Now().Add(2 * time.Minute)
	for !condition() {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", description)
		}
		time.Sleep(500 * time.Millisecond)
	}
}
