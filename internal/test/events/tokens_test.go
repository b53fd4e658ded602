//go:build linux

package events

import (
	"context"
	"errors"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/watch"
)

// TestTokens lets tokens end in each possible way. It takes over a minute, because no token can expire sooner.
func TestTokens(t *testing.T) {
	requireNomad(t)
	if !*long {
		t.Skip("it requires -long")
	}
	t.Parallel()
	server, err := nomadtest.StartProcess(t.Context(), nomadtest.ACLs())
	require.NoError(t, err)
	defer server.Close()
	admin := server.Client()
	do := func(method, path string, body, out any) {
		_, err := admin.Do(t.Context(), &nomad.Request{Method: method, Path: path, Body: body}, out)
		assert.NoError(t, err)
	}
	var cases sync.WaitGroup
	for _, name := range []string{"refused", "deleted", "expired", "demoted"} {
		cases.Go(func() {
			policy := "/v1/acl/policy/" + name
			do(http.MethodPut, policy, object{"Name": name, "Rules": `namespace "*" { policy = "read" }`}, nil)
			request := object{"Type": "client", "Policies": []string{name}}
			switch name {
			case "expired":
				request["ExpirationTTL"] = "1m"
			case "refused":
				do(http.MethodDelete, policy, nil, nil)
			}
			var token struct{ AccessorID, SecretID string }
			do(http.MethodPut, "/v1/acl/token", request, &token)

			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			began := time.Now()
			opts := watch.EventOptions{Topics: map[string][]string{"Job": {name}}, Namespace: "default"}
			for event, err := range watch.Events(ctx, server.Client(nomad.WithToken(token.SecretID)), opts) {
				if !assert.NoError(t, err, name) {
					return
				}
				t.Log(name, "after", time.Since(began).Round(time.Second), event)
				switch {
				case event.Kind == watch.Outage && errors.Is(event.Err, nomad.ErrPermissionDenied):
					return
				case event.Kind != watch.Gap:
					assert.Contains(t, []string{"demoted", "refused"}, name, "the first Outage names a token that has ended: %v", event)
				case name == "deleted":
					do(http.MethodDelete, "/v1/acl/token/"+token.AccessorID, nil, nil)
				case name == "demoted":
					do(http.MethodDelete, policy, nil, nil)
				case name == "expired":
					time.Sleep(61 * time.Second)
					_, err := admin.Do(ctx, registration(newJob("default", name, "")), nil)
					assert.NoError(t, err)
				}
			}
		})
	}
	cases.Wait()
}
