//go:build linux

package realcluster_test

import (
	"context"
	"encoding/json"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/realcluster"
)

// sleepingJob has one task, which does nothing. The test uses its socket and its workload identity.
// The task's name is short because it is a part of the socket's path.
const sleepingJob = `{"Job": {"ID": "app", "TaskGroups": [{"Name": "app", "Tasks": [{
	"Name": "app",
	"Driver": "raw_exec",
	"Config": {"command": "sleep", "args": ["300"]},
	"Identity": {"File": true},
	"Resources": {"CPU": 1, "MemoryMB": 64}
}]}]}}`

// TestTaskSocketDuringRestart reads over the socket of a task while its client agent is interrupted
// and started again. No read may fail. The test does not require root.
func TestTaskSocketDuringRestart(t *testing.T) {
	node, secretsDir := startTask(t)
	socket := filepath.Join(secretsDir, "api.sock")
	token, err := os.ReadFile(filepath.Join(secretsDir, "nomad_token"))
	require.NoError(t, err)
	client, err := nomad.NewClient(nomad.WithAddress("unix://"+socket), nomad.WithToken(string(token)))
	require.NoError(t, err)
	defer client.Close()

	read := func() bool {
		var nodes []struct{ Name string }
		_, err := client.Do(t.Context(), &nomad.Request{Path: "/v1/nodes"}, &nodes)
		return assert.NoError(t, err) && assert.Len(t, nodes, 1) && assert.Equal(t, node.Name, nodes[0].Name)
	}
	require.True(t, read(), "before the restart")

	reading, stopReading := context.WithCancel(t.Context())
	var reader sync.WaitGroup
	defer reader.Wait()
	defer stopReading()
	reader.Go(func() {
		for reading.Err() == nil && read() {
			time.Sleep(100 * time.Millisecond)
		}
	})

	node.Stop()
	_, err = os.Stat(socket)
	require.ErrorIs(t, err, fs.ErrNotExist, "a stopped agent must have removed the socket")
	pids, err := node.Processes()
	require.NoError(t, err)
	require.NotEmpty(t, pids, "the check for remaining processes must be able to find those of a task")

	// The agent stays down for longer than the 2 s for which any temporary failure is retried.
	var restart sync.WaitGroup
	defer restart.Wait()
	restart.Go(func() {
		time.Sleep(3 * time.Second)
		assert.NoError(t, node.Start())
	})
	began := time.Now()
	require.True(t, read(), "while the socket was gone")
	t.Logf("a read that began without a socket succeeded after %v", time.Since(began))
}

// startTask starts a cluster that runs sleepingJob, whose workload identity may read nodes. It
// returns the client agent and the task's secrets folder.
func startTask(t *testing.T) (node *realcluster.Agent, secretsDir string) {
	binary := os.Getenv("NOMAD_BIN")
	if binary == "" {
		t.Skip("it requires a binary of Nomad in NOMAD_BIN")
	}
	cluster, err := realcluster.Start(t.Context(), realcluster.Options{Binary: binary, ACLs: true, Tasks: true})
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	operator, err := cluster.Client()
	require.NoError(t, err)
	t.Cleanup(func() { operator.Close() })

	node, err = cluster.AddClient()
	require.NoError(t, err)
	t.Cleanup(func() { checkNoProcessRemains(t, node) })
	require.NoError(t, cluster.AwaitHealthy(t.Context()))

	put := func(path, body string) {
		_, err := operator.Do(t.Context(), &nomad.Request{Method: http.MethodPut, Path: path, Body: json.RawMessage(body)}, nil)
		require.NoError(t, err)
	}
	put("/v1/acl/policy/app", `{
		"Name": "app",
		"Rules": "node { policy = \"read\" }",
		"JobACL": {"Namespace": "default", "JobID": "app"}
	}`)
	put("/v1/jobs", sleepingJob)
	t.Cleanup(func() { removeTask(t, operator, node) })

	var allocations []struct{ ID, ClientStatus string }
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := operator.Do(t.Context(), &nomad.Request{Path: "/v1/job/app/allocations"}, &allocations)
		require.NoError(c, err)
		require.Len(c, allocations, 1, node.Log())
		require.Equal(c, "running", allocations[0].ClientStatus, node.Log())
	}, time.Minute, 200*time.Millisecond)
	return node, filepath.Join(node.DataDir(), "alloc", allocations[0].ID, "app", "secrets")
}

// removeTask stops sleepingJob, and waits until the agent has removed its allocation. Killing the
// task would not be enough, because an agent that runs as root creates mounts and cgroups for it.
// All connections to the task's socket must be closed, or the agent cannot unmount its folder.
func removeTask(t *testing.T, operator *nomad.Client, node *realcluster.Agent) {
	ctx := context.WithoutCancel(t.Context())
	if !node.IsRunning() {
		require.NoError(t, node.Start())
	}
	_, err := operator.Do(ctx, &nomad.Request{Method: http.MethodDelete, Path: "/v1/job/app"}, nil)
	require.NoError(t, err)
	local, err := node.Client()
	require.NoError(t, err)
	defer local.Close()
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		_, err := local.Do(ctx, &nomad.Request{Path: "/v1/client/gc"}, nil)
		require.NoError(c, err)
		allocations, err := os.ReadDir(filepath.Join(node.DataDir(), "alloc"))
		require.NoError(c, err)
		require.Empty(c, allocations)
	}, time.Minute, 200*time.Millisecond)
}

// checkNoProcessRemains kills the agent. If any process that it has started goes on running, the
// test fails, and that process is killed too.
func checkNoProcessRemains(t *testing.T, node *realcluster.Agent) {
	node.Kill()
	assert.EventuallyWithT(t, func(c *assert.CollectT) {
		pids, err := node.Processes()
		require.NoError(c, err)
		require.Empty(c, pids, "processes have outlived their task")
	}, 10*time.Second, 100*time.Millisecond)
	pids, err := node.Processes()
	require.NoError(t, err)
	for _, pid := range pids {
		syscall.Kill(pid, syscall.SIGKILL)
	}
}
