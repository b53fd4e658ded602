package testkit

import (
	"context"
	"errors"
	"net"
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/memnet"
)

// A test that sends nothing usually ends before its server has started. Its address must still be
// released, because the system may give the same port to a real server of a later test.
func TestInBubbleReleasesItsAddress(t *testing.T) {
	errRealNetwork := errors.New("the dial was passed on to the real network")
	dial := memnet.DialContext(func(context.Context, string, string) (net.Conn, error) {
		return nil, errRealNetwork
	})
	for range 20 {
		InBubble(t, "nothing is sent", http.NotFoundHandler(), func(*testing.T, *nomad.Client) {})
		_, err := dial(t.Context(), "tcp", bubbleAddress)
		require.ErrorIs(t, err, errRealNetwork)
	}
}
