//go:build linux

package main

import (
	"net"
	"net/http"

	"github.com/hashicorp/go-cleanhttp"
	"github.com/hashicorp/go-retryablehttp"
	official "github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// addresses are where programs find the cluster.
type addresses struct {
	balancer string
	servers  []string // the leader first, which is the worst for a program with one address
	source   string   // an IP address that no other program connects from
}

// setup is a way to use the official client.
type setup struct {
	name      string // LB stands for the load balancer
	hasTokens bool   // each dispatch has an idempotency token
	connect   func(addresses) (*official.Config, error)
}

var setups = []setup{
	{name: "official client, one address", connect: alone},
	{name: "official client, LB", connect: balanced},
	{name: "official client, LB, go-retryablehttp", connect: retrying},
	{name: "with this library, LB", connect: oursBalanced},
	{name: "with this library, LB, idempotency tokens", connect: oursBalanced, hasTokens: true},
	{name: "with this library, three addresses", connect: func(a addresses) (*official.Config, error) {
		return ours(nomad.WithAddresses(a.servers...))
	}},
	{name: "with this library, discovery", connect: func(a addresses) (*official.Config, error) {
		return ours(nomad.WithAddress(a.servers[0]), nomad.WithDiscovery(0))
	}},
}

// alone connects from an address of its own, so that it does not share the agent's limit of connections with the other set-ups.
func alone(a addresses) (*official.Config, error) {
	transport := cleanhttp.DefaultPooledTransport()
	transport.DialContext = (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(a.source)}}).DialContext
	return &official.Config{Address: a.servers[0], HttpClient: &http.Client{Transport: transport}}, nil
}

func balanced(a addresses) (*official.Config, error) {
	return &official.Config{Address: a.balancer, HttpClient: cleanhttp.DefaultPooledClient()}, nil
}

func retrying(a addresses) (*official.Config, error) {
	client := retryablehttp.NewClient()
	client.Logger = nil
	return &official.Config{Address: a.balancer, HttpClient: client.StandardClient()}, nil
}

func oursBalanced(a addresses) (*official.Config, error) { return ours(nomad.WithAddress(a.balancer)) }

func ours(opts ...nomad.Option) (*official.Config, error) {
	client, err := nomad.NewClient(opts...)
	if err != nil {
		return nil, err
	}
	return &official.Config{Address: client.Address(), HttpClient: client.HTTPClient()}, nil
}
