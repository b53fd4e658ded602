package transport_test

import (
	"flag"
	"testing"

	"go.uber.org/goleak"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// These tests use the transport as programs do, through a nomad.Client.
func TestMain(m *testing.M) {
	testkit.ClearEnvironment()
	flag.Set("test.parallel", "16") // most tests wait; the flag -parallel overrides it
	goleak.VerifyTestMain(m)
}
