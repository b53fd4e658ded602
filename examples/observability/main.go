// Observability makes OpenTelemetry spans and metrics of all requests of a nomad.Client. It calls an agent again and again,
// prints the spans, and serves the metrics for Prometheus.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/trace"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

var (
	interval = flag.Duration("interval", 500*time.Millisecond, "time between two rounds of calls")
	duration = flag.Duration("for", 0, "how long to go on; 0 means until interrupted, or 2s with -demo")
	listen   = flag.String("listen", "127.0.0.1:0", "address to serve /metrics on")
	timeout  = flag.Duration("timeout", 10*time.Second, "time limit of a call, with its retries")
	asJSON   = flag.Bool("json", false, "print a JSON object for each span, one a line")
	demo     = flag.Bool("demo", false, "use a cluster in memory that fails some requests")
)

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	options := []nomad.Option{nomad.FromEnvironment(), nomad.WithTimeout(*timeout)}
	if *demo {
		cluster := nomadtest.NewCluster(nomadtest.Servers(3))
		defer cluster.Close()
		cluster.Agent("server-1").Inject(nomadtest.Status(503, "busy"), nomadtest.On("members"), nomadtest.Times(2))
		options = []nomad.Option{nomad.WithAddress(cluster.URL("server-1"))}
		*duration = cmp.Or(*duration, 2*time.Second)
	}
	if *duration > 0 {
		time.AfterFunc(*duration, stop)
	}
	if err := run(ctx, options...); err != nil {
		log.Fatal(err)
	}
}

// instrument returns an option that records a span and metrics of each attempt of a request. It is
// all that a program of your own needs, and any number of Clients can share it.
func instrument(spans *trace.TracerProvider, meters *metric.MeterProvider) nomad.Option {
	return nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return otelhttp.NewTransport(next, otelhttp.WithTracerProvider(spans), otelhttp.WithMeterProvider(meters),
			otelhttp.WithFilter(func(r *http.Request) bool { return !nomad.IsProbe(r) }), // Probes have no parent span.
			otelhttp.WithSpanNameFormatter(func(_ string, r *http.Request) string { return r.Method + " " + r.URL.Path }))
	})
}

// run makes calls until the context ends, and returns the last error of one.
func run(ctx context.Context, options ...nomad.Option) error {
	spans := trace.NewTracerProvider(trace.WithSyncer(printer{})) // In production: WithBatcher and an exporter such as otlptracehttp.
	registry, err := prometheus.New()
	if err != nil {
		return err
	}
	meters := metric.NewMeterProvider(metric.WithReader(registry)) // A reader serves only one provider.
	client, err := nomad.NewClient(append(options, instrument(spans, meters))...)
	if err != nil {
		return err
	}
	defer client.Close()
	listener, err := net.Listen("tcp", *listen)
	if err != nil {
		return err
	}
	defer listener.Close()
	go http.Serve(listener, promhttp.Handler())
	log.Printf("metrics are at http://%s/metrics", listener.Addr())

	var failed error
	for tracer := spans.Tracer("example"); ctx.Err() == nil; {
		ctx, span := tracer.Start(ctx, "Members") // The attempts become its children, because the context is passed on.
		if _, err := client.Agent.Members(ctx); err != nil && ctx.Err() == nil {
			failed = err
			span.SetStatus(codes.Error, err.Error()) // without secrets
		}
		span.End()
		select {
		case <-time.After(*interval):
		case <-ctx.Done():
		}
	}
	return failed
}

// printer prints spans.
type printer struct{}

func (printer) ExportSpans(_ context.Context, spans []trace.ReadOnlySpan) error {
	for _, s := range spans {
		took, failed := s.EndTime().Sub(s.StartTime()), s.Status().Code == codes.Error
		if *asJSON {
			json.NewEncoder(os.Stdout).Encode(map[string]any{"span": s.Name(), "seconds": took.Seconds(), "failed": failed})
		} else {
			fmt.Printf("%-25s  %10v  failed: %v\n", s.Name(), took.Round(time.Microsecond), failed)
		}
	}
	return nil
}

func (printer) Shutdown(context.Context) error { return nil }
