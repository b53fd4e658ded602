//go:build linux

package docs

import (
	"bufio"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad/internal/test/realcluster"
)

// A realRoll runs the manual's program that replaces every server, and plays its two commands.
type realRoll struct {
	*realRegion
	t       *testing.T
	program program
	env     []string

	old       []*realcluster.Agent
	created   map[*realcluster.Agent]*realcluster.Agent // created has the replacement of each old server.
	destroyed int
}

// startRoll bootstraps a region as servers.md describes, and writes a namespace. The program gets the
// addresses of the old servers. Gossip needs about 40 s to notice that a server has stopped without
// leaving, so all but the first leave.
func startRoll(t *testing.T, binary string, servers int, p program) *realRoll {
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: binary, TLS: true, ACLs: true, IsEmpty: true})
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	for i := range servers {
		_, err := cluster.AddUnjoined(t.Context(), realcluster.Unjoined{Region: "global", Expect: servers, Leaves: i > 0})
		require.NoError(t, err)
	}
	r := &realRoll{realRegion: bootstrap(t, cluster), t: t, program: p, old: cluster.Servers(), created: map[*realcluster.Agent]*realcluster.Agent{}}
	r.env = append(r.environment(t, "replace", replacePolicy), r.addresses(r.old[0]))
	r.request(t, http.MethodPut, "/v1/namespace", map[string]string{"Name": "kept"}, nil)
	return r
}

// run runs the program, always with the same command line. Once its command has been served, each line of
// the output is passed to shouldKill, which can be nil. run returns the output, and the program's error.
func (r *realRoll) run(shouldKill func(line string) bool) (output string, err error) {
	const command = `echo "command: %s $SERVER_NAME $SERVER_IP" >&2 && read -r line && echo "$line"`
	cmd := r.program.command(r.t, r.env, "global", strconv.Itoa(len(r.old)), "new-", fmt.Sprintf(command, "create"), fmt.Sprintf(command, "destroy"))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // The shell is killed together with the program.
	stdin, err := cmd.StdinPipe()
	require.NoError(r.t, err)
	defer stdin.Close()
	stdout, err := cmd.StdoutPipe()
	require.NoError(r.t, err)
	cmd.Stderr = cmd.Stdout
	require.NoError(r.t, cmd.Start())

	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		r.t.Log(lines.Text())
		output += lines.Text() + "\n"
		var result string
		command, isCommand := strings.CutPrefix(lines.Text(), "command: ")
		if isCommand {
			result = r.serve(command)
		}
		if shouldKill != nil && shouldKill(lines.Text()) {
			require.NoError(r.t, syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL))
			break
		}
		if isCommand {
			_, err := fmt.Fprintln(stdin, result)
			require.NoError(r.t, err)
		}
	}
	return output, cmd.Wait()
}

// serve creates or destroys a server, and returns what the command is to print.
func (r *realRoll) serve(command string) string {
	action, target, _ := strings.Cut(command, " ")
	old := findServer(r.t, r.old, target)
	if action == "destroy" {
		r.connect(r.t)
		require.Len(r.t, r.running(), len(r.old)+1)
		require.ElementsMatch(r.t, memberNames(r.running()), r.voters(r.t), "the new server must vote first")
		old.Stop()
		r.destroyed++
		return ""
	}
	if r.created[old] == nil {
		settings := realcluster.Unjoined{Name: fmt.Sprint("new-", len(r.cluster.Servers())+1), Region: "global", Expect: len(r.old)}
		added, err := r.cluster.AddUnjoined(r.t.Context(), settings)
		require.NoError(r.t, err)
		r.created[old] = added
	}
	return r.created[old].SerfAddr()
}

// kill runs the program until shouldKill returns true for a line of its output.
func (r *realRoll) kill(shouldKill func(line string) bool) {
	_, err := r.run(shouldKill)
	require.ErrorContains(r.t, err, "killed")
}

// hasSpare reports whether the replacement of an old server has become a voter.
func (r *realRoll) hasSpare(old *realcluster.Agent) bool {
	return r.created[old] != nil && slices.Contains(r.voters(r.t), memberName(r.created[old]))
}

// finish runs the program to its end, checks that only new servers are left, and returns the output.
func (r *realRoll) finish() string {
	began := time.Now()
	output, err := r.run(nil)
	require.NoError(r.t, err)
	r.t.Log("the last run took", time.Since(began))
	assert.True(r.t, strings.HasSuffix(output, "finished: all servers are new and healthy\n"), "the last line")
	assert.NotRegexp(r.t, "WithUnchecked|give its address as|start it, or", output)

	r.connect(r.t)
	var created []*realcluster.Agent
	for _, old := range r.old {
		created = append(created, r.created[old])
		assert.Empty(r.t, r.statusesOf(r.t, memberName(old)), "no server may list an old name")
	}
	assert.Equal(r.t, len(r.old), r.destroyed)
	assert.Equal(r.t, memberNames(created), memberNames(r.running()))
	assert.ElementsMatch(r.t, memberNames(created), r.voters(r.t))
	assert.NoError(r.t, r.cluster.AwaitHealthy(r.t.Context()))
	r.request(r.t, http.MethodGet, "/v1/namespace/kept", nil, nil)
	return output
}

// testReplacement replaces all servers in one run. Seven checks of 30 s would make this the longest
// test of the manual, so only the slow tests run the program unchanged.
func testReplacement(t *testing.T, binary string) {
	r := startRoll(t, binary, 3, buildQuickReplacement(t))
	output := r.finish()
	for _, old := range r.old {
		assert.Contains(t, output, "creating a server for "+memberName(old))
		assert.Contains(t, output, "destroying "+memberName(old))
	}
}

// slowBinary returns the binary of Nomad in an environment variable, and lets the test run in parallel.
func slowBinary(t *testing.T, variable string) string {
	if os.Getenv(variable) == "" {
		t.Skip("it requires a binary of Nomad in " + variable)
	}
	t.Parallel()
	return os.Getenv(variable)
}

func TestSlowReplacementIsKilled(t *testing.T) {
	r := startRoll(t, slowBinary(t, "NOMAD_BIN"), 3, buildProgram(t, replaceProgram(t)))
	first := r.old[0]

	r.kill(func(line string) bool { return strings.HasPrefix(line, "command: create") })
	require.Len(t, r.running(), 4)
	require.Len(t, memberStatuses(t, r.admin), 3, "it was killed before the join")

	r.kill(func(string) bool { return r.hasSpare(first) })
	require.Len(t, r.running(), 4)

	r.kill(func(line string) bool { return strings.HasPrefix(line, "command: destroy") })
	require.False(t, first.IsRunning())
	require.Contains(t, memberStatuses(t, r.admin), memberName(first), "it was killed before the removal")

	assert.Contains(t, r.finish(), memberName(first)+" is dead, and is removed without a call of Destroy")
}

func TestSlowReplacementCrashesAsVoter(t *testing.T) {
	r := startRoll(t, slowBinary(t, "NOMAD_BIN"), 3, buildProgram(t, replaceProgram(t).replace(t, "2*time.Hour", "3*time.Minute")))
	first := r.old[0]
	for range 2 {
		output, err := r.run(func(string) bool {
			if r.hasSpare(first) {
				r.created[first].Kill()
			}
			return false
		})
		require.Error(t, err)
		require.False(t, r.created[first].IsRunning())
		require.Contains(t, output, "if "+memberName(r.created[first])+" does not recover, stop it and remove it")
		require.Equal(t, r.old, r.running())
	}

	_, err := buildProgram(t, removeProgram(t)).run(t, r.env, memberName(r.created[first]))
	require.NoError(t, err)
	clear(r.created)
	r.program = buildQuickReplacement(t)
	r.finish()
}

func TestSlowReplacementUpgradesFiveServers(t *testing.T) {
	link := filepath.Join(t.TempDir(), "nomad")
	require.NoError(t, os.Symlink(slowBinary(t, "NOMAD_OLD_BIN"), link))
	r := startRoll(t, link, 5, buildProgram(t, replaceProgram(t)))
	before, err := r.admin.Agent.Self(t.Context())
	require.NoError(t, err)
	require.NoError(t, os.Remove(link))
	require.NoError(t, os.Symlink(os.Getenv("NOMAD_BIN"), link))

	r.finish()
	members, err := r.admin.Agent.Members(t.Context())
	require.NoError(t, err)
	for member := range members.All() {
		assert.NotEqual(t, before.Member.Version(), member.Version(), member.Name)
	}
}
