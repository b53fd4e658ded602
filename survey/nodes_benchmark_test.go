package survey_test

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/agentconn"
	"github.com/nomad-go/nomad/survey"
)

// BenchmarkNodesGrowth shows how the cost of a survey grows with the number of nodes. Its metric "ratio" is
// the time for 10,000 nodes divided by the time for 1,000, and should be at most 12. Nothing waits for
// a network, so with -cpu 1 that time is CPU time.
func BenchmarkNodesGrowth(b *testing.B) {
	var few, many time.Duration
	for b.Loop() {
		for range 10 {
			few += timeNodes(b, 1000)
		}
		many += timeNodes(b, 10_000)
	}
	few /= 10
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(few.Seconds()*1000/float64(b.N), "ms/1000-nodes")
	b.ReportMetric(many.Seconds()*1000/float64(b.N), "ms/10000-nodes")
	b.ReportMetric(float64(many)/float64(few), "ratio")
}

// timeNodes returns how long a new Client takes to survey n nodes. It replaces only the dialer, so
// the time includes the work of the connection pool, which keeps track of every node.
func timeNodes(b *testing.B, n int) time.Duration {
	nodes := make([]string, n)
	for i := range nodes {
		nodes[i] = fmt.Sprintf(`{"ID":"%d","Name":"node-%[1]d","Status":"ready"}`, i)
	}
	list := "[" + strings.Join(nodes, ",") + "]"
	network := func(agentconn.Dial) agentconn.Dial {
		return func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go serveNodes(far, list)
			return near, nil
		}
	}
	defer agentconn.Memory.Store(agentconn.Memory.Swap(&network))
	client, err := nomad.NewClient(nomad.WithAddress("http://127.0.0.1:4646"))
	require.NoError(b, err)
	defer client.Close()

	began := time.Now()
	surveyed, err := survey.Nodes(b.Context(), client)
	took := time.Since(began)
	require.NoError(b, err)
	require.Len(b, surveyed, n)
	for _, node := range surveyed {
		require.True(b, node.OK(), node)
	}
	return took
}

// serveNodes responds on conn as a server with the given list of nodes, or as any of those nodes.
func serveNodes(conn net.Conn, list string) {
	defer conn.Close()
	requests := bufio.NewReader(conn)
	for {
		req, err := http.ReadRequest(requests)
		if err != nil {
			return
		}
		var body string
		switch req.URL.Path {
		case "/v1/nodes":
			body = list
		case "/v1/agent/members":
			body = `{"ServerName":"s","ServerRegion":"global","ServerDC":"dc1","Members":[` +
				`{"Name":"s.global","Addr":"127.0.0.1","Port":4648,"Status":"alive","Tags":{"region":"global"}}]}`
		case "/v1/agent/health":
			body = `{"client":{"ok":true,"message":"ok"}}`
		default:
			body = fmt.Sprintf(`{"HTTPAddr":"node-%s.invalid:4646"}`, strings.TrimPrefix(req.URL.Path, "/v1/node/"))
		}
		fmt.Fprintf(conn, "HTTP/1.1 200 OK\r\nVary: Accept-Encoding\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
	}
}
