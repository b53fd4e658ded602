package watch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	"github.com/nomad-go/nomad"
)

// StoredLogAgent is the agent whose log LogSince follows. *nomad.Agent implements it.
type StoredLogAgent interface {
	LogAgent
	MonitorExport(ctx context.Context, opts nomad.MonitorExportOptions) (*nomad.LogStream, error)
}

// LogOptions selects the log that LogSince returns.
type LogOptions struct {
	nomad.MonitorOptions

	// Service is the agent's systemd service, in whose journal the stored log is. By default, LogSince reads the log file of the agent or,
	// if there is none, the journal of the service nomad.
	Service string
}

// ErrLogBeginsLater says that the stored log of an agent begins later than the entries that are wanted, and that the agent may have written
// others before. Its log file was rotated, for example, or its journal is only in memory and the machine has restarted.
var ErrLogBeginsLater = errors.New("begins later")

// LogSince follows the log of an agent as Log does, and fills its gaps from what the agent has stored. First come the entries since a time,
// and after each outage those that the agent wrote in the meantime. With the zero time it begins with new entries.
//
// since is compared with the times in the log, which the agent's clock gives. To continue after a restart of your program, pass Resume of
// the last event. Entries that are up to 200 ms older come again, because an entry can have another time in the stored log.
//
// When the stored entries have been returned, LogSince reports Synced, also if there are none. If some may be missing, its Err says why:
// Nomad is older than 1.10.4 (ErrUnsupported), for example, the log file was rotated, or the stored log sent nothing for a minute. An entry
// comes twice if LogSince cannot tell whether it was returned before.
//
// If the stored log begins later than since, Begins says when. Err is then ErrLogBeginsLater, unless the log begins with the very first start
// of a server. The log of a client agent does not show whether a start is its first.
//
// An agent that could not send its stored log is asked for those gaps again after its next outage, for example when it has been upgraded.
// Their entries then come after newer ones. LogSince remembers the last 100 such gaps.
//
// An agent stores only the levels of its setting log_level. Stored entries of lower levels are missing, and Err may not say so. If log_file
// names a folder, the agent cannot send the file, and LogSince reads the journal.
//
// Lines that are not log entries, such as a stack trace, are returned whatever the level. Only Entry.Message is set for them.
//
// After each outage the agent sends its whole log file, and LogSince skips the older entries. With a large file this takes a while, so rotate
// it. New entries come after that. If the loop is so slow that the agent drops entries, which the log says, they are not filled in.
//
// The loop ends with ErrInvalidArgument if another agent responds, as it can if the Client has several addresses. Use a Client with one address
// for each agent whose log you want, or set Target.
//
// It requires the ACL capability agent:read.
func LogSince(ctx context.Context, agent StoredLogAgent, since time.Time, opts LogOptions) iter.Seq2[LogEvent, error] {
	return func(yield func(LogEvent, error) bool) {
		level, err := nomad.ParseLogLevel(string(cmp.Or(opts.Level, nomad.LevelInfo)))
		if err != nil {
			yield(LogEvent{}, err)
			return
		}
		l := joinedLog{agent: &sameAgent{StoredLogAgent: agent}, opts: opts, level: level, place: place{since: since}, resume: since}
		live := opts.MonitorOptions
		if !level.Includes(nomad.LevelInfo) {
			live.Level = nomad.LevelInfo // so that there is a recent entry to look for in the stored log
		}
		followLog(ctx, l.agent, live, l.read)(func(event LogEvent, err error) bool {
			if err == nil {
				event.Resume = l.resume
			}
			return yield(event, err)
		})
	}
}

// sameAgent refuses the logs of other agents than the one that responded first.
type sameAgent struct {
	StoredLogAgent
	address   string
	requested time.Time // when the live log was last requested
}

func (a *sameAgent) Monitor(ctx context.Context, opts nomad.MonitorOptions) (*nomad.LogStream, error) {
	a.requested = time.Now()
	log, err := a.StoredLogAgent.Monitor(ctx, opts)
	if err == nil && a.address == "" {
		a.address = log.Address()
	}
	return a.check(log, err, opts.Target)
}

func (a *sameAgent) MonitorExport(ctx context.Context, opts nomad.MonitorExportOptions) (*nomad.LogStream, error) {
	log, err := a.StoredLogAgent.MonitorExport(ctx, opts)
	return a.check(log, err, opts.Target)
}

func (a *sameAgent) check(log *nomad.LogStream, err error, target nomad.Target) (*nomad.LogStream, error) {
	if err != nil || target != (nomad.Target{}) || log.Address() == a.address {
		return log, err
	}
	log.Close()
	return nil, fmt.Errorf("%w: watch.LogSince: %s responds in place of %s: use a Client with one address, or set Target", nomad.ErrInvalidArgument, log.Address(), a.address)
}
