package docs

import (
	"testing"

	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

func TestMain(m *testing.M) {
	testkit.ClearEnvironment()
	m.Run()
}
