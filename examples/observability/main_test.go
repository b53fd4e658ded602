package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	"go.opentelemetry.io/otel/sdk/trace"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/nomadtest"
)

// TestMetrics scrapes the metrics while calls are made, of which the first two attempts fail.
func TestMetrics(t *testing.T) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	*listen = free.Addr().String()
	free.Close()
	cluster := nomadtest.New(t, nomadtest.ACLs())
	cluster.Agent("server-1").Inject(nomadtest.Status(503, "busy"), nomadtest.On("members"), nomadtest.Times(2))
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		ended <- run(ctx, nomad.WithAddress(cluster.URL("server-1")), nomad.WithToken(nomadtest.ManagementToken))
	}()
	page := ""
	for end := time.Now().Add(time.Minute); !strings.Contains(page, `http_response_status_code="200"`) && time.Now().Before(end); {
		if response, err := http.Get("http://" + *listen + "/metrics"); err == nil {
			text, _ := io.ReadAll(response.Body)
			response.Body.Close()
			page = string(text)
		}
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error("a call that should have been retried failed:", err)
	}
	if !strings.Contains(page, `http_response_status_code="503"`) || strings.Contains(page, nomadtest.ManagementToken) {
		t.Errorf("want both attempts that failed, and no token:\n%s", page)
	}
}

// TestTwoClients gives the same option to two Clients, each of which makes one request.
func TestTwoClients(t *testing.T) {
	reader := metric.NewManualReader()
	option := instrument(trace.NewTracerProvider(), metric.NewMeterProvider(metric.WithReader(reader)))
	cluster := nomadtest.New(t, nomadtest.Servers(2))
	for _, agent := range cluster.Agents() {
		if _, err := agent.Client(option).Agent.Members(t.Context()); err != nil {
			t.Fatal(err)
		}
	}

	var collected metricdata.ResourceMetrics
	if err := reader.Collect(t.Context(), &collected); err != nil {
		t.Fatal(err)
	}
	var requests uint64
	for _, scope := range collected.ScopeMetrics {
		for _, m := range scope.Metrics {
			if m.Name != "http.client.request.duration" {
				continue
			}
			for _, point := range m.Data.(metricdata.Histogram[float64]).DataPoints {
				requests += point.Count
			}
		}
	}
	if requests != 2 {
		t.Errorf("the metrics count %d requests, want 2", requests)
	}
}
