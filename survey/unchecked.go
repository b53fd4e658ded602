package survey

import (
	"errors"
	"strings"

	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/internal/surveyopts"
)

// ErrNotChecked reports that a server could not be checked at its own address.
// RegionServer.NotChecked has the reason for each server. See [WithUncheckedServers].
var ErrNotChecked = errors.New("survey: a server was not checked at its own address")

// notCheckedError is an ErrNotChecked that says what a program can do about it.
type notCheckedError struct {
	addressMayBeWrong bool

	// hasTriedHTTPS is set if a server was asked with https, which only its proxy may speak.
	hasTriedHTTPS bool

	// isPermanent is set if another agent has the guessed address of a server.
	isPermanent bool
}

func (notCheckedError) Is(target error) bool { return target == ErrNotChecked }

func (e notCheckedError) Error() string {
	return e.Advice("NOMAD_ADDR or nomad.WithAddresses", "survey.WithPort", "survey.WithUncheckedServers")
}

// Advice returns the text of the error with the given names for the list of addresses, the port and
// the opt-out. The command nomadops calls it with the names of its flags.
func (e notCheckedError) Advice(addresses, port, optOut string) string {
	relyOnLeader := "to rely on the leader's report instead, use " + optOut
	if !e.addressMayBeWrong {
		return relyOnLeader
	}
	advice := "list all servers in " + addresses + ", without a load balancer"
	if e.hasTriedHTTPS {
		advice += ", and with http:// if only the proxy has TLS"
	}
	return advice + ", or use " + port + "; " + relyOnLeader
}

// An otherAgentError is the reason why a server was not checked if another agent has its address.
type otherAgentError struct {
	error
	isReplacement bool
}

func (e otherAgentError) Unwrap() error { return e.error }

// IsReplacement tells package maintain whether the other agent has the server's gossip address too.
func (e otherAgentError) IsReplacement() bool { return e.isReplacement }

// requireAllChecked returns an error that names each server which was not checked at its own address,
// or nil if there is none. Servers with the same reason are listed together.
func requireAllChecked(regions ...*Region) error {
	var advice notCheckedError
	var causes []string
	serversByCause := map[string][]RegionServer{}
	for _, r := range regions {
		for _, s := range r.Servers {
			if s.NotChecked == nil || r.acceptsUnchecked {
				continue
			}
			advice.addressMayBeWrong = advice.addressMayBeWrong || !errors.As(s.NotChecked, new(rightAddressError))
			advice.hasTriedHTTPS = advice.hasTriedHTTPS || surveyopts.IsHTTPS(s.Address)
			advice.isPermanent = advice.isPermanent || s.Guessed && errors.As(s.NotChecked, new(otherAgentError))
			cause := show.Error(s.NotChecked)
			if serversByCause[cause] == nil {
				causes = append(causes, cause)
			}
			serversByCause[cause] = append(serversByCause[cause], s)
		}
	}
	if causes == nil {
		return nil
	}
	var reasons []string
	for _, cause := range causes {
		reasons = append(reasons, describeUnchecked(serversByCause[cause])+": "+cause)
	}
	return unsafeError{append(reasons, advice.Error()), []error{advice}}
}

// describeUnchecked says that the servers were not checked, and where the first one was asked if its
// address was guessed.
func describeUnchecked(servers []RegionServer) string {
	var names []string
	for _, s := range servers {
		names = append(names, show.Line(s.Member.Name))
	}
	first := servers[0]
	switch {
	case len(servers) == 1 && first.Guessed:
		return names[0] + " was not checked at " + first.Address
	case len(servers) == 1:
		return names[0] + " was not checked"
	case first.Guessed:
		return strings.Join(names, ", ") + " were not checked at addresses such as " + first.Address
	}
	return strings.Join(names, ", ") + " were not checked"
}
