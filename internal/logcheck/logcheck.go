// Package logcheck concerns the requests for Self that check which agent sends a log. It lets nomadops
// skip them, and lets package watch send them to the address that a log comes from.
package logcheck

import "context"

type skipKey struct{}

// Skip returns a context with which a log is opened without the check. It is for a caller that makes
// the check itself.
func Skip(ctx context.Context) context.Context { return context.WithValue(ctx, skipKey{}, true) }

// IsSkipped reports whether ctx comes from Skip.
func IsSkipped(ctx context.Context) bool { return ctx.Value(skipKey{}) != nil }

// AgentName sends one probe to the address that a *nomad.LogStream comes from, without retries or
// failover. It returns the name of the agent that responds, or "" if the probe fails. Package nomad
// sets it during its initialization.
var AgentName func(ctx context.Context, log any) string
