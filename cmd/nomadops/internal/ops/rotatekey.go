package ops

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/survey"
)

// rotateKeyOptions holds the flags of nomadops rotate-key.
type rotateKeyOptions struct {
	commonOptions
	keyFile    string
	outputPath string
	keep       bool
	allowFewer bool
}

func newRotateKeyCommand(prog *program) *cli.Command {
	var opts rotateKeyOptions
	return newCommand(prog, subcommand{
		name:           "rotate-key",
		defaultTimeout: 30 * time.Second,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runRotateKey(ctx, opts, conn, out)
		},
	})
}

func (opts *rotateKeyOptions) bindFlags(f *flagSet, common commonFlags) {
	keyFile := f.string(&opts.keyFile, "key-file", "", "`file` with the new key in base64, or - for standard input")
	output := f.string(&opts.outputPath, "out", "", "generate a random key, and write it to this new `file`")
	f.bool(&opts.keep, "keep", "do not remove the other keys")
	f.bool(&opts.allowFewer, "allow-fewer", "accept a region that was shrunk below its bootstrap_expect on purpose")
	f.exclusive(keyFile, output)
	f.afterParse(func() error {
		f.warnUnused("because the key is always rotated in all regions", common.region)
		return nil
	})
}

// errNotReady stops a rotation because continuing could cut a server off from the gossip pool.
var errNotReady = errors.New("not ready")

// errOtherRotation stops a rotation because somebody else has installed a key since its first step.
var errOtherRotation = errors.New("another rotation is running")

func runRotateKey(ctx context.Context, opts rotateKeyOptions, conn *connection, out *printer) error {
	key, err := newGossipKey(opts)
	if err != nil {
		return err
	}
	if opts.demo {
		conn.demo.Agent("server-3").Start()
	}
	cluster, err := warmUp(ctx, conn, out, func() (*survey.Cluster, error) {
		return conn.quickLook(ctx, everyServer, allRegions())
	})
	if err != nil {
		return err
	}
	// Serf waits a long time for a server that is down, so the operator is warned beforehand.
	for _, line := range absentServers(cluster) {
		out.note("%s", line)
	}

	r := &rotation{cluster: cluster, client: conn.clientFor(cluster, ""), key: key, keyFile: opts.keyFile, allowFewer: opts.allowFewer}
	for _, step := range r.steps(opts) {
		result := "done"
		detail, err := r.run(ctx, step)
		if err != nil {
			err = diagnoseKeyringError(ctx, conn, r.client, err)
			result = "failed"
			detail = explain(err)
		}
		out.printResult(map[string]string{"step": step.name, "result": result, "detail": detail},
			fmt.Sprintf("%-7s  %-6s  %s", step.name, result, detail))
		if err != nil {
			return r.exitError(ctx, step, err)
		}
	}
	if opts.outputPath != "" {
		out.note("set server.encrypt on every server to the key in %s, "+
			"because a server with an empty data_dir starts with that setting", opts.outputPath)
	}
	return nil
}

// newGossipKey returns the key in the file of -key-file, or else a random key.
func newGossipKey(opts rotateKeyOptions) (nomad.Secret, error) {
	switch {
	case opts.keyFile != "":
		return readGossipKey(opts.keyFile)
	case opts.outputPath == "-":
		return nomad.Secret{}, errors.New("-out needs a file, because keys are never printed")
	case opts.outputPath == "" && !opts.demo:
		return nomad.Secret{}, errors.New("give the new key with -key-file, or use -out to save a random one; " +
			"new servers will need the key in their configuration")
	}
	return nomad.NewSecret(randomGossipKey()), nil
}

// A rotation replaces the gossip key of all servers.
type rotation struct {
	cluster *survey.Cluster
	client  *nomad.Client
	key     nomad.Secret

	// keyFile is the file from which a second run can read the key. It is empty until a random key
	// has been saved.
	keyFile string

	// allowFewer is the value of -allow-fewer.
	allowFewer bool

	// firstKeyring is the keyring that the servers had at the first step. It is nil until then.
	firstKeyring *nomad.Keyring
}

// A rotationStep is one step of a rotation. Its function receives the current keyring, and returns
// the text that is printed next to the step's name.
type rotationStep struct {
	name string
	run  func(context.Context, *nomad.Keyring) (detail string, err error)
}

// steps returns the steps of the rotation in order. A random key is saved before any server has it,
// so that it cannot be lost. The second verification also proves that every server can use the key,
// because its responses are already encrypted with it.
func (r *rotation) steps(opts rotateKeyOptions) []rotationStep {
	steps := []rotationStep{{"check", r.check}}
	if opts.outputPath != "" {
		save := func(context.Context, *nomad.Keyring) (string, error) { return r.save(opts.outputPath) }
		steps = append(steps, rotationStep{"save", save})
	}
	steps = append(steps,
		rotationStep{"install", r.install},
		rotationStep{"verify", r.verify},
		rotationStep{"use", r.use},
		rotationStep{"verify", r.verify},
	)
	if !opts.keep {
		steps = append(steps, rotationStep{"remove", r.removeOthers})
	}
	return steps
}

// run runs a step, unless a server would miss it or another rotation is running.
func (r *rotation) run(ctx context.Context, step rotationStep) (detail string, err error) {
	if err := r.checkMembers(ctx); err != nil {
		return "", err
	}
	if err := r.checkLeaders(); err != nil {
		return "", err
	}
	if err := r.checkOverlooked(); err != nil {
		return "", err
	}
	keyring, err := r.client.Agent.ListKeys(ctx)
	if err != nil {
		return "", err
	}
	if r.firstKeyring == nil {
		r.firstKeyring = keyring
	}
	if err := r.checkNewKeys(keyring); err != nil {
		return "", err
	}
	return step.run(ctx, keyring)
}

// checkNewKeys returns errOtherRotation if a key other than the rotation's own has appeared since the
// first step. Two rotations can leave the servers with different primary keys, and then remove each
// other's. The check misses a rotation whose key was already there, such as one that is resumed.
func (r *rotation) checkNewKeys(keyring *nomad.Keyring) error {
	for key := range keyring.Keys {
		if _, isOld := r.firstKeyring.Keys[key]; !isOld && key != r.key {
			return fmt.Errorf("%w, and has installed the key %s", errOtherRotation, fingerprint(key))
		}
	}
	return nil
}

// checkMembers returns errNotReady unless the agent in use lists every known server as alive. Nomad's
// keyring operations only count those servers, so they would succeed while another misses the change.
func (r *rotation) checkMembers(ctx context.Context) error {
	members, err := r.client.Agent.Members(ctx)
	if err != nil {
		return err
	}
	// The agent may not list the replacement of an absent server.
	known := &nomad.Members{Members: slices.Concat(members.Members, r.cluster.Report.Members)}
	isListed := map[string]bool{}
	for member := range members.All() {
		// A server that has left counts too, because Nomad also gives that status to a dead server.
		if member.Status != nomad.StatusAlive {
			return absenceError(member, known, "its status is "+string(member.Status), r.removalCommand(ctx, member, members))
		}
		isListed[member.Name] = true
	}
	// An agent does not list the servers that were already down when it started, but other servers do.
	for _, member := range r.cluster.Report.Members {
		if !isListed[member.Name] {
			removal := "nomad server force-leave -prune " + show.Operand(member.Name) + ", run on each server that still lists it"
			if isRemovable(r.cluster, member) {
				removal = "nomadops remove " + show.Operand(member.Name)
			}
			return absenceError(member, known, "only some servers list it", removal)
		}
	}
	return nil
}

// checkLeaders returns errNotReady if a region had no leader when the command started. The first server
// to return after a power cut lists only itself, so the members do not show that the others are down.
func (r *rotation) checkLeaders() error {
	for _, region := range r.cluster.Regions {
		if region.HasLeader == survey.No {
			return fmt.Errorf("%w: the region %s has no leader, so some of its servers may miss the change; "+
				"start or reconnect them, or wait for the election", errNotReady, region.Name)
		}
	}
	return nil
}

// checkOverlooked returns errNotReady if there were signs, when the command started, of a server that
// is in no list of members. A server does not list those that were down when it started.
func (r *rotation) checkOverlooked() error {
	for _, problem := range r.cluster.Problems {
		if !reach.IsFromClientAgent(problem) {
			return fmt.Errorf("%w: an agent at -address may miss the change: %w; start or join it, or leave it out if it is no server "+
				"of this cluster", errNotReady, problem)
		}
	}
	for _, region := range r.cluster.Regions {
		expected := 0
		for _, server := range region.Servers {
			if !server.Guessed && server.Responds == survey.No {
				return fmt.Errorf("%w: %s may miss the change, because it %s", errNotReady, server.Member.Name, whyUnreachable(server))
			}
			expected = max(expected, reach.BootstrapExpect(server.Member))
		}
		if len(region.Servers) < expected && !r.allowFewer {
			return fmt.Errorf("%w: the region %s lists %d of the %d servers that bootstrap_expect asks for, so the others would miss "+
				"the change; start them, or use -allow-fewer if they are gone for good", errNotReady, region.Name, len(region.Servers), expected)
		}
	}
	return nil
}

// absenceError tells the operator what to do about a server that would miss the change. It looks in
// members for a replacement. Gossip cannot tell a dead server from one that is cut off, so the advice
// covers both.
func absenceError(absent nomad.Member, members *nomad.Members, reason, removal string) error {
	if replacement, ok := members.Replacement(absent); ok {
		return fmt.Errorf("%w: %s %s", errNotReady, absent.Name, show.ReplacedBy(replacement.Name))
	}
	return fmt.Errorf("%w: %s would miss the change, because %s; if it is running, check its gossip key and port 4648; "+
		"otherwise start it, or remove it with %s", errNotReady, show.Line(absent.Name), reason, removal)
}

// removalCommand returns the command that removes a server from a list of members. It has to reach
// the server that sent the list, so it does not name the address of the rotation's client, which may
// belong to a load balancer.
func (r *rotation) removalCommand(ctx context.Context, absent nomad.Member, members *nomad.Members) string {
	name := show.Operand(absent.Name)
	if absent.Region() == members.ServerRegion && isRemovable(r.cluster, absent) {
		return "nomadops remove " + name
	}
	lister := reach.ResponderName(members)
	for _, server := range allServers(r.cluster) {
		if server.Member.Name == lister && server.NotChecked == nil {
			return "nomad server force-leave -prune -address=" + show.Argument(server.Address) + r.serverNameFlag(ctx, server) + " " + name
		}
	}
	return "nomad server force-leave -prune " + name + ", run on the server " + show.Line(lister)
}

// serverNameFlag returns the flag that the nomad command needs to accept the certificate of a server
// that has been checked, with a leading space. It returns an empty string unless the server presents a
// certificate that has Nomad's name for a server of its region, but not its address.
func (r *rotation) serverNameFlag(ctx context.Context, server survey.RegionServer) string {
	region := server.Member.Region()
	client, err := survey.Direct(r.client, server.Address, nomad.RoleServer, region)
	if err != nil {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, directTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, client.Address()+"/v1/status/leader?stale", nil)
	if err != nil || request.URL.Scheme != "https" {
		return ""
	}
	response, err := client.HTTPClient().Do(request)
	if err != nil {
		return ""
	}
	response.Body.Close()
	if response.TLS == nil || len(response.TLS.PeerCertificates) == 0 {
		return ""
	}
	leaf := response.TLS.PeerCertificates[0]
	name := reach.CertificateName(nomad.RoleServer, region)
	if leaf.VerifyHostname(request.URL.Hostname()) == nil || leaf.VerifyHostname(name) != nil {
		return ""
	}
	return " -tls-server-name=" + show.Argument(name)
}

func (r *rotation) check(_ context.Context, keyring *nomad.Keyring) (string, error) {
	return fmt.Sprintf("servers: %d, keys: %d", keyring.NumNodes, len(keyring.Keys)), nil
}

func (r *rotation) save(path string) (string, error) {
	err := writeFile(path, false, func(w io.Writer) error {
		_, err := io.WriteString(w, r.key.Reveal()+"\n")
		return err
	})
	if errors.Is(err, errExists) {
		return "", fmt.Errorf("%w; choose another file or, if the rotation that wrote it was interrupted, "+
			"use -key-file %s instead of -out", err, show.Argument(path))
	}
	if err != nil {
		return "", err
	}
	r.keyFile = path
	return fingerprint(r.key) + " is in " + path, nil
}

func (r *rotation) install(ctx context.Context, _ *nomad.Keyring) (string, error) {
	_, err := r.client.Agent.InstallKey(ctx, r.key)
	return fingerprint(r.key), err
}

func (r *rotation) verify(_ context.Context, keyring *nomad.Keyring) (string, error) {
	detail := fmt.Sprintf("%s is on %d of %d servers", fingerprint(r.key), keyring.Keys[r.key], keyring.NumNodes)
	if keyring.Keys[r.key] != keyring.NumNodes {
		return "", fmt.Errorf("%w: %s", errNotReady, detail)
	}
	return detail, nil
}

func (r *rotation) use(ctx context.Context, _ *nomad.Keyring) (string, error) {
	_, err := r.client.Agent.UseKey(ctx, r.key)
	return fingerprint(r.key), err
}

// removeOthers removes every key but the new one. It continues after an error, and returns the first.
func (r *rotation) removeOthers(ctx context.Context, keyring *nomad.Keyring) (string, error) {
	delete(keyring.Keys, r.key)
	var firstErr error
	for other := range keyring.Keys {
		if _, err := r.client.Agent.RemoveKey(ctx, other); err != nil && firstErr == nil {
			firstErr = err
		}
	}
	return fmt.Sprintf("keys removed: %d", len(keyring.Keys)), firstErr
}

// exitError returns the error with which the subcommand ends after a step has failed. It tells the
// operator how to resume if the cause is in the cluster or was an interruption, and after any failure
// once the key may have been installed.
func (r *rotation) exitError(ctx context.Context, step rotationStep, err error) error {
	advice := "the rotation is incomplete; fix the problem and run it again"
	if errors.Is(err, errOtherRotation) {
		advice = "the rotation is incomplete; wait until all runs have ended and, unless one has succeeded, " +
			"run it again on one host only"
	}
	if r.keyFile != "" {
		advice += " with -key-file " + show.Argument(r.keyFile)
	}
	response, isResponse := errors.AsType[*nomad.APIError](err)
	isServerError := isResponse && response.StatusCode == http.StatusInternalServerError
	switch {
	case errors.Is(err, errNotReady), errors.Is(err, errOtherRotation), isServerError, ctx.Err() != nil:
		return cli.Exit(advice, exitProblems)
	case step.name == "check", step.name == "save":
		return fmt.Errorf("the step %q failed", step.name)
	}
	return fmt.Errorf("the step %q failed, so %s", step.name, advice)
}

// diagnoseKeyringError adds the information that Nomad's keyring errors lack: which servers did not
// take part, or that gossip is not encrypted at all.
func diagnoseKeyringError(ctx context.Context, conn *connection, client *nomad.Client, err error) error {
	// Serf only gives a count, as in "2/3 nodes reported success".
	if responseContains(err, "nodes reported") {
		if cluster, _ := conn.quickLook(ctx, everyServer, allRegions()); cluster != nil {
			if absent := absentServers(cluster); len(absent) > 0 {
				return fmt.Errorf("%w: %s", err, strings.Join(absent, "; "))
			}
		}
	}
	if self, _ := client.Agent.Self(ctx); hasUnencryptedGossip(self) {
		return errors.New("gossip is not encrypted, so there is no key to replace; set server.encrypt")
	}
	return err
}

// hasUnencryptedGossip reports whether a server has said that it uses no gossip key. self may be nil.
func hasUnencryptedGossip(self *nomad.Self) bool {
	return self != nil && self.Stats["serf"]["encrypted"] == "false"
}

// absentServers describes the servers that are down or do not respond, with a line for each reason.
func absentServers(cluster *survey.Cluster) []string {
	absent := namesByMessage{}
	for _, server := range allServers(cluster) {
		switch {
		case server.Responds == survey.No:
			absent.add(whyUnreachable(server), server.Member.Name)
		case server.Member.Status != nomad.StatusAlive:
			absent.add(server.Problem, show.Line(server.Member.Name))
		}
	}
	return absent.lines(": ")
}

// fingerprint identifies a key without revealing it. It returns the first eight hex digits of the
// key's SHA-256 hash, which an operator can also compute with sha256sum.
func fingerprint(key nomad.Secret) string {
	raw, _ := base64.StdEncoding.DecodeString(key.Reveal())
	return fmt.Sprintf("%.4x", sha256.Sum256(raw))
}
