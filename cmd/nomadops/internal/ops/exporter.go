package ops

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/urfave/cli/v3"
)

// exporterOptions holds the flags of nomadops exporter.
type exporterOptions struct {
	commonOptions
	cacheFor time.Duration
	listen   string
	once     bool
}

func newExporterCommand(prog *program) *cli.Command {
	var opts exporterOptions
	return newCommand(prog, subcommand{
		name:           "exporter",
		defaultTimeout: 9 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runExporter(ctx, opts, conn, out)
		},
	})
}

func (opts *exporterOptions) bindFlags(f *flagSet, common commonFlags) {
	every := f.every(&opts.cacheFor, 0, "cache the metrics for this `time`")
	tokenFile := f.string(&opts.tokenFile, "token-file", "", "`file` with the ACL token, read again when it changes")
	listen := f.string(&opts.listen, "listen", "127.0.0.1:9646", "`address` to listen on; there is no access control")
	once := f.bool(&opts.once, "once", "print the metrics and exit, with 1 if nomad_up is 0")

	f.exclusive(once, listen)
	f.exclusive(once, every)
	f.afterParse(func() error {
		f.warnUnused("because metrics are always in Prometheus's text format", common.json)
		if opts.demo {
			f.warnUnused("with -demo", tokenFile)
		} else if opts.tokenFile != "" {
			f.warnUnused("with -token-file", common.token)
		}
		return nil
	})
}

func runExporter(ctx context.Context, opts exporterOptions, conn *connection, out *printer) error {
	logger := slog.New(slog.NewTextHandler(out.stderr, nil))
	e := newExporter(ctx, conn, opts.cacheFor, logger)
	if opts.once {
		page, up := e.scrape(opts.timeout)
		out.stdout.Write(page)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return failIf(!up)
	}

	listener, err := net.Listen("tcp", opts.listen)
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", e.serveMetrics)
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `<!DOCTYPE html><title>Nomad exporter</title><a href="metrics">Metrics of a Nomad cluster</a>`)
	})
	server := &http.Server{
		Handler:      mux,
		ErrorLog:     slog.NewLogLogger(logger.Handler(), slog.LevelError),
		ReadTimeout:  10 * time.Second,
		WriteTimeout: opts.timeout + 10*time.Second,
		IdleTimeout:  2 * time.Minute,
	}
	stop := context.AfterFunc(ctx, func() { server.Close() })
	defer stop()
	logger.Info("serving metrics", "url", "http://"+listener.Addr().String()+"/metrics")
	err = server.Serve(listener)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// An exporter surveys the cluster when it is scraped, and keeps the counters that span surveys.
type exporter struct {
	// ctx is the parent context of all surveys. A survey can serve several scrapers, so it must not
	// end with the request of any one of them.
	ctx      context.Context
	conn     *connection
	cacheFor time.Duration
	logger   *slog.Logger

	mu sync.Mutex
	// running holds the surveys in progress, indexed by their timeout.
	running map[time.Duration]*surveyRun
	// latest is the survey that finished last, or nil if none has finished yet.
	latest      *surveyRun
	surveyCount float64
	errorCounts map[string]float64
	// failures holds the parts that have failed and not recovered since, so that only changes are
	// logged. The error is nil if a part is no longer checked.
	failures map[surveyPart]error
}

func newExporter(ctx context.Context, conn *connection, cacheFor time.Duration, logger *slog.Logger) *exporter {
	return &exporter{
		ctx:      ctx,
		conn:     conn,
		cacheFor: cacheFor,
		logger:   logger,
		running:  map[time.Duration]*surveyRun{},
		failures: map[surveyPart]error{},
		// Each counter is exported from the start, so that Prometheus sees its first increase.
		errorCounts: map[string]float64{partMembers: 0, partServer: 0, partStats: 0, partAutopilot: 0, partNodes: 0},
	}
}

// A surveyRun is one survey of the cluster. Its other fields are valid once done is closed.
type surveyRun struct {
	done     chan struct{}
	page     []byte
	up       bool
	finished time.Time
}

func (e *exporter) serveMetrics(w http.ResponseWriter, r *http.Request) {
	page, _ := e.scrape(surveyTimeout(r, e.conn.timeout))
	if e.ctx.Err() != nil {
		http.Error(w, "the exporter is shutting down", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
	w.Write(page)
}

// surveyTimeout returns how long the survey for a request may take: nine tenths of the scrape timeout
// that Prometheus announces, but no more than limit. The result is rounded, so that scrapers with
// almost the same timeout can share a survey.
func surveyTimeout(r *http.Request, limit time.Duration) time.Duration {
	announced, err := time.ParseDuration(r.Header.Get("X-Prometheus-Scrape-Timeout-Seconds") + "s")
	if err != nil || announced <= 0 {
		return limit
	}
	rounded := (announced * 9 / 10).Truncate(100 * time.Millisecond)
	return min(limit, max(rounded, 50*time.Millisecond))
}

// scrape returns the page of metrics within the timeout, and the value of nomad_up. The page is nil if
// the exporter is shutting down.
//
// Concurrent scrapers with the same timeout share one survey. A scraper with a different timeout gets
// its own, because it would otherwise either wait too long or get fewer metrics than it has time for.
func (e *exporter) scrape(timeout time.Duration) (page []byte, up bool) {
	run, isNew := e.runFor(timeout)
	if isNew {
		started := time.Now()
		ctx, cancel := context.WithTimeout(e.ctx, timeout)
		defer cancel()
		e.finish(run, timeout, started, collectMetrics(ctx, e.conn, timeout))
	}
	<-run.done
	return run.page, run.up
}

// runFor returns a cached or running survey that can serve a scraper with the given timeout. If there
// is none, it registers a new one, which the caller has to carry out.
func (e *exporter) runFor(timeout time.Duration) (run *surveyRun, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.latest != nil && time.Since(e.latest.finished) < e.cacheFor {
		return e.latest, false
	}
	if run := e.running[timeout]; run != nil {
		return run, false
	}
	run = &surveyRun{done: make(chan struct{})}
	e.running[timeout] = run
	return run, true
}

// finish adds the exporter's own metrics to the results of a survey, renders the page, and wakes the
// scrapers that are waiting for it.
func (e *exporter) finish(run *surveyRun, timeout time.Duration, started time.Time, m *metrics) {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer close(run.done)
	delete(e.running, timeout)
	if e.ctx.Err() != nil {
		return
	}
	e.recordFailures(m)
	e.latest = run
	e.surveyCount++
	run.up = m.failures[surveyPart{kind: partMembers}] == nil
	run.finished = time.Now()

	m.add("nomad_exporter_survey_duration_seconds", run.finished.Sub(started).Seconds())
	m.add("nomad_exporter_survey_timestamp_seconds", float64(run.finished.UnixMilli())/1000)
	m.add("nomad_exporter_surveys_total", e.surveyCount)
	for kind, count := range e.errorCounts {
		m.add("nomad_exporter_errors_total", count, "part", kind)
	}
	m.addBool("nomad_up", run.up)
	run.page = m.render()
}

// recordFailures counts the failures of a survey, and logs the parts that have started or stopped
// failing. A part that the survey could not check has not recovered. The caller must hold e.mu.
func (e *exporter) recordFailures(m *metrics) {
	for part, err := range m.failures {
		e.errorCounts[part.kind]++
		if e.failures[part] == nil {
			e.logger.Warn("failed", "part", part.String(), "error", explain(err))
		}
		e.failures[part] = err
	}
	hasMembers := m.succeeded[surveyPart{kind: partMembers}]
	for part := range e.failures {
		switch {
		case m.succeeded[part]:
			e.logger.Info("recovered", "part", part.String())
			delete(e.failures, part)
		case hasMembers && m.failures[part] == nil:
			// The part is no longer checked, as for a server that has left. If it fails again, the
			// reason can be a new one, and is logged.
			e.failures[part] = nil
		}
	}
}
