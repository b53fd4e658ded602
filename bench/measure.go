package main

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// measure has n goroutines make one call after the other for a while. The first quarter of it is for warming up, and a call
// that has not ended at its end does not count.
func measure(ctx context.Context, call func(context.Context) error, n int, span time.Duration) (succeeded, failed, perSecond float64) {
	runtime.GC()
	var good, bad atomic.Int64
	var group sync.WaitGroup
	end := time.Now().Add(span)
	counted := span * 3 / 4
	for range n {
		group.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, end)
			defer cancel()
			for ctx.Err() == nil {
				err := call(ctx)
				switch left := time.Until(end); {
				case left <= 0 || left > counted:
				case err == nil:
					good.Add(1)
				default:
					bad.Add(1)
				}
			}
		})
	}
	group.Wait()
	succeeded, failed = float64(good.Load()), float64(bad.Load())
	return succeeded, failed, succeeded / counted.Seconds()
}

// cell is what the calls of one client with one number of goroutines came to, in all rounds.
type cell struct {
	succeeded, failed float64
	rates             []float64 // calls a second, in each round
}

func (c *cell) add(succeeded, failed, perSecond float64) {
	c.succeeded += succeeded
	c.failed += failed
	c.rates = append(c.rates, perSecond)
}

// perSecond is the median of all rounds.
func (c cell) perSecond() float64 { return median(c.rates) }

// ratioTo compares the rate of each round with that of another client in the same round, and returns the median.
func (c cell) ratioTo(other cell) float64 {
	ratios := make([]float64, len(c.rates))
	for round := range ratios {
		ratios[round] = c.rates[round] / max(other.rates[round], 1)
	}
	return median(ratios)
}

func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// failedPercent is the share of calls that failed, in all rounds together.
func (c cell) failedPercent() float64 {
	return 100 * c.failed / max(c.succeeded+c.failed, 1)
}
