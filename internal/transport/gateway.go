package transport

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
)

// This file detects successes that a proxy has made up without forwarding the request. Many writes
// expect no response, so their callers would take any status 200 for Nomad's.

// checkWrite returns an error if the successful response to a write is a web page, such as the
// sign-in page of a gateway. body is as much of the response as has been read.
func (r *request) checkWrite(res *http.Response, body []byte) error {
	// A program can use HTTPClient for other requests than those of Nomad's API, such as a login.
	isForNomad := r.agent != nil && (r.isFromLibrary || strings.HasPrefix(r.path, "/v1/"))
	if r.isWrite && isForNomad && res.StatusCode < http.StatusMultipleChoices && r.isWebPage(res.Header, body) {
		return webPageError(res)
	}
	return nil
}

// isWebPage reports whether a buffered body is a web page. The content type alone does not show
// that, because some frameworks for fake agents label all of their responses as HTML.
func (r *request) isWebPage(header http.Header, body []byte) bool {
	contentType := header.Get("Content-Type")
	if contentType == "application/json" {
		return false
	}
	if !r.isFromLibrary {
		body = plainText(header, body, largeResponse)
	}
	body = bytes.TrimLeft(body, "\ufeff \t\r\n")
	if len(body) == 0 {
		return false
	}
	return body[0] == '<' || strings.HasPrefix(contentType, "text/html") && !json.Valid(body)
}

func webPageError(res *http.Response) error {
	return fmt.Errorf("%w: status %d, content type %q: it is a web page, not a response of Nomad's API",
		ErrInvalidResponse, res.StatusCode, res.Header.Get("Content-Type"))
}

// checkEmptySuccess returns an error if a successful response is the empty one that Caddy sends for
// a request that none of its sites or routes matches.
//
// The headers alone do not prove that, because the task API sends no mark, and Caddy can be told to
// remove it. So a probe decides: Nomad never responds to it without a body, and if that response has
// the mark, a response to the request would have had it too.
func (a *attempt) checkEmptySuccess(conns *connections, res *http.Response) error {
	req := a.request
	if a.agent == nil || !req.isWrite && !req.isFromLibrary || !looksLikeCaddy(res) {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.ctx, routeWait)
	defer cancel()
	probe := req.newProbe(leaderPath, stale)
	probe.region = ""
	probing := newAttempt(ctx, probe, a.agent)
	defer probing.end()
	answer, err := probing.exchange(conns)
	defer closeBody(answer)
	probing.log(answer, err)
	switch {
	case answer == nil:
		return nil
	case err == nil && looksLikeCaddy(answer):
		return fmt.Errorf("%w: Caddy sent an empty response of its own, as it does if none of its sites matches: "+
			"check the host name in the address", ErrInvalidResponse)
	case hasMark(answer.Header):
		return fmt.Errorf("%w: Caddy sent an empty response of its own, as it does if none of its routes matches: "+
			"let it forward this method and path", ErrInvalidResponse)
	}
	return nil
}

// looksLikeCaddy reports whether res is an empty success that has Caddy's name and none of Nomad's
// headers.
func looksLikeCaddy(res *http.Response) bool {
	body, isBuffered := res.Body.(*bufferedBody)
	if !isBuffered || body.buffer.Len() > 0 || res.StatusCode >= http.StatusMultipleChoices {
		return false
	}
	return res.Header.Get("Server") == "Caddy" && !hasMark(res.Header) && res.Header.Get(indexHeader) == ""
}
