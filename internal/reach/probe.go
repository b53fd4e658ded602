package reach

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/nomad-go/nomad"
)

// BalancerProbes is how many probes it takes to notice a load balancer. One that picks one of three
// servers at random sends all of them to a particular server once in 6,561 times.
const BalancerProbes = 8

// ErrStatus is the error of Probe for a response whose status is not 200, unless the status says that a
// proxy has not reached the agent.
var ErrStatus = errors.New("the response has an unexpected status")

// Probe gets a path at the address of client, and decodes up to limit bytes of JSON into out. It closes
// its connection, because a load balancer can choose an agent once for each connection.
func Probe(ctx context.Context, client *nomad.Client, path string, limit int64, out any) error {
	address := client.Address()
	if strings.HasPrefix(address, "unix:") {
		// The socket's path must not become a part of the request's path.
		address = "http://localhost"
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address+path, nil)
	if err != nil {
		return err
	}
	request.Close = true
	response, err := client.HTTPClient().Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusBadGateway {
		return fmt.Errorf("%w (%d)", nomad.ErrUnavailable, response.StatusCode)
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%w (%d)", ErrStatus, response.StatusCode)
	}
	return json.NewDecoder(io.LimitReader(response.Body, limit)).Decode(out)
}
