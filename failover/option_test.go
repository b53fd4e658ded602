package failover_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/failover"
)

// setTaskVariables sets the variables that a task with a workload identity has.
func setTaskVariables(t *testing.T) {
	t.Setenv("NOMAD_NAMESPACE", "default")
	t.Setenv("NOMAD_REGION", "global")
	t.Setenv("NOMAD_TOKEN", "secret-of-task")
}

func TestOverruledOptionIsRefused(t *testing.T) {
	setTaskVariables(t)
	for name, test := range map[string]struct {
		config *api.Config
		opts   []nomad.Option
		field  string
	}{
		"a namespace": {api.DefaultConfig(), []nomad.Option{nomad.WithNamespace("staging")}, "config.Namespace"},
		"a region":    {api.DefaultConfig(), []nomad.Option{nomad.WithRegion("eu")}, "config.Region"},
		"a token":     {api.DefaultConfig(), []nomad.Option{nomad.WithToken("secret-of-option")}, "config.SecretID"},
		"after FromEnvironment": {
			api.DefaultConfig(), []nomad.Option{nomad.FromEnvironment(), nomad.WithNamespace("staging")}, "config.Namespace",
		},
		"the value of the variable": {&api.Config{Namespace: "prod"}, []nomad.Option{nomad.WithNamespace("default")}, "config.Namespace"},
	} {
		_, err := failover.NewClient(test.config, test.opts...)
		if !errors.Is(err, nomad.ErrInvalidArgument) || !strings.Contains(err.Error(), "set "+test.field) {
			t.Errorf("%s: error = %v; want ErrInvalidArgument that says to set %s", name, err, test.field)
		} else if strings.Contains(err.Error(), "secret-of") {
			t.Errorf("%s: the error shows a token: %v", name, err)
		}
	}
}

func TestOptionsBesideConfig(t *testing.T) {
	setTaskVariables(t)
	own := api.Config{Namespace: "prod", Region: "eu", SecretID: "own"}
	same := []nomad.Option{nomad.WithNamespace("prod"), nomad.WithRegion("eu"), nomad.WithToken("own")}
	for name, test := range map[string]struct {
		config api.Config
		opts   []nomad.Option
	}{
		"only options":    {api.Config{}, same},
		"the same values": {own, same},
		"empty options":   {own, []nomad.Option{nomad.WithNamespace(""), nomad.WithRegion(""), nomad.WithToken("")}},
		"FromEnvironment": {own, []nomad.Option{nomad.FromEnvironment()}},
		"defaults for FromEnvironment": {
			own, []nomad.Option{nomad.WithNamespace("a"), nomad.WithRegion("b"), nomad.WithToken("c"), nomad.FromEnvironment()},
		},
	} {
		t.Run(name, func(t *testing.T) {
			a := startAgent(t)
			test.config.Address = a.URL
			listJobs(t, newClient(t, &test.config, test.opts...))
			r := a.last("/v1/jobs")
			if got, want := r.URL.RawQuery+" "+r.Header.Get("X-Nomad-Token"), "namespace=prod&region=eu own"; got != want {
				t.Errorf("query and token = %q; want %q", got, want)
			}
		})
	}
}

func TestTokenFileBesideConfig(t *testing.T) {
	setTaskVariables(t)
	file := nomad.WithTokenFile(writeFile(t, []byte("secret-of-file\n")))
	for name, test := range map[string]struct {
		opts []nomad.Option
		want string
	}{
		"no file":                       {nil, "secret-of-task"},
		"a file":                        {[]nomad.Option{file}, "secret-of-file"},
		"after WithToken":               {[]nomad.Option{nomad.WithToken("former"), file}, "secret-of-file"},
		"after FromEnvironment":         {[]nomad.Option{nomad.FromEnvironment(), file}, "secret-of-file"},
		"a default for FromEnvironment": {[]nomad.Option{file, nomad.FromEnvironment()}, "secret-of-task"},
	} {
		t.Run(name, func(t *testing.T) {
			a := startAgent(t)
			config := api.DefaultConfig()
			config.Address = a.URL
			listJobs(t, newClient(t, config, test.opts...))
			if got := a.last("/v1/jobs").Header.Get("X-Nomad-Token"); got != test.want {
				t.Errorf("token = %q; want %q", got, test.want)
			}
			if config.SecretID != "secret-of-task" {
				t.Errorf("config.SecretID = %q; want it unchanged", config.SecretID)
			}
		})
	}
}
