package testkit

import (
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
)

// bubbleAddress is the address of the agent that InBubble starts.
const bubbleAddress = "127.0.0.1:46467"

// InBubble runs a test in a synctest bubble with an agent in memory, so that waits take no time.
func InBubble(t *testing.T, name string, agent http.Handler, test func(*testing.T, *nomad.Client)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			listener, err := memnet.Listen("tcp", bubbleAddress)
			require.NoError(t, err)
			defer memnet.Release(bubbleAddress)
			defer listener.Close() // The server closes it only if Serve has already started.
			server := &http.Server{Handler: agent}
			go server.Serve(listener)
			defer server.Close()
			client, err := nomad.NewClient(nomad.WithAddress("http://" + bubbleAddress))
			require.NoError(t, err)
			defer client.Close()
			test(t, client)
		})
	})
}

// Stalling returns an agent that runs before for each request and then stalls until the test ends.
func Stalling(t *testing.T, before func(w http.ResponseWriter)) http.Handler {
	release := make(chan struct{})
	t.Cleanup(func() { close(release) })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		before(w)
		select {
		case <-release:
		case <-r.Context().Done():
		}
	})
}

// WriteFile returns the path of a new file.
func WriteFile(t *testing.T, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
	return path
}
