package nomad_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// TestMemoryOfResponses sends documents below the limit whose values take much more memory than their JSON: as many as fit, and fewer, down to those that are
// accepted. A call allocates at most ten times the limit, garbage included.
func TestMemoryOfResponses(t *testing.T) {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("the race detector allocates too, and empties pools")
	}
	const limit = 1 << 20
	members := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Members(ctx); return err }
	self := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Self(ctx); return err }
	host := func(ctx context.Context, c *nomad.Client) error {
		_, err := c.Agent.Host(ctx, nomad.Target{})
		return err
	}
	peers := func(ctx context.Context, c *nomad.Client) error { _, err := c.Status.Peers(ctx); return err }
	keys := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.ListKeys(ctx); return err }
	schedulers := func(ctx context.Context, c *nomad.Client) error { _, err := c.Agent.Schedulers(ctx); return err }
	for _, row := range []struct {
		call            func(context.Context, *nomad.Client) error
		document, entry string // * stands for the entries, and # for a name that differs
	}{
		{members, `{"Members":[*]}`, `{}`},
		{members, `{"Members":[*]}`, `null`},
		{members, `{"Members":[*]}`, `{"Name":"a","Tags":{"a":""}}`},
		{members, `{"Members":[{"Name":"a","Tags":{*}}]}`, `"#":""`},
		{members, `{"Members":[],"x":"*"}`, `\"Tags\"`},
		{self, `{"member":{},"stats":{},"config":{"Consuls":[*]}}`, `{}`},
		{self, `{"member":{},"stats":{},"config":{"Client":{"Meta":{*}}}}`, `"#":""`},
		{self, `{"member":{},"stats":{},"config":{"Region":1,"Client":{"Meta":{*}}}}`, `"#":""`},
		{self, `{"member":{},"config":{},"stats":{*}}`, `"#":{}`},
		{host, `{"Network":[*]}`, `{"a":""}`},
		{host, `{"Environment":{*}}`, `"#":"a"`},
		{peers, `[*]`, `"a"`},
		{keys, `{"NumNodes":1,"Keys":{*}}`, `"#":1`},
		{schedulers, `{"server_id":"a","schedulers":[*]}`, `{}`},
	} {
		for _, count := range []int{limit, 40_300, 28_700, 4000, 2000} {
			var entries strings.Builder
			for i := 0; i < count && entries.Len() < limit-200; i++ {
				entries.WriteString(strings.ReplaceAll(row.entry, "#", strconv.FormatInt(int64(i), 36)) + ",")
			}
			document := strings.Replace(row.document, "*", strings.TrimSuffix(entries.String(), ","), 1)
			client := clientOf(t, nomad.WithMaxResponseSize(limit), playing(200, document))
			allocated := func() float64 {
				var before, after runtime.MemStats
				runtime.ReadMemStats(&before)
				row.call(t.Context(), client)
				runtime.ReadMemStats(&after)
				return float64(after.TotalAlloc-before.TotalAlloc) / limit
			}
			least := allocated()
			for try := 0; least > 10 && try < 10; try++ { // The numbers are those of the whole process, in which other tests may still be ending.
				least = min(least, allocated())
			}
			assert.LessOrEqual(t, least, 10.0, "%d of %s in %s", count, row.entry, row.document)
		}
	}
}

// TestTooManyValues has the clear error, and a large pool that is still accepted.
func TestTooManyValues(t *testing.T) {
	list := func(entry string, count int) nomad.Option {
		document := `{"Members":[` + strings.Repeat(entry+",", count-1) + entry + `]}`
		return testkit.WithResponses(func(*http.Request) (int, http.Header, string) { return 200, nil, document })
	}
	_, err := clientOf(t, list("{}", 300_000)).Agent.Members(t.Context())
	assert.ErrorIs(t, err, nomad.ErrInvalidResponse)
	assert.ErrorContains(t, err, fmt.Sprintf("more than %d entries: WithMaxResponseSize", nomad.DefaultMaxResponseSize/256))

	members, err := clientOf(t, list(`{"Name":"a.global","Tags":{"region":"global"}}`, 50_000)).Agent.Members(t.Context())
	require.NoError(t, err)
	assert.Len(t, members.Members, 50_000)
}

// TestResponseSize checks the size limit of plain and compressed responses.
func TestResponseSize(t *testing.T) {
	if testing.Short() {
		t.Skip("it sends large responses, which is slow with the race detector")
	}
	t.Parallel()
	exact := `["` + strings.Repeat("a", 996) + `"]`
	for _, test := range []struct {
		name, encoding, body string
		length, want         error
	}{
		{"at the limit", "", exact, nil, nil},
		{"above the limit", "", exact + " ", nil, nomad.ErrResponseTooLarge},
		{"at the limit, compressed", "gzip", zip(exact), nil, nil},
		{"a decompression bomb", "gzip", zip(`["` + strings.Repeat("a", 50<<20) + `"]`), nil, nomad.ErrResponseTooLarge},
		{"not gzip", "gzip", exact, nil, nomad.ErrInvalidResponse},
		{"truncated gzip", "gzip", zip(exact)[:20], nil, nomad.ErrInvalidResponse},
	} {
		for _, chunked := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/chunked=%t", test.name, chunked), func(t *testing.T) {
				client := newClient(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
					if test.encoding != "" {
						w.Header().Set("Content-Encoding", test.encoding)
					}
					if !chunked {
						w.Header().Set("Content-Length", strconv.Itoa(len(test.body)))
					} else {
						w.(http.Flusher).Flush()
					}
					io.WriteString(w, test.body)
				}), nomad.WithMaxResponseSize(1000), nomad.WithCompression(true))
				servers, err := client.Agent.Servers(t.Context())
				assert.ErrorIs(t, err, test.want)
				if test.want == nil {
					assert.Len(t, servers, 1)
				}
			})
		}
	}
}
