package watch

import (
	"fmt"
	"testing"
	"time"
	"unsafe"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestOfMany polls a large pool that does not change.
func TestOfMany(t *testing.T) {
	pool := map[string]nomad.Member{}
	for i := range 10_000 {
		name := fmt.Sprint("server-", i, ".global")
		pool[name] = nomad.Member{Name: name, Status: nomad.StatusAlive, Tags: map[string]string{"region": "global", "id": name}}
	}
	w := watcher[nomad.Member]{same: func(a, b nomad.Member) bool { return len(nomad.DiffMembers(a, b)) == 0 }, settle: time.Second}
	assert.Len(t, w.update(pool, time.Now()), len(pool))
	assert.Less(t, testing.AllocsPerRun(5, func() { w.update(pool, time.Now()) }), 10.)
}

// TestClocks has an outage of ten seconds. Meanwhile the clock is set back or ahead, which looks as if the machine had slept.
func TestClocks(t *testing.T) {
	since := time.Now()
	for step, want := range map[time.Duration]string{0: "10s", -time.Hour: "10s", time.Hour: "1h0m10s"} {
		now := since.Add(10 * time.Second)
		wall := (*uint64)(unsafe.Pointer(&now)) // it has the seconds in bits 30 to 62
		*wall = uint64(int64(*wall) + int64(step.Seconds())<<30)
		require.Equal(t, step, now.Round(0).Sub(since.Round(0).Add(10*time.Second)), "time.Time has changed")
		require.Equal(t, 10*time.Second, now.Sub(since))

		over := periodUntil(now, OutageOver, since, nil)
		assert.Equal(t, "outage over after "+want, over.describe())
		assert.Equal(t, want, over.header().Duration)
	}
}
