package nomad

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"
)

// attemptLent sends a request once, or a second time if its token is outdated: see formerTokens.
func (c *caller) attemptLent(ctx context.Context, r *request) (*http.Response, error) {
	if strings.HasPrefix(r.path, "/v1/acl/") {
		return c.transport.attempt(ctx, r)
	}
	r.renewed = ""
	if _, isInvalid := c.former.find(r.ownToken); isInvalid {
		r.renewed = c.currentToken()
	}
	res, err := c.transport.attempt(ctx, r)
	if !errors.Is(err, ErrPermissionDenied) || r.renewed != "" || r.upload.hasBegun() {
		return res, err
	}
	isKnown := func(token string) bool { return c.transport.try(ctx, r, ownTokenPath, token) == nil }
	if !c.hasNewToken(r.ownToken) || !c.former.isOutdated(r.ownToken, c.currentToken(), isKnown) {
		return res, err
	}
	drop(res)
	r.renewed = c.currentToken()
	return c.transport.sendOnce(ctx, r) // as a part of this attempt, so that a blocking query still waits
}

// attemptEvents is attemptLent for an event stream, whose first byte belongs to the attempt.
//
// Since Nomad 1.11.2, a stream that fails begins with the status 200 too. Then it ends without a byte after up to 20 s, or stays silent if the agent of a node
// passes it on. One that works has something to read at once.
func (c *caller) attemptEvents(ctx context.Context, r *request) (*http.Response, error) {
	const longest = 30 * time.Second
	attemptCtx, end := context.WithCancelCause(ctx) // from Go 1.27 on, Close waits for a Read in progress
	r.receive = func(_ context.Context, res *http.Response) error {
		if res.StatusCode != http.StatusOK {
			return nil
		}
		began, first, events := time.Now(), make([]byte, 1), res.Body
		limit := time.AfterFunc(longest, func() { end(&cause{ErrStreamStalled, longest}) })
		_, err := io.ReadFull(events, first)
		switch {
		case !limit.Stop():
			return c.whyNoEvents(ctx, r, ErrStreamStalled)
		case err == io.EOF:
			return c.whyNoEvents(ctx, r, ErrPermissionDenied)
		case err != nil:
			return transportError(ctx, began, 0, err)
		}
		res.Body = body{io.MultiReader(bytes.NewReader(first), events), events}
		return nil
	}
	res, err := c.attemptLent(attemptCtx, r)
	if res == nil {
		end(nil)
	}
	return res, err
}

// whyNoEvents explains an event stream that did not begin. If the agent cannot reach a server of the stream's region, that is the reason. Otherwise the error
// is of the given kind.
func (c *caller) whyNoEvents(ctx context.Context, r *request, kind error) error {
	if r.targetRegion() != "" || r.marks.showAgent() {
		limited, cancel := withLimit(ctx, 2*leaderWait)
		defer cancel()
		question := r.question(leaderPath, stale)
		question.agent = r.agent
		err := question.fetch(limited, c.transport.attempt, new(string))
		if showsOutage(err) || isNoPath(err) {
			return err
		}
	}
	return fmt.Errorf("%w: the event stream did not begin: the token may not read these topics, or the server has just started", kind)
}
