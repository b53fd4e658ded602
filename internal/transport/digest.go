package transport

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"hash"
	"io"
	"net/http"
	"strings"
)

// checkDigest makes the body of res end with an error if it does not match its header Digest. A follower
// ends a forwarded snapshot like a complete one if the leader dies, and only that header shows it. The
// body must not be compressed, because agents compute the digest before they compress.
func (r *request) checkDigest(res *http.Response) {
	encoded, ok := strings.CutPrefix(res.Header.Get("Digest"), "sha-256=")
	if !ok || res.StatusCode != http.StatusOK || r.method() == http.MethodHead {
		return
	}
	if want, err := base64.StdEncoding.DecodeString(encoded); err == nil && len(want) == sha256.Size {
		res.Body = &digestBody{ReadCloser: res.Body, hash: sha256.New(), want: want}
	}
}

// A digestBody returns an error in place of io.EOF unless its content has the expected hash.
type digestBody struct {
	io.ReadCloser
	hash hash.Hash
	want []byte
}

func (b *digestBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.hash.Write(p[:n])
	if err == io.EOF && !bytes.Equal(b.hash.Sum(nil), b.want) {
		err = fmt.Errorf("the body does not match its header Digest: %w", io.ErrUnexpectedEOF)
	}
	return n, err
}
