package ops

import (
	"context"
	"sync"
	"time"

	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/wait"
)

// refusalInterval is the pause before a request with a refused token is sent again.
const refusalInterval = 500 * time.Millisecond

// warmUp calls step, and repeats it for up to conn.warmUp while an agent refuses the ACL token, as a
// server does that has just started. It tells the operator about the delay.
//
// A subcommand uses it for the steps that end it if the token is refused. Such a step must be safe to
// repeat, so it must not read the operator's input, open a file or print a result.
func warmUp[T any](ctx context.Context, conn *connection, out *printer, step func() (T, error)) (T, error) {
	return retryRefused(ctx, conn.warmUp, warmUpNote(conn, out, conn.warmUp), step)
}

// warmUpNote returns a function that tells the operator that a refused token is being retried for up
// to limit. Only its first call prints anything.
func warmUpNote(conn *connection, out *printer, limit time.Duration) func() {
	refused := "the ACL token"
	if conn.token == "" {
		refused = "the request without an ACL token"
	}
	return sync.OnceFunc(func() {
		out.note("%s was refused; retrying for up to %v, in case the server has just started", refused, limit)
	})
}

// retryRefused calls step until the ACL token is no longer refused, the limit has passed or the
// context ends. It calls onRetry before each pause, unless onRetry is nil.
func retryRefused[T any](ctx context.Context, limit time.Duration, onRetry func(), step func() (T, error)) (T, error) {
	result, err := step()
	deadline := time.Now().Add(limit)
	for acltoken.IsRefused(err) && time.Now().Before(deadline) {
		if onRetry != nil {
			onRetry()
		}
		wait.Sleep(ctx, refusalInterval)
		if ctx.Err() != nil {
			break
		}
		result, err = step()
	}
	return result, err
}
