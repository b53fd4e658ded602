// Package surveyhook lets package maintain use the options of package survey, and lets nomadops follow
// the progress of package maintain. Exported functions there would be part of the library's API.
package surveyhook

import (
	"context"
	"time"

	"github.com/nomad-go/nomad"
)

// Settings holds what a list of survey's options has set.
type Settings struct {
	OnWait           func(reason error) // It is never nil.
	AcceptsUnchecked bool
	Timeout          time.Duration
	Regions          []string

	// Addresses returns the HTTP addresses at which a server may listen. AreGuessed is false if they
	// come from the function of WithAddress.
	Addresses  func(*nomad.Client, nomad.Member) []string
	AreGuessed bool
}

// Package survey sets these variables during its initialization.
var (
	// Read returns the settings of a []survey.Option. function is the name to use in errors.
	Read func(function string, client *nomad.Client, opts any) (Settings, error)

	// ForLook is a survey.Option that lets Look ignore the earlier options that are only for waits.
	ForLook any

	// IsRemovable reports whether maintain.Remove can reach what it needs to remove a survey.RegionServer.
	IsRemovable func(server any) bool
)

// Progress says how nomadops wants to follow a join.
type Progress struct {
	// Interval is the pause between two attempts.
	Interval time.Duration

	// Note gets news that are no reason for waiting. It can get the same text more than once.
	Note func(text string)
}

type progressKey struct{}

// WithProgress returns a copy of ctx that carries progress.
func WithProgress(ctx context.Context, progress Progress) context.Context {
	return context.WithValue(ctx, progressKey{}, progress)
}

// ProgressOf returns the Progress that ctx carries, or else the default.
func ProgressOf(ctx context.Context) Progress {
	if progress, ok := ctx.Value(progressKey{}).(Progress); ok {
		return progress
	}
	return Progress{Interval: time.Second, Note: func(string) {}}
}
