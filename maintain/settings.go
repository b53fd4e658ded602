package maintain

import (
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/survey"
)

// readSettings checks the arguments that all functions of this package have, and returns what the
// options have set. function is the name to use in errors.
func readSettings(function string, client *nomad.Client, opts []survey.Option) (surveyopts.Settings, error) {
	defaults := surveyopts.Settings{Timeout: survey.DefaultTimeout, JoinInterval: time.Second, AvoidsProxies: true}
	settings, err := surveyopts.Apply(defaults, opts)
	switch {
	case client == nil:
		return settings, refuse(nomad.ErrInvalidArgument, "maintain.%s needs a client", function)
	case settings.Progress != nil:
		return settings, refuse(nomad.ErrInvalidArgument, "WithProgress is not an option of maintain.%s", function)
	}
	return settings, err
}

// A reporter passes each reason for waiting on to the function of survey.WithOnWait, unless it is the
// same as the previous one.
type reporter struct {
	onWait   func(reason error)
	previous string
}

func (r *reporter) report(reason error) {
	if reason.Error() != r.previous {
		r.previous = reason.Error()
		r.onWait(reason)
	}
}
