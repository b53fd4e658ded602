package main

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/nomad-go/nomad/nomadtest"
)

func TestQuickstart(t *testing.T) {
	var text, lines bytes.Buffer
	for _, p := range []*printer{{out: &text}, {out: &lines, asJSON: true}} {
		if err := inMemory(t.Context(), p); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		`client\.Agent\.Members\(ctx\) // .*\n(  .*\n)*  server-3\.global .*failed .*\n  server-4\.global .*alive`,
		`Self\(ctx\) // .*\n  server-3\.global (.*\n)+client\.Agent\.Self\(ctx\) // failover.*\n  server-1\.global `,
		`node\.Agent\.Servers\(ctx\) // .*\n  \[127\.0\.0\.1:\d+\]\n`,
	} {
		if !regexp.MustCompile(want).Match(text.Bytes()) {
			t.Errorf("want %s in\n%s", want, &text)
		}
	}
	for line := range bytes.Lines(lines.Bytes()) {
		if !json.Valid(line) {
			t.Errorf("want JSON: %s", line)
		}
	}
}

// TestOnAgent checks that nothing is changed on an agent of the user's own.
func TestOnAgent(t *testing.T) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "NOMAD_") {
			t.Setenv(name, "")
		}
	}
	agent := nomadtest.New(t).Agent("server-1")
	t.Setenv("NOMAD_ADDR", agent.URL())
	var out bytes.Buffer
	if err := onAgent(t.Context(), &printer{out: &out}); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "server-1.global") {
		t.Errorf("want the agent's name:\n%s", &out)
	}
	for _, r := range agent.Requests() {
		if r.Method != http.MethodGet {
			t.Errorf("%s %s changes something", r.Method, r.Path)
		}
	}
}
