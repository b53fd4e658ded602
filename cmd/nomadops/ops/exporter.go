package ops

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v3"
)

func exporter() *cli.Command {
	return command("exporter", 9*time.Second, []string{"once listen", "once interval"}, export,
		everyFlag("serve the same results for this `time`", 0),
		stringFlag("token-file", "`file` with the ACL token, read again when it changes", ""),
		stringFlag("listen", "`address` to serve at; there is no access control", "127.0.0.1:9646"),
		boolFlag("once", "print the metrics and exit, with 1 if nomad_up is 0"))
}

func export(ctx context.Context, c *call) error {
	log := slog.New(slog.NewTextHandler(c.log, nil))
	e := newMetricsPage(ctx, c, log)
	if c.Bool("once") {
		page, up := e.get(c.Duration("timeout")) // no page if it is interrupted
		c.out.Write(page)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return failure(!up)
	}
	listener, err := net.Listen("tcp", c.String("listen"))
	if err != nil {
		return err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /metrics", func(w http.ResponseWriter, r *http.Request) {
		limit := c.Duration("timeout")
		if patience, err := time.ParseDuration(r.Header.Get("X-Prometheus-Scrape-Timeout-Seconds") + "s"); err == nil && patience > 0 {
			limit = min(limit, max((patience*9/10).Truncate(100*time.Millisecond), 50*time.Millisecond)) // There are few different limits.
		}
		page, _ := e.get(limit)
		if ctx.Err() != nil {
			http.Error(w, "the exporter is ending", http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "text/plain; version=0.0.4; charset=utf-8")
		w.Write(page)
	})
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `<!DOCTYPE html><title>Nomad exporter</title><a href="metrics">Metrics of a Nomad cluster</a>`)
	})
	server := &http.Server{Handler: mux, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelError),
		ReadTimeout: 10 * time.Second, WriteTimeout: c.Duration("timeout") + 10*time.Second, IdleTimeout: 2 * time.Minute}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	log.Info("serving metrics", "url", "http://"+listener.Addr().String()+"/metrics")
	err = server.Serve(listener)
	if ctx.Err() == nil {
		return err
	}
	return nil
}

// metricsPage makes the page of the metrics for scrapers.
type metricsPage struct {
	*call
	ctx    context.Context // of all surveys
	logger *slog.Logger

	mu       sync.Mutex
	running  map[time.Duration]*scrape // by time limit
	last     *scrape                   // that has ended; nil before the first one
	surveys  float64
	failures map[string]float64 // number of them by part: members, server, stats, autopilot or nodes
	failing  map[string]error   // by part and server, in the last survey
}

func newMetricsPage(ctx context.Context, c *call, log *slog.Logger) *metricsPage {
	return &metricsPage{call: c, ctx: ctx, logger: log, running: map[time.Duration]*scrape{},
		failures: map[string]float64{"members": 0, "server": 0, "stats": 0, "autopilot": 0, "nodes": 0}}
}

// scrape is a survey, and the page that it makes.
type scrape struct {
	done  chan struct{} // closed when the other fields are set
	page  []byte        // nil if the program is ending
	up    bool
	ended time.Time
}

// get returns the metrics within a time limit, and whether an agent returned the members. Scrapers with the same limit share a survey.
// One with another limit has its own, because it would wait too long, or get less than it has time for.
func (e *metricsPage) get(limit time.Duration) (page []byte, up bool) {
	s, isNew := e.scrapeFor(limit)
	if isNew {
		started := time.Now()
		ctx, cancel := context.WithTimeout(e.ctx, limit)
		defer cancel()
		e.finish(s, limit, started, e.measure(ctx, limit))
	}
	<-s.done
	return s.page, s.up
}

// scrapeFor returns the survey that serves a scraper, and whether the caller has to run it.
func (e *metricsPage) scrapeFor(limit time.Duration) (s *scrape, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.last != nil && time.Since(e.last.ended) < e.Duration("every") {
		return e.last, false
	}
	if s := e.running[limit]; s != nil {
		return s, false
	}
	e.running[limit] = &scrape{done: make(chan struct{})}
	return e.running[limit], true
}

// finish adds the metrics of the exporter itself to those of a survey, makes the page, and logs what has begun or ceased to fail.
func (e *metricsPage) finish(s *scrape, limit time.Duration, started time.Time, m *metrics) {
	e.mu.Lock()
	defer e.mu.Unlock()
	defer close(s.done)
	delete(e.running, limit)
	if e.ctx.Err() != nil {
		return
	}
	for name, err := range m.failing {
		e.failures[strings.Fields(name)[0]]++
		if e.failing[name] == nil {
			e.logger.Warn("failed", "part", name, "error", reason(err))
		}
	}
	for name := range e.failing {
		if m.failing[name] == nil {
			e.logger.Info("does not fail any more", "part", name)
		}
	}
	e.failing, e.last = m.failing, s
	e.surveys++
	s.up, s.ended = m.failing["members"] == nil, time.Now()

	m.set("nomad_exporter_survey_duration_seconds", s.ended.Sub(started).Seconds())
	m.set("nomad_exporter_survey_timestamp_seconds", float64(s.ended.UnixMilli())/1000)
	m.set("nomad_exporter_surveys_total", e.surveys)
	for part, n := range e.failures {
		m.set("nomad_exporter_errors_total", n, "part", part)
	}
	m.set("nomad_up", number(s.up))
	s.page = m.page()
}
