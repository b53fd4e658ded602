//go:build linux

package realcluster

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// marker returns an environment variable that only this agent has, and that the processes which it
// starts inherit. Unlike their parent's ID, it still identifies them after the agent has ended.
func (a *Agent) marker() string { return "REALCLUSTER_AGENT=" + a.DataDir() }

// Processes returns the IDs of the agent's running processes: its own, those of its tasks, and those
// that Nomad starts to supervise a task and to collect its output.
func (a *Agent) Processes() ([]int, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, err
	}
	var pids []int
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		// The file cannot be read if the process has ended or belongs to another user.
		environment, err := os.ReadFile(filepath.Join("/proc", entry.Name(), "environ"))
		if err == nil && slices.Contains(strings.Split(string(environment), "\x00"), a.marker()) {
			pids = append(pids, pid)
		}
	}
	return pids, nil
}
