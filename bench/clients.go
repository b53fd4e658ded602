package main

import (
	"context"
	"net/http"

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
	{"this client", connectThis},
	{"official, through this client", connectLent},
	{"official, tuned transport", func(url string) (client, error) { return connectOfficial(url, tuned()) }},
	{"official client", func(url string) (client, error) { return connectOfficial(url, nil) }},
}

// tunedColumn is the client that the others are compared with.
const tunedColumn = 2

func connectThis(url string) (client, error) {
	c, err := nomad.NewClient(nomad.WithAddress(url))
	if err != nil {
		return client{}, err
	}
	return client{func(ctx context.Context) error {
		_, err := c.Agent.Members(ctx)
		return err
	}, func() { c.Close() }}, nil
}

func connectLent(url string) (client, error) {
	own, err := nomad.NewClient(nomad.WithAddress(url))
	if err != nil {
		return client{}, err
	}
	c, err := connectOfficial(url, own.HTTPClient())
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
