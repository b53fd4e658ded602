package main

import (
	"context"
	"net/http"
	"strings"

	official "github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
)

// client makes the call that is measured, on connections of its own.
type client struct {
	call  func(context.Context) error
	close func()
}

// clients are the columns of the table.
var clients = []struct {
	name    string
	connect func(url string) (client, error)
}{
	{"this client", func(url string) (client, error) { return connectThis(nomad.WithAddress(url)) }},
	{"this client, with failover", func(url string) (client, error) { return connectThis(withFailover(url)) }},
	{"official, through this client", func(url string) (client, error) { return connectLent(nomad.WithAddress(url)) }},
	{"official, through this client, with failover", func(url string) (client, error) { return connectLent(withFailover(url)) }},
	{"official, tuned transport", func(url string) (client, error) { return connectOfficial(url, tuned()) }},
	{"official client", func(url string) (client, error) { return connectOfficial(url, nil) }},
}

// tunedColumn is the client that the others are compared with.
const tunedColumn = 4

// withFailover gives a Client two addresses of the same agent. Its calls take the same way as with the addresses of several servers.
func withFailover(url string) nomad.Option {
	return nomad.WithAddresses(url, strings.Replace(url, "127.0.0.1", "localhost", 1))
}

func connectThis(addresses nomad.Option) (client, error) {
	c, err := nomad.NewClient(addresses)
	if err != nil {
		return client{}, err
	}
	return client{func(ctx context.Context) error {
		_, err := c.Agent.Members(ctx)
		return err
	}, func() { c.Close() }}, nil
}

func connectLent(addresses nomad.Option) (client, error) {
	own, err := nomad.NewClient(addresses)
	if err != nil {
		return client{}, err
	}
	c, err := connectOfficial(own.Address(), own.HTTPClient())
	c.close = func() { own.Close() }
	return c, err
}

// connectOfficial returns Nomad's official client, with an http.Client of its own if there is no other.
func connectOfficial(url string, http *http.Client) (client, error) {
	c, err := official.NewClient(&official.Config{Address: url, HttpClient: http})
	if err != nil {
		return client{}, err
	}
	return client{func(ctx context.Context) error {
		_, err := c.Agent().MembersOpts((&official.QueryOptions{}).WithContext(ctx))
		return err
	}, c.Close}, nil
}
