package transport_test

import (
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const snapshotPath = "/v1/operator/snapshot"

var wholeSnapshot = strings.Repeat("jobs and nodes\n", 1000)

func digestOf(content string) string {
	sum := sha256.Sum256([]byte(content))
	return "sha-256=" + base64.StdEncoding.EncodeToString(sum[:])
}

// sendingSnapshot returns an agent that sends content with the given digest, and ends it properly.
func sendingSnapshot(digest, content string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Digest", digest)
		if r.Header.Get("Accept-Encoding") != "gzip" {
			io.WriteString(w, content)
			return
		}
		w.Header().Set("Content-Encoding", "gzip")
		zipped := gzip.NewWriter(w)
		io.WriteString(zipped, content)
		zipped.Close()
	}
}

// snapshotReaders read a snapshot in each way in which the Client sees its plain content.
var snapshotReaders = map[string]func(t *testing.T, client *nomad.Client, path string) (string, error){
	"HTTPClient": func(t *testing.T, client *nomad.Client, path string) (string, error) {
		return readAsOfficial(t, client, path, nil)
	},
	"HTTPClient with gzip": fileReaders["compressed"],
	"Do":                   fileReaders["Do"],
	"Do with compression": func(t *testing.T, client *nomad.Client, path string) (string, error) {
		client, err := client.With(nomad.WithCompression(true))
		require.NoError(t, err)
		return fileReaders["Do"](t, client, path)
	},
}

func TestDigest(t *testing.T) {
	digest := digestOf(wholeSnapshot)
	for name, test := range map[string]struct {
		digest, content string
		want            error
	}{
		"a whole snapshot":   {digest, wholeSnapshot, nil},
		"a cut snapshot":     {digest, wholeSnapshot[:9000], io.ErrUnexpectedEOF},
		"an empty snapshot":  {digest, "", io.ErrUnexpectedEOF},
		"other content":      {digest, strings.ToUpper(wholeSnapshot), io.ErrUnexpectedEOF},
		"another algorithm":  {"md5=AAAA", wholeSnapshot, nil},
		"a malformed digest": {"sha-256=AAAA", wholeSnapshot, nil},
	} {
		for way, read := range snapshotReaders {
			testkit.InBubble(t, name+"/"+way, sendingSnapshot(test.digest, test.content), func(t *testing.T, client *nomad.Client) {
				content, err := read(t, client, snapshotPath)
				require.ErrorIs(t, err, test.want)
				if err == nil {
					assert.Equal(t, test.content, content)
				}
			})
		}
	}
}

func TestDigestThatIsNotChecked(t *testing.T) {
	agent := sendingSnapshot(digestOf(wholeSnapshot), wholeSnapshot)
	testkit.InBubble(t, "the caller decompresses another response", agent, func(t *testing.T, client *nomad.Client) {
		content, err := fileReaders["compressed"](t, client, "/v1/other")
		require.NoError(t, err)
		assert.Equal(t, wholeSnapshot, content)
	})
	testkit.InBubble(t, "a response to HEAD has no body", agent, func(t *testing.T, client *nomad.Client) {
		_, _, err := send(t, client.HTTPClient(), http.MethodHead, client.Address()+snapshotPath, nil, nil)
		assert.NoError(t, err)
	})
}

func TestCutSnapshotIsRetried(t *testing.T) {
	var requests atomic.Int32
	agent := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		content := wholeSnapshot
		if requests.Add(1) == 1 {
			content = content[:9000]
		}
		sendingSnapshot(digestOf(wholeSnapshot), content)(w, r)
	})
	testkit.InBubble(t, "Do", agent, func(t *testing.T, client *nomad.Client) {
		content, err := fileReaders["Do"](t, client, snapshotPath)
		require.EqualValues(t, 2, requests.Load())
		require.NoError(t, err)
		assert.Equal(t, wholeSnapshot, content)
	})
}
