package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/environment"
)

// commonOptions holds the flags that all subcommands have.
type commonOptions struct {
	timeout time.Duration
	json    bool
	demo    bool
	port    uint16
	https   bool
	headers headerLines

	// variables is the environment, with flags such as -token in place of their variables.
	variables environment.Variables

	// tokenFile configures the connection like the other fields, but only exporter has its flag.
	tokenFile string
}

// commonFlags gives a subcommand access to the common flags that its own rules refer to.
type commonFlags struct {
	timeout, json, demo, token, region, port, https cli.Flag
}

func (opts *commonOptions) bindCommonFlags(f *flagSet, defaultTimeout time.Duration) commonFlags {
	opts.variables = environment.Variables{}
	var addresses []string
	var skipVerify bool
	var common commonFlags

	address := f.list(&addresses, "address",
		"`address` of an agent (default NOMAD_ADDR or "+nomad.DefaultAddress+");\n"+
			"list several, with commas, if one may be down or servers share an IP")
	common.timeout = f.duration(&opts.timeout, "timeout", defaultTimeout, time.Nanosecond,
		"time `limit`; a server without a leader takes 5s to respond")
	common.json = f.bool(&opts.json, "json", "print JSON, one object per line")
	common.demo = f.bool(&opts.demo, "demo", "use a simulated cluster that has some problems")
	common.port = f.add(&cli.Uint16Flag{
		Name:        "port",
		Usage:       "HTTP `port` of the servers (default the port in -address, then 4646)",
		Destination: &opts.port,
	})
	common.https = f.bool(&opts.https, "https", "with -port, connect to the servers with https")
	skip := f.bool(&skipVerify, "tls-skip-verify", "accept any certificate (default NOMAD_SKIP_VERIFY)")
	header := f.add(newHeaderFlag(&opts.headers))

	variable := func(name, variable, usage string) cli.Flag {
		return f.function(name, "", usage+" (default "+variable+")", func(value string) error {
			opts.variables[variable] = environment.Flag{Name: "-" + name, Value: value}
			return nil
		})
	}
	common.token = variable("token", "NOMAD_TOKEN", "ACL `token`, or \"\" for none;\nother users can see a command line")
	common.region = variable("region", "NOMAD_REGION", "use only this `region`")
	tlsFlags := []cli.Flag{
		variable("ca-cert", "NOMAD_CACERT", "`file` with the certificate authorities to trust"),
		variable("ca-path", "NOMAD_CAPATH", "`folder` with the certificate authorities to trust"),
		variable("client-cert", "NOMAD_CLIENT_CERT", "`file` with the client certificate"),
		variable("client-key", "NOMAD_CLIENT_KEY", "`file` with the key of the client certificate"),
		variable("tls-server-name", "NOMAD_TLS_SERVER_NAME", "`name` in the agent's certificate"),
		skip,
	}

	f.exclusive(common.demo, address)
	f.exclusive(common.demo, common.port)
	f.afterParse(func() error {
		if address.IsSet() {
			list := strings.Join(addresses, ",")
			opts.variables["NOMAD_ADDR"] = environment.Flag{Name: "-address", Value: list}
		}
		if skip.IsSet() {
			value := strconv.FormatBool(skipVerify)
			opts.variables["NOMAD_SKIP_VERIFY"] = environment.Flag{Name: "-tls-skip-verify", Value: value}
		}
		if opts.https && !common.port.IsSet() {
			return errors.New("-https requires -port")
		}
		if opts.demo {
			f.warnUnused("with -demo", common.token)
			f.warnUnused("with -demo", tlsFlags...)
			// The variable also sets this flag, and a variable never causes a warning.
			if _, isVariable := os.LookupEnv(headerVariable); !isVariable {
				f.warnUnused("with -demo", header)
			}
		}
		return nil
	})
	return common
}

// A subcommand describes a subcommand of nomadops. Its help text is the section of the manual that
// has its name.
type subcommand struct {
	name           string
	defaultTimeout time.Duration

	// common receives the values of the flags that all subcommands have.
	common *commonOptions

	// bindFlags adds the subcommand's own flags.
	bindFlags func(*flagSet, commonFlags)

	// args receives the arguments that follow the flags, and argsUsage describes them in the help.
	// If args is nil, any argument is an error.
	args      *[]string
	argsUsage string

	run func(context.Context, *connection, *printer) error
}

// newCommand returns the cli.Command for a subcommand. Its action checks the flags, connects to the
// agents and calls the subcommand's run function.
func newCommand(prog *program, sub subcommand) *cli.Command {
	var own, shared flagSet
	sub.bindFlags(&own, sub.common.bindCommonFlags(&shared, sub.defaultTimeout))
	for _, flag := range shared.flags {
		flag.(cli.CategorizableFlag).SetCategory("flags of all subcommands")
	}

	action := func(ctx context.Context, cmd *cli.Command) error {
		if err := cmp.Or(own.refusal(), shared.refusal()); err != nil {
			return err
		}
		if sub.args != nil {
			*sub.args = cmd.Args().Slice()
		} else if cmd.Args().Present() {
			return unexpectedArgument(cmd.Args().First())
		}
		if err := own.finish(); err != nil {
			return err
		}
		if err := shared.finish(); err != nil {
			return err
		}
		out := newPrinter(prog, sub.common.json)
		for _, warning := range slices.Concat(own.warnings, shared.warnings) {
			out.note("warning: %s", warning)
		}
		conn, err := connect(*sub.common, out)
		if err != nil {
			return err
		}
		defer conn.close()
		return sub.run(ctx, conn, out)
	}

	cmd := &cli.Command{
		Name:          sub.name,
		ArgsUsage:     sub.argsUsage,
		Flags:         append(own.flags, shared.flags...),
		ShellComplete: complete,
		Action:        action,
	}
	setHelp(cmd, prog.showsDetails)
	return cmd
}

// unexpectedArgument returns the error for an argument that a subcommand does not take.
func unexpectedArgument(text string) error {
	if _, err := parseGossipKey(text); err == nil {
		return errors.New("unexpected argument, which looks like a gossip key (see -h)")
	}
	return fmt.Errorf("unexpected argument %q (see -h)", text)
}
