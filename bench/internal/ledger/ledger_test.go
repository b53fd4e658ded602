package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/bench/internal/ledger"
)

func TestBalance(t *testing.T) {
	var book ledger.Ledger
	dispatched := map[string]int{}
	for _, row := range []struct {
		err  error
		jobs int
	}{
		{nil, 1}, {nil, 2}, {nil, 0},
		{nomad.ErrOutcomeUnknown, 0}, {nomad.ErrOutcomeUnknown, 1}, {nomad.ErrOutcomeUnknown, 2},
		{nomad.ErrNoLeader, 0}, {nomad.ErrNoLeader, 1},
	} {
		book.Record(func(name string) error {
			dispatched[name] = row.jobs
			return row.err
		})
	}
	want := ledger.Balance{Succeeded: 3, Failed: 5, Unknown: 3, Doubled: 2, Lost: 1, Denied: []error{nomad.ErrNoLeader}}
	assert.Equal(t, want, book.Balance(dispatched))
}
