package reach

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/transport"
	"github.com/nomad-go/nomad/internal/wait"
)

const (
	// failoverWait limits the request that lets a Client with discovery find a running agent.
	failoverWait = 10 * time.Second

	// listedWait limits the wait for a listed address once a discovered server has responded.
	listedWait = 2 * time.Second
)

// Addresses returns the addresses at which to ask a Client's agents one by one. Call it again for
// each check, because its request also keeps the servers of WithDiscovery up to date.
//
// They are the Client's own addresses, unless discovery has led it to another server and none of them
// belongs to that server's cluster any more. That server then takes the place of the first address.
// If the first address is silent or has an empty server, as while its machine is being rebuilt, it is
// returned as vacant.
func Addresses(ctx context.Context, client *nomad.Client) (addresses []string, vacant string) {
	addresses = client.Addresses()
	if !hasDiscovery(client) {
		return addresses, ""
	}
	found, peers, err := askPeers(ctx, client, failoverWait)
	if err != nil || slices.Contains(addresses, found) {
		return addresses, ""
	}
	isInCluster := make([]bool, len(addresses))
	wait.Concurrently(len(addresses), len(addresses), func(i int) {
		listed, err := client.With(nomad.WithAddress(addresses[i]), nomad.WithRetries(0))
		var shown []string
		if err == nil {
			_, shown, err = askPeers(ctx, listed, listedWait)
		}
		// A server of another cluster that has taken a dead peer's address shows that peer too.
		isInCluster[i] = slices.ContainsFunc(shown, func(peer string) bool {
			return slices.Contains(peers, peer) && (!isOnHost(peer, addresses[i]) || isOnHost(peer, found))
		})
		if i == 0 && (IsSilence(err) || err == nil && len(shown) == 0) {
			vacant = addresses[0]
		}
	})
	if slices.Contains(isInCluster, true) {
		return addresses, ""
	}
	addresses[0] = found
	return addresses, vacant
}

// Agents returns a client for each of the Addresses of some Clients. None of them fails over, because
// a healthy agent would then hide an unhealthy one.
func Agents(ctx context.Context, clients ...*nomad.Client) ([]*nomad.Client, error) {
	var agents []*nomad.Client
	for _, client := range clients {
		addresses, _ := Addresses(ctx, client)
		if len(addresses) == 1 && !hasDiscovery(client) {
			agents = append(agents, client)
			continue
		}
		for _, address := range addresses {
			agent, err := client.With(nomad.WithAddress(address))
			if err != nil {
				return nil, err
			}
			agents = append(agents, agent)
		}
	}
	return agents, nil
}

func hasDiscovery(client *nomad.Client) bool {
	return client.HTTPClient().Transport.(*transport.Transport).HasDiscovery()
}

// askPeers returns the address of the agent that has answered for a Client, and its own view of the
// Raft peers. The Client's CurrentAddress would not do, because it can still be that of a dead agent.
func askPeers(ctx context.Context, client *nomad.Client, limit time.Duration) (address string, peers []string, err error) {
	ctx, cancel := transport.WithUncountedTimeout(nomad.FailFast(ctx), limit)
	defer cancel()
	call := &transport.Call{OwnRegion: true, MaxSize: transport.SmallResponse, Query: url.Values{"stale": {"true"}}}
	request, err := http.NewRequestWithContext(transport.WithCall(ctx, call), http.MethodGet,
		client.Address()+"/v1/status/peers?"+call.Query.Encode(), nil)
	if err != nil {
		return "", nil, err
	}
	response, err := client.HTTPClient().Transport.RoundTrip(request)
	if err != nil {
		return "", nil, err
	}
	defer response.Body.Close()
	if call.Failure() != nil {
		return "", nil, ErrStatus
	}
	err = json.Unmarshal(call.Body(), &peers)
	return call.Address(), peers, err
}

// isOnHost reports whether a Raft peer has the IP address of an agent's address.
func isOnHost(peer, address string) bool {
	host, _, _ := net.SplitHostPort(peer)
	u, err := url.Parse(address)
	return err == nil && u.Hostname() == host
}

// MayAdviseDiscovery reports whether WithDiscovery could keep some Clients from losing their cluster.
// Several Clients are a caller's own choice of agents.
func MayAdviseDiscovery(clients ...*nomad.Client) bool {
	return len(clients) == 1 && !hasDiscovery(clients[0]) && !strings.HasPrefix(clients[0].Address(), "unix:")
}

// A LostError says that none of the addresses of a Client without discovery responds. Err is the
// error of the first one.
type LostError struct{ Err error }

func (e LostError) Error() string {
	return e.Err.Error() + "; to outlive the servers that a Client lists, make it with nomad.WithDiscovery"
}

func (e LostError) Unwrap() error { return e.Err }
