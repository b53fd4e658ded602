package nomad_test

import (
	"context"
	"fmt"
	"log"
	"net/http"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// printingTransport prints the status of each response.
type printingTransport struct {
	next http.RoundTripper
}

func (t printingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := t.next.RoundTrip(req)
	if err == nil {
		fmt.Println(req.Method, req.URL.Path, res.StatusCode)
	}
	return res, err
}

func ExampleWithTransport() {
	cluster := nomadtest.NewCluster()
	defer cluster.Close()

	wrap := func(next http.RoundTripper) http.RoundTripper { return printingTransport{next} }
	client, err := nomad.NewClient(nomad.WithAddress(cluster.URL("server-1")), nomad.WithTransport(wrap))
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()

	if _, err := client.Agent.Health(context.Background()); err != nil {
		log.Fatal(err)
	}
	// Output: GET /v1/agent/health 200
}
