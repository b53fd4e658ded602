package docs

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/sample"
	"github.com/nomad-go/nomad/nomadtest"
)

// jobFile is the file web.nomad.hcl, which the README's deployment program reads.
const jobFile = `job "web" {
  group "web" {
    task "web" {
      driver = "raw_exec"
      config { command = "/bin/true" }
    }
  }
}`

// program is the path of an executable that was built from a complete program of the manual.
type program string

// programs returns the complete programs among snippets.
func programs(snippets []snippet) []snippet {
	return slices.DeleteFunc(snippets, func(s snippet) bool { return !s.isProgram() })
}

// replace returns the snippet with other code in the one place where it has old.
func (s snippet) replace(t *testing.T, old, code string) snippet {
	t.Helper()
	require.Equal(t, 1, strings.Count(s.Code, old), "%v: %s", s, old)
	s.Code = strings.Replace(s.Code, old, code, 1)
	return s
}

// addressFromTag is an option of package survey that stands in for its guess of a server's address.
// The guess works for real servers, which share a port, but each simulated agent has its own.
const addressFromTag = `survey.WithAddress(func(m nomad.Member) string { return m.Tags["url"] })`

// tagAddresses gives each server the tag that addressFromTag reads.
func tagAddresses(cluster *nomadtest.Cluster) {
	for _, agent := range cluster.Agents() {
		agent.SetTag("url", agent.URL())
	}
}

// buildProgram builds a complete program exactly as the manual shows it.
func buildProgram(t *testing.T, s snippet) program {
	t.Helper()
	folder := t.TempDir()
	source := filepath.Join(folder, "main.go")
	binary := filepath.Join(folder, "main.exe")
	require.NoError(t, os.WriteFile(source, []byte(s.Code), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(folder, "web.nomad.hcl"), []byte(jobFile), 0o600))

	build := exec.CommandContext(t.Context(), "go", "build", "-o", binary, source)
	if usesOfficialClient(s) {
		build.Dir = officialModule
	}
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%v: %s", s, output)
	return program(binary)
}

// command returns a command that runs the program with additional environment variables, in a
// folder that contains the job file.
func (p program) command(t *testing.T, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(t.Context(), string(p), args...)
	cmd.Dir = filepath.Dir(string(p))
	cmd.Env = append(os.Environ(), env...)
	return cmd
}

// run runs the program and returns its output.
func (p program) run(t *testing.T, env []string, args ...string) (string, error) {
	output, err := p.command(t, env, args...).CombinedOutput()
	t.Logf("output for the arguments %q:\n%s", args, output)
	return string(output), err
}

// readmePrograms returns the README's programs that list the members and deploy a job.
func readmePrograms(t *testing.T) (list, deploy snippet) {
	found := programs(inMarkdown(t, "../README.md"))
	require.Len(t, found, 2, "every complete program of the README needs a test")
	return found[0], found[1]
}

// serverPrograms returns the complete programs of servers.md, in the order in which it shows them.
func serverPrograms(t *testing.T) []snippet {
	require.Empty(t, programs(inMarkdown(t, "guide.md")), "every complete program of the guide needs a test")
	found := programs(inMarkdown(t, "servers.md"))
	require.Len(t, found, 3, "every complete program of servers.md needs a test")
	return found
}

// removeProgram returns the manual's program that removes a dead server.
func removeProgram(t *testing.T) snippet { return serverPrograms(t)[0] }

// restartProgram returns the manual's program for a rolling restart.
func restartProgram(t *testing.T) snippet { return serverPrograms(t)[1] }

// replaceProgram returns the manual's program that replaces every server.
func replaceProgram(t *testing.T) snippet { return serverPrograms(t)[2] }

// memberStatuses returns the status of each member that the client's agent lists, by name.
func memberStatuses(t *testing.T, client *nomad.Client) map[string]nomad.MemberStatus {
	t.Helper()
	members, err := client.Agent.Members(t.Context())
	require.NoError(t, err)
	statuses := map[string]nomad.MemberStatus{}
	for member := range members.All() {
		statuses[member.Name] = member.Status
	}
	return statuses
}

func skipIfShort(t *testing.T) {
	if testing.Short() {
		t.Skip("it builds programs")
	}
}

// skipUnlessAll skips a test whose program waits for seconds in real time.
func skipUnlessAll(t *testing.T) {
	skipIfShort(t)
	if !sample.All() {
		t.Skip("it builds a program that waits for seconds; set NOMAD_TEST_ALL")
	}
}

func TestProgramOfPackageComment(t *testing.T) {
	skipIfShort(t)
	cluster := nomadtest.New(t, nomadtest.Servers(2))
	found := programs(inPackageComment(t, ".."))
	require.Len(t, found, 1)

	output, err := buildProgram(t, found[0]).run(t, []string{"NOMAD_ADDR=" + cluster.URL("server-1")})
	require.NoError(t, err)
	assert.Equal(t, "server-1.global alive 2.0.5\nserver-2.global alive 2.0.5\n", output)
}

func TestListMembers(t *testing.T) {
	skipIfShort(t)
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-3").Stop()
	source, _ := readmePrograms(t)

	output, err := buildProgram(t, source).run(t, []string{"NOMAD_ADDR=" + cluster.URL("server-1")})
	require.NoError(t, err)
	assert.Equal(t, "server-1.global alive\nserver-2.global alive\nserver-3.global failed\n", output)
}

func TestDeployRetriesRegistration(t *testing.T) {
	skipIfShort(t)
	if !sample.All() {
		t.Skip("it downloads the official client; set NOMAD_TEST_ALL")
	}
	agent := nomadtest.New(t).Agent("server-1")
	agent.Inject(nomadtest.Status(200, `{"ID":"web"}`), nomadtest.On("/v1/jobs/parse"))
	agent.Inject(nomadtest.Status(502, ""), nomadtest.On("/v1/jobs"), nomadtest.Times(1))
	registered := agent.Inject(nomadtest.Status(200, `{"EvalID":"1"}`), nomadtest.On("/v1/jobs"))
	_, source := readmePrograms(t)

	output, err := buildProgram(t, source).run(t, []string{"NOMAD_ADDR=" + agent.URL()})
	require.NoError(t, err)
	assert.Empty(t, output)
	assert.Equal(t, 1, registered.Hits())
}

// The job file takes precedence over the environment, as it does for "nomad job run".
func TestDeployFollowsJobFile(t *testing.T) {
	skipIfShort(t)
	if !sample.All() {
		t.Skip("it downloads the official client; set NOMAD_TEST_ALL")
	}
	_, source := readmePrograms(t)
	deploy := buildProgram(t, source)
	for job, want := range map[string]string{
		`{"ID":"web"}`:                       "namespace=prod&region=global",
		`{"ID":"web","Namespace":"staging"}`: "namespace=staging&region=global",
		`{"ID":"web","Namespace":"default"}`: "namespace=default&region=global",
		`{"ID":"web","Region":"eu"}`:         "namespace=prod&region=eu",
	} {
		agent := nomadtest.New(t).Agent("server-1")
		agent.Inject(nomadtest.Status(200, job), nomadtest.On("/v1/jobs/parse"))
		agent.Inject(nomadtest.Status(200, `{"EvalID":"1"}`), nomadtest.On("/v1/jobs"))

		_, err := deploy.run(t, []string{"NOMAD_ADDR=" + agent.URL(), "NOMAD_NAMESPACE=prod", "NOMAD_REGION=global"})
		require.NoError(t, err)
		requests := agent.Requests()
		i := slices.IndexFunc(requests, func(r nomadtest.Request) bool { return r.Path == "/v1/jobs" })
		require.NotEqual(t, -1, i)
		assert.Equal(t, want, requests[i].Query.Encode(), job)
	}
}

// buildShortRestart builds the manual's rolling restart with a minimum healthy time of a millisecond.
// TestProgramsOnRealServers runs the program unchanged.
func buildShortRestart(t *testing.T) program {
	skipIfShort(t)
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("the program runs its command with sh")
	}
	return buildProgram(t, restartProgram(t).replace(t, "restart, logReason)", "restart, logReason, survey.WithMinHealthyTime(time.Millisecond))"))
}

// TestRemoveDeadServer lists all servers, because the addresses of simulated ones cannot be guessed.
func TestRemoveDeadServer(t *testing.T) {
	skipIfShort(t)
	remove := buildProgram(t, removeProgram(t))
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	env := []string{"NOMAD_ADDR=" + cluster.URL("server-1") + "," + cluster.URL("server-2") + "," + cluster.URL("server-3")}
	output, err := remove.run(t, env, "server-3")
	require.Error(t, err)
	assert.Contains(t, output, "server-3.global still responds")

	cluster.Agent("server-3").Stop()
	output, err = remove.run(t, env, "server-3")
	require.NoError(t, err, output)
	assert.Equal(t, "removed server-3\n", output)
	assert.NotContains(t, memberStatuses(t, cluster.Client("server-1")), "server-3.global")
}

// buildQuickReplacement builds the manual's program that replaces every server, with a minimum healthy
// time of a second.
func buildQuickReplacement(t *testing.T) program {
	return buildProgram(t, replaceProgram(t).replace(t, "plan, logReason)", "plan, logReason, survey.WithMinHealthyTime(time.Second))"))
}

// TestReplacementKeepsOldServer shows that the program destroys nothing unless a new server has joined.
func TestReplacementKeepsOldServer(t *testing.T) {
	skipUnlessAll(t)
	if _, err := exec.LookPath("sh"); err != nil {
		t.Skip("the program runs its commands with sh")
	}
	t.Parallel()
	replace := buildQuickReplacement(t)
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	env := []string{"NOMAD_ADDR=" + cluster.URL("server-1") + "," + cluster.URL("server-2") + "," + cluster.URL("server-3")}

	for create, cause := range map[string]string{"exit 3": "exit status 3", "true": "address"} {
		output, err := replace.run(t, env, "global", "3", "new-", create, "echo destroyed >&2")
		assert.Error(t, err, create)
		assert.Regexp(t, "server for server-1.global: .*"+cause+".*run Replace again", output)
		assert.NotContains(t, output, "destroyed")
	}
}

// TestRollingRestartRefusesUncheckedServer leaves out the address of a server, which cannot be
// guessed.
func TestRollingRestartRefusesUncheckedServer(t *testing.T) {
	skipUnlessAll(t)
	t.Parallel()
	restart := buildShortRestart(t)
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	env := []string{"NOMAD_ADDR=" + cluster.URL("server-1") + "," + cluster.URL("server-2")}
	output, err := restart.run(t, env, "global", "exit 3")
	assert.Error(t, err)
	assert.Regexp(t, "no server was restarted: server-3.global was not checked .* list all servers in NOMAD_ADDR", output)
}

// TestRollingRestartEndsAtFailedCommand makes the first server by name the leader, so it also shows
// that the program does not simply restart the servers in order.
func TestRollingRestartEndsAtFailedCommand(t *testing.T) {
	t.Parallel()
	restart := buildShortRestart(t)
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-1").TakeLead()
	env := []string{"NOMAD_ADDR=" + cluster.URL("server-1") + "," + cluster.URL("server-2") + "," + cluster.URL("server-3")}

	output, err := restart.run(t, env, "global", `echo "command: $SERVER_NAME"; exit 3`)
	assert.Error(t, err)
	assert.Contains(t, output, "restarting server-2.global: exit status 3\n")
	assert.Equal(t, 1, strings.Count(output, "command: "))
}
