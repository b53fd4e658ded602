package main

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// runAt runs the program with the agent's address as the only variable of Nomad.
func runAt(t *testing.T, agent *nomadtest.Agent, opts options) (string, error) {
	return runWithAddresses(t, opts, agent.URL())
}

// runWithAddresses runs the program with NOMAD_ADDR as the only variable of Nomad.
func runWithAddresses(t *testing.T, opts options, addresses ...string) (string, error) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "NOMAD_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("NOMAD_ADDR", strings.Join(addresses, ","))
	var out strings.Builder
	err := run(t.Context(), opts, &out)
	return out.String(), err
}

func assertOnlyReads(t *testing.T, agent *nomadtest.Agent) {
	t.Helper()
	require.NotEmpty(t, agent.Requests())
	for _, request := range agent.Requests() {
		assert.Equal(t, http.MethodGet, request.Method, request.Path)
	}
}

func TestChangesNothingWithoutFlags(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1))
	const start = "health: healthy\nagent: Nomad " + nomadtest.DefaultVersion + " in region global\n"
	const members = "member: server-1.global alive\n"
	for name, want := range map[string]string{
		"server-1": start + members,
		"client-1": start + "known server: " + cluster.Agent("server-1").RPCAddr() + "\n" + members,
	} {
		output, err := runAt(t, cluster.Agent(name), options{})
		require.NoError(t, err)
		assert.Equal(t, want, output)
		assertOnlyReads(t, cluster.Agent(name))
	}
}

func TestUpdateServers(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1))
	second := cluster.Agent("server-2").RPCAddr()
	third := cluster.Agent("server-3").RPCAddr()

	output, err := runAt(t, cluster.Agent("client-1"), options{updateServers: second + "," + third})
	require.NoError(t, err)
	assert.Contains(t, output, "known server: "+second+"\n")
	assert.Contains(t, output, "known server: "+third+"\n")
	assert.Equal(t, 2, strings.Count(output, "known server: "))
}

func TestJoin(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	added := cluster.AddServer("server-4", nomadtest.Unjoined())

	output, err := runAt(t, cluster.Agent("server-1"), options{join: added.SerfAddr()})
	require.NoError(t, err)
	assert.Contains(t, output, "joined: 1\n")
	assert.Contains(t, output, "member: server-4.global alive\n")
}

func TestForceLeave(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	agent := cluster.Agent("server-1")
	cluster.Agent("server-3").Stop()

	_, err := runAt(t, agent, options{forceLeave: "server-3"})
	assert.EqualError(t, err, `no member is named "server-3"`)
	_, err = runAt(t, agent, options{forceLeave: "server-2.global"})
	assert.EqualError(t, err, "server-2.global is listed as alive")
	assertOnlyReads(t, agent)

	output, err := runAt(t, agent, options{forceLeave: "server-3.global"})
	require.NoError(t, err)
	assert.Contains(t, output, "forced to leave: server-3.global\n")
	output, err = runAt(t, agent, options{})
	require.NoError(t, err)
	assert.Contains(t, output, "member: server-3.global left\n")
}

func TestForceLeaveOfFirstAddress(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-1").Stop()

	output, err := runWithAddresses(t, options{forceLeave: "server-1.global"},
		cluster.URL("server-1"), cluster.URL("server-2"), cluster.URL("server-3"))
	require.NoError(t, err)
	assert.Contains(t, output, "cannot list the known servers: nomad: GET "+cluster.URL("server-1"))
	assert.Contains(t, output, "forced to leave: server-1.global\n")
}

func TestPermanentErrorOfServersEndsProgram(t *testing.T) {
	agent := nomadtest.New(t, nomadtest.Servers(1), nomadtest.ClientAgents(1)).Agent("client-1")
	agent.Inject(nomadtest.Status(403, "Permission denied"), nomadtest.On("servers"))

	_, err := runAt(t, agent, options{})
	assert.ErrorIs(t, err, nomad.ErrPermissionDenied)
}

func TestForceLeaveWithoutQuorum(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-2").Stop()
	cluster.Agent("server-3").Stop()

	output, err := runAt(t, cluster.Agent("server-1"), options{forceLeave: "server-3.global"})
	assert.ErrorIs(t, err, nomad.ErrNoLeader)
	assert.Contains(t, output, "health: unhealthy")
	assertOnlyReads(t, cluster.Agent("server-1"))
}

func TestForceLeaveOfReplacedServer(t *testing.T) {
	cluster := nomadtest.New(t, nomadtest.Servers(3))
	cluster.Agent("server-3").Stop()
	cluster.AddServer("server-4").SetTag("id", cluster.Agent("server-3").ServerID())

	_, err := runAt(t, cluster.Agent("server-1"), options{forceLeave: "server-3.global"})
	assert.EqualError(t, err, "server-4.global has the ID or address of server-3.global, and would be removed from Raft too")
	assertOnlyReads(t, cluster.Agent("server-1"))
}
