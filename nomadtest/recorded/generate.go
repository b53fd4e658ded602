//go:build ignore

// This program generates the VERSION.json files in its directory. Each file holds the response of a
// real server of that version to /v1/agent/self.
package main

import (
	"encoding/json"
	"log"
	"os"

	"github.com/nomad-go/nomad/internal/test/wire"
)

func main() {
	recordings, err := wire.Stored()
	check(err)
	for _, recording := range recordings {
		for _, x := range recording.Exchanges {
			if x.Name == "self on srv1" {
				var self map[string]json.RawMessage
				check(json.Unmarshal([]byte(x.Text()), &self))
				text, err := json.MarshalIndent(self, "", "\t")
				check(err)
				check(os.WriteFile("recorded/"+recording.Nomad+".json", append(text, '\n'), 0o644))
			}
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
