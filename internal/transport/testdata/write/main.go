// Command write shows which method a program that is not a test binary uses. It sends two writes to
// the address in its argument: one with the Client's connections, and one with its own HTTP client.
package main

import (
	"context"
	"log"
	"net/http"
	"os"

	"github.com/nomad-go/nomad"
)

func main() {
	address := nomad.WithAddress(os.Args[1])
	write(address)
	write(address, nomad.WithHTTPClient(new(http.Client)))
}

func write(opts ...nomad.Option) {
	client, err := nomad.NewClient(opts...)
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	req := &nomad.Request{Method: http.MethodPut, Path: "/v1/job/pay/dispatch"}
	if _, err := client.Do(context.Background(), req, nil); err != nil {
		log.Fatal(err)
	}
}
