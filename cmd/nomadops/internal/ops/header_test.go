package ops

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/nomad-go/nomad/nomadtest"
)

// requireHeaders makes each agent refuse requests without these headers, as an access proxy does.
func requireHeaders(cluster *nomadtest.Cluster, want map[string]string) {
	for _, agent := range cluster.Agents() {
		agent.Inject(func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
			for name, value := range want {
				if r.Header.Get(name) != value {
					http.Error(w, "access denied for "+r.Header.Get(name), http.StatusForbidden)
					return
				}
			}
			next(w, r)
		})
	}
}

func TestHeadersGetThroughAProxy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := nomadtest.New(t, nomadtest.Servers(3))
		requireHeaders(cluster, map[string]string{"Cf-Access-Client-Id": "ops", "Cookie": "a=b:c, d; e=f"})
		agent := cluster.Agent("server-1")
		assert.NotZero(t, run(t, agent, "status").code)

		got := run(t, agent, "status", "-header", "CF-Access-Client-Id:ops", "-header", "Cookie: a=b:c, d; e=f")
		assert.Zero(t, got.code, got)

		t.Setenv("NOMADOPS_HEADER", "CF-Access-Client-Id: ops\r\n\n  Cookie: a=b:c, d; e=f\n")
		got = run(t, agent, "status")
		assert.Zero(t, got.code, got)

		got = run(t, agent, "status", "-header", "CF-Access-Client-Id: pl4nted-s3cret")
		assert.NotZero(t, got.code, "the flag replaces the variable")
		assert.NotContains(t, got.out+got.log, "pl4nted", "the proxy repeats the value")
	})
}

func TestMalformedHeadersAreNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t).Agent("server-1")
		for header, want := range map[string]string{
			"pl4nted":                "has no value",
			"pl4nted: ":              "has no value",
			": pl4nted":              "has an invalid character",
			"Bearer pl4nted:pl4nted": "has an invalid character",
			"X-Key: pl4nted\x01":     "has an invalid character",
			"x-nomad-token: pl4nted": ".* nomadops sets itself",
			"x-first: pl4nted":       "has the same name as an earlier one",
		} {
			ofFlag := run(t, agent, "status", "-header", "X-First: pl4nted", "-header", header)
			assert.Equal(t, 2, ofFlag.code)
			matches(t, ofFlag.log, `^nomadops: -header \(NOMADOPS_HEADER\): header 2 `+want)
			assert.NotContains(t, ofFlag.out+ofFlag.log, "pl4nted")

			t.Setenv("NOMADOPS_HEADER", "X-First: pl4nted\n"+header)
			assert.Equal(t, ofFlag, run(t, agent, "status"))
		}
		for _, subcommand := range []string{"status", "join"} {
			got := run(t, agent, subcommand, "-header", "X-Key:", "pl4nted")
			assert.Equal(t, 2, got.code)
			assert.Contains(t, got.log, "-header")
			assert.NotContains(t, got.out+got.log, "pl4nted", "the header has no quotes")
		}
		assert.Empty(t, agent.Requests())
	})
}

func TestHelpHasNoHeader(t *testing.T) {
	t.Setenv("NOMADOPS_HEADER", "X-Key: pl4nted")
	for _, args := range [][]string{{"status", "-h"}, {"status", "-header", "X-Other: pl4nted", "-h"}} {
		got := runAs(t, "nomadops", args...)
		matches(t, got.out, `^  -header 'Name: value'$`, `\(default NOMADOPS_HEADER\)$`)
		assert.NotContains(t, got.out+got.log, "pl4nted")
	}
}

func TestNoHeaderIsInABundle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		agent := nomadtest.New(t, nomadtest.Debug()).Agent("server-1")
		agent.Inject(nomadtest.Status(200, `[{"Message":"pl4nted-one"}]`), nomadtest.On("/v1/allocations"))
		time.AfterFunc(3*time.Second, func() {
			agent.Log("warn", "http", "cannot use pl4nted-one, pl4nted-two or pl4nted-three", "header", "Authorization: Bearer pl4nted-other")
		})
		files, _, _ := bundleOf(t, agent, "-header", "X-Key: pl4nted-one", "-header", "Proxy-Authorization: Bearer pl4nted-two",
			"-header", "Cookie: a=b; session=pl4nted-three")
		assert.Contains(t, files["server/server-1.global/monitor.log"], "cannot use <redacted>, <redacted> or <redacted>")
		for name, content := range files {
			assert.NotContains(t, content, "pl4nted", name)
		}
	})
}
