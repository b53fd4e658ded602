// Package logcheck lets nomadops skip the request for Self with which package nomad checks an agent
// before it opens the log of a named server.
package logcheck

import "context"

type skipKey struct{}

// Skip returns a context with which a log is opened without the check. It is for a caller that makes
// the check itself.
func Skip(ctx context.Context) context.Context { return context.WithValue(ctx, skipKey{}, true) }

// IsSkipped reports whether ctx comes from Skip.
func IsSkipped(ctx context.Context) bool { return ctx.Value(skipKey{}) != nil }
