package nomad_test

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestLargeProfile reads a profile that is larger than a response may be. It is not held in memory.
func TestLargeProfile(t *testing.T) {
	large := strings.Repeat("profile ", 1<<20)
	profile, err := clientOf(t, playing(200, large), nomad.WithMaxResponseSize(1000)).Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	content, err := io.ReadAll(profile)
	require.NoError(t, err)
	assert.True(t, large == string(content))
}

// TestClosedProfile closes a profile of which a part is buffered.
func TestClosedProfile(t *testing.T) {
	client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "profile") }))
	profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	profile.Close()
	n, err := profile.Read(make([]byte, 4))
	assert.Zero(t, n)
	assert.ErrorIs(t, err, nomad.ErrClosed)
	assert.NotErrorIs(t, err, nomad.ErrInvalidResponse)

	ctx, cancel := context.WithCancel(t.Context())
	profile, err = client.Agent.Profile(ctx, nomad.ProfileOptions{Type: nomad.ProfileHeap})
	require.NoError(t, err)
	defer profile.Close()
	cancel()
	_, err = profile.Read(make([]byte, 4))
	assert.ErrorIs(t, err, context.Canceled)
	assert.NotErrorIs(t, err, nomad.ErrInvalidResponse)
}

// TestProfileTime checks that the requested duration is added to the time limit.
func TestProfileTime(t *testing.T) {
	inBubble(t, "20 s", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		seconds, _ := strconv.Atoi(r.URL.Query().Get("seconds"))
		time.Sleep(time.Duration(seconds) * time.Second)
		io.WriteString(w, "profile")
	}), func(t *testing.T, client *nomad.Client) {
		client, err := client.With(nomad.WithTimeout(time.Second))
		require.NoError(t, err)
		profile, err := client.Agent.Profile(t.Context(), nomad.ProfileOptions{Type: nomad.ProfileCPU, Duration: 20 * time.Second})
		require.NoError(t, err)
		content, err := io.ReadAll(profile)
		require.NoError(t, err)
		assert.Equal(t, "profile", string(content))
	})
}
