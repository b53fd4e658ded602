package transport_test

import (
	"flag"
	"os"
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

// everything reports whether the long tests run whole. Otherwise they run a sample. Tests call it while
// they run, so that go test knows that a cached result depends on the variable.
func everything() bool { return os.Getenv("NOMAD_TEST_ALL") != "" && !testing.Short() }
