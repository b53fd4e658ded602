package nomad

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/nomad-go/nomad/internal/environment"
)

// FromEnvironment configures the Client from the variables that the nomad command reads. Empty
// variables are ignored.
//
//   - NOMAD_ADDR, the address of the agent, or several separated by commas as for WithAddresses
//   - NOMAD_TOKEN, NOMAD_REGION and NOMAD_NAMESPACE
//   - NOMAD_HTTP_AUTH, the user and password for a proxy, as user:password
//   - NOMAD_CACERT, or NOMAD_CAPATH if that is not set, NOMAD_CLIENT_CERT, NOMAD_CLIENT_KEY,
//     NOMAD_TLS_SERVER_NAME and NOMAD_SKIP_VERIFY, for TLS
//
// In a task that has a workload identity and no NOMAD_ADDR, it uses the socket of the task API:
// NOMAD_UNIX_ADDR, or before Nomad 1.10.3 ${NOMAD_SECRETS_DIR}/api.sock if that file exists. If the
// task gets its identity only as a file, add [WithTokenFile]. If that is a named identity, also set
// NOMAD_ADDR to unix://${NOMAD_SECRETS_DIR}/api.sock. Nomad creates no socket if its path would be
// longer than 107 bytes, so set NOMAD_ADDR to the agent's HTTP address in that case.
//
// A later option takes precedence even if its value is empty. For example, WithNamespace("") for a
// flag that was not set discards NOMAD_NAMESPACE, so that writes go to the namespace "default". An
// empty region, token or password discards its variable too. Add such an option only if its flag
// was set.
func FromEnvironment() Option { return fromVariables(nil) }

func init() {
	environment.NewOption = func(vars environment.Variables) any { return fromVariables(vars) }
}

// fromVariables implements FromEnvironment. The command nomadops also calls it, with its flags in
// place of some variables.
func fromVariables(vars environment.Variables) Option {
	return func(s *settings) error {
		var errs []error
		set := func(name string, apply func(value string) error) {
			if vars.Get(name) != "" {
				errs = append(errs, named(vars.Source(name), apply(vars.Raw(name))))
			}
		}
		if address, source := vars.Address(); address != "" {
			errs = append(errs, named(source, s.setAddresses(address)))
		}
		set("NOMAD_TOKEN", func(token string) error {
			s.config.Explicit.Token = false
			err := s.setToken(token)
			s.envToken = s.config.Token.Fixed
			return err
		})
		set("NOMAD_REGION", func(region string) error {
			s.config.Explicit.Region = false
			s.config.Region = strings.TrimSpace(region)
			return nil
		})
		set("NOMAD_NAMESPACE", func(namespace string) error {
			s.config.Explicit.Namespace = false
			return s.setNamespace(namespace)
		})
		set("NOMAD_HTTP_AUTH", func(auth string) error {
			// A user in the address takes precedence, as it does for the nomad command.
			if s.addressAuth != "" && vars.Get("NOMAD_ADDR") != "" {
				return nil
			}
			user, password, _ := strings.Cut(auth, ":")
			return s.setBasicAuth(user, password)
		})
		return errors.Join(append(errs, s.setTLSVariables(vars))...)
	}
}

// setTLSVariables configures TLS if any of the TLS environment variables is set.
func (s *settings) setTLSVariables(vars environment.Variables) error {
	t := TLS{
		CAFile:     vars.Get("NOMAD_CACERT"),
		CertFile:   vars.Get("NOMAD_CLIENT_CERT"),
		KeyFile:    vars.Get("NOMAD_CLIENT_KEY"),
		ServerName: vars.Get("NOMAD_TLS_SERVER_NAME"),
		subfolders: true,
	}
	// The nomad command ignores NOMAD_CAPATH if NOMAD_CACERT is set. A flag is never ignored,
	// because the user has typed it for this very command.
	if t.CAFile == "" || vars.IsFlag("NOMAD_CAPATH") {
		t.CADir = vars.Get("NOMAD_CAPATH")
	}
	var skipErr error
	skip := vars.Get("NOMAD_SKIP_VERIFY")
	if skip != "" {
		var err error
		if t.SkipVerify, err = strconv.ParseBool(skip); err != nil {
			skipErr = fmt.Errorf("NOMAD_SKIP_VERIFY: %q is neither true nor false", skip)
		}
	}
	// NOMAD_SKIP_VERIFY=false replaces the TLS settings of an earlier option, but by itself it is no
	// reason to use https.
	enablesTLS := t.hasFiles() || t.ServerName != "" || t.SkipVerify
	replacesTLS := skip != "" && (s.tls != nil || s.tlsConfig != nil)
	if !enablesTLS && !replacesTLS {
		return skipErr
	}
	s.tls = &t
	s.tlsConfig = nil
	s.tlsSource = tlsVariablesIn(vars)
	s.connectionOptions = append(s.connectionOptions, "FromEnvironment with TLS variables")
	_, err := t.read(loadedTLS{})
	if field, ok := errors.AsType[*namedError](err); ok {
		err = named(vars.Source(tlsVariables[field.name]), field.err)
	}
	return errors.Join(skipErr, err)
}

// tlsVariablesIn lists the TLS variables that are set, for use in a message.
func tlsVariablesIn(vars environment.Variables) string {
	var sources []string
	for _, name := range []string{
		"NOMAD_CACERT", "NOMAD_CAPATH", "NOMAD_CLIENT_CERT", "NOMAD_CLIENT_KEY",
		"NOMAD_TLS_SERVER_NAME", "NOMAD_SKIP_VERIFY",
	} {
		if vars.Get(name) != "" {
			sources = append(sources, vars.Source(name))
		}
	}
	return strings.Join(sources, ", ")
}

// tlsVariables maps the fields of TLS that name files to the variables that set them.
var tlsVariables = map[string]string{
	"CAFile":   "NOMAD_CACERT",
	"CADir":    "NOMAD_CAPATH",
	"CertFile": "NOMAD_CLIENT_CERT",
	"KeyFile":  "NOMAD_CLIENT_KEY",
}
