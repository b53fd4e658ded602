package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/nomadtest"
)

// joinOptions holds the flags and arguments of nomadops join.
type joinOptions struct {
	commonOptions
	every           time.Duration
	expect          int
	gossipAddresses []string
}

func newJoinCommand(prog *program) *cli.Command {
	var opts joinOptions
	return newCommand(prog, subcommand{
		name:           "join",
		defaultTimeout: 2 * time.Minute,
		common:         &opts.commonOptions,
		bindFlags:      opts.bindFlags,
		args:           &opts.gossipAddresses,
		argsUsage:      "[flags] [gossip address ...]",
		run: func(ctx context.Context, conn *connection, out *printer) error {
			return runJoin(ctx, opts, conn, out)
		},
	})
}

func (opts *joinOptions) bindFlags(f *flagSet, common commonFlags) {
	f.every(&opts.every, time.Second, "retry at this `interval`")
	f.int(&opts.expect, "expect", 0, 0, "wait until this `number` of members is alive, including existing ones")
	f.afterParse(func() error {
		f.warnUnused("because join contacts only the agents at -address", common.port, common.https)
		return nil
	})
}

func runJoin(ctx context.Context, opts joinOptions, conn *connection, out *printer) error {
	switch {
	case opts.demo && len(opts.gossipAddresses) > 0:
		return errors.New("-demo and addresses cannot be used together")
	case opts.demo:
		// The demo joins a server that is only started after the first attempts have failed.
		late := conn.demo.AddServer("server-7", nomadtest.Unjoined())
		opts.gossipAddresses = []string{conn.demo.Agent("server-2").SerfAddr(), late.SerfAddr()}
		late.Stop()
		timer := time.AfterFunc(1500*time.Millisecond, late.Start)
		defer timer.Stop()
	case len(opts.gossipAddresses) == 0 && opts.expect == 0:
		return errors.New("give the addresses to join, or use -expect to wait for members (see -h)")
	}

	j := &joiner{opts: opts, client: conn.bestClient(ctx), region: conn.region, out: out, printed: map[string]bool{}}
	joinCtx, cancel := context.WithTimeout(ctx, opts.timeout)
	defer cancel()
	var last *joinResult
	for {
		result, err := warmUp(joinCtx, conn, out, func() (*joinResult, error) { return j.attempt(joinCtx) })
		timedOut := joinCtx.Err() != nil
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case timedOut && last != nil && (err != nil || len(result.problems) > 0):
			// The timeout has cut this attempt short, so the previous one has the real problems.
			if err == nil {
				last.members = result.members
			}
		case conn.token == "" && acltoken.IsRefused(err) && responseContains(err, "Permission denied"): // not a proxy's 403
			return fmt.Errorf("%w; set -token or NOMAD_TOKEN, or if the cluster is new and has no token yet, list its "+
				"servers in server_join in their configuration, and check them with nomadops status -self", err)
		case err != nil:
			return err
		default:
			last = result
		}
		if len(last.problems) == 0 {
			alive := plural(countAlive(last.members), "member")
			printJoinResult(out, last, "all servers have joined: "+alive+" alive, and there is a leader")
			return nil
		}
		if last.permanent || timedOut {
			printJoinResult(out, last, "the join is incomplete")
			return errProblems
		}
		sleep(joinCtx, opts.every)
	}
}

// A joiner makes the attempts of nomadops join, and prints their progress.
type joiner struct {
	opts   joinOptions
	client *nomad.Client
	region string // from -region or NOMAD_REGION
	out    *printer

	// printed holds the notes that have been printed, so that later attempts do not repeat them.
	printed map[string]bool

	sawNoLeader bool
}

// A joinResult is the state of the cluster after one attempt to join all addresses.
type joinResult struct {
	members  *nomad.Members
	problems []string

	// permanent is set if a gossip key or a gossip port is wrong, which no retry can fix.
	permanent bool
}

// wrongKeyPhrases identifies Serf's messages about a wrong gossip key. A single word would not do,
// because a message can also contain a host name such as s4.crypto.internal.
var wrongKeyPhrases = []string{"is encrypted", "not encrypted", "encryption version", "could decrypt", "cannot decrypt", "to decrypt"}

// wrongKeyAdvice explains a message of Serf that contains one of the wrongKeyPhrases.
func wrongKeyAdvice(reason string) string {
	// Serf gives this message for any unencrypted response, even one from the HTTP port.
	if strings.Contains(reason, "remote state is not encrypted") {
		return "the server has a different gossip key, or this is not its gossip port; check server.encrypt and the port"
	}
	return "the server has a different gossip key; check server.encrypt"
}

// attempt joins each address separately, because for a list the agent reports only how many joins
// succeeded, not which ones. It then checks that the servers are members of one cluster and that
// there is a leader.
func (j *joiner) attempt(ctx context.Context) (*joinResult, error) {
	result := new(joinResult)
	var contacted []string
	for _, address := range j.opts.gossipAddresses {
		joined, err := j.client.Agent.Join(ctx, address)
		if response, ok := errors.AsType[*nomad.APIError](err); ok && errors.Is(err, nomad.ErrJoinFailed) {
			reason := joinFailureReason(response, address)
			if containsAny(strings.ToLower(reason), wrongKeyPhrases) {
				result.permanent = true
				reason = wrongKeyAdvice(reason) + ": " + reason
			}
			j.addProblem(result, address+": "+reason)
			continue
		}
		if err != nil {
			return nil, err
		}
		contacted = append(contacted, address)
		if joined.Warning != "" {
			j.noteOnce(joined.Warning)
		}
	}

	var err error
	if result.members, err = j.client.Agent.Members(ctx); err != nil {
		if len(contacted) > 0 {
			err = fmt.Errorf("the join with %s was made, but cannot be confirmed: %w", strings.Join(contacted, ", "), err)
		}
		return nil, err
	}
	// A successful join does not prove membership: the pool rejects a server whose name is taken.
	for _, address := range contacted {
		if err := checkMember(ctx, result.members, address); err != nil {
			j.addProblem(result, address+": "+err.Error())
		} else {
			j.noteOnce("joined " + address)
		}
	}
	if alive := countAlive(result.members); alive < j.opts.expect {
		j.addProblem(result, fmt.Sprintf("%d of %d members are alive", alive, j.opts.expect))
	}
	if len(result.problems) == 0 {
		j.checkLeader(ctx, result)
	}
	if !result.permanent {
		j.checkOneCluster(ctx, result)
	}
	return result, nil
}

// checkOneCluster adds a problem to the result if servers share the gossip pool but remain separate
// clusters. A failed request is reported only if there is no other problem, because that problem,
// such as a missing leader, is usually the reason.
//
// The problem is not permanent, because a server that has been corrected and restarted is listed
// with its former tags until it has joined again.
func (j *joiner) checkOneCluster(ctx context.Context, result *joinResult) {
	separate, err := j.separateServers(ctx, result.members)
	switch {
	case len(separate) > 0:
		j.addProblem(result, "missing from the Raft peers: "+strings.Join(separate, ", ")+
			"; each server with bootstrap_expect = 1 forms a separate cluster, "+
			"so set it to the number of servers before their first start")
	case err != nil && len(result.problems) == 0:
		j.addProblem(result, "cannot tell whether the servers with bootstrap_expect = 1 are one cluster: "+
			explainBriefly(err))
	}
}

// separateServers returns the names of the live servers in the agent's region that have
// bootstrap_expect = 1 and are not Raft peers. Nomad refuses to add such a server to Raft only if
// another one has the setting too, so no request is made for fewer than two.
func (j *joiner) separateServers(ctx context.Context, members *nomad.Members) ([]string, error) {
	var bootstrapped []nomad.Member
	for member := range members.All() {
		_, hasTag := member.Tags["bootstrap"]
		if hasTag && member.Status == nomad.StatusAlive && member.Region() == members.ServerRegion {
			bootstrapped = append(bootstrapped, member)
		}
	}
	if len(bootstrapped) < 2 {
		return nil, nil
	}
	// The client's own region, from -region or NOMAD_REGION, can differ from the agent's.
	client, err := j.client.With(nomad.WithRegion(members.ServerRegion))
	if err != nil {
		return nil, err
	}
	peers, err := client.Status.Peers(nomad.FailFast(ctx))
	if err != nil {
		return nil, err
	}
	var names []string
	for _, member := range bootstrapped {
		raftAddress := net.JoinHostPort(member.Addr.String(), member.Tags["port"])
		if !slices.Contains(peers, raftAddress) {
			names = append(names, member.Name)
		}
	}
	return names, nil
}

// checkLeader adds a problem to the result unless the agent's region has a leader, and so does the
// region that -region or NOMAD_REGION names.
func (j *joiner) checkLeader(ctx context.Context, result *joinResult) {
	own, err := j.client.With(nomad.WithRegion(result.members.ServerRegion))
	if err == nil {
		_, err = own.Status.Leader(ctx)
	}
	if err == nil && j.region != "" && j.region != result.members.ServerRegion {
		_, err = j.client.Status.Leader(ctx)
	}
	if err == nil {
		return
	}
	// An agent without a leader takes 5 s to say so. If the timeout ends that wait, the agent's
	// previous answer is more useful than the timeout error.
	if errors.Is(err, nomad.ErrNoLeader) || ctx.Err() != nil && j.sawNoLeader {
		j.sawNoLeader = true
		j.addProblem(result, "there is no leader")
		return
	}
	j.addProblem(result, "no leader responds: "+explainBriefly(err))
}

// addProblem adds a problem to the result, and prints it at once if it is new.
func (j *joiner) addProblem(result *joinResult, problem string) {
	result.problems = append(result.problems, problem)
	j.noteOnce("not yet: " + problem)
}

func (j *joiner) noteOnce(text string) {
	if !j.printed[text] {
		j.out.note("%s", text)
		j.printed[text] = true
	}
}

// joinFailureReason extracts the reason from a message of Serf, which has the form
// "1 error occurred: * failed to join ADDRESS: REASON".
func joinFailureReason(response *nomad.APIError, address string) string {
	_, item, _ := strings.Cut(response.Message, "* ")
	item = cmp.Or(item, response.Message)
	return strings.TrimSpace(strings.TrimPrefix(item, "failed to join "+address+": "))
}

func countAlive(members *nomad.Members) int {
	n := 0
	for member := range members.All() {
		if member.Status == nomad.StatusAlive {
			n++
		}
	}
	return n
}

var memberColumns = []column[nomad.Member]{
	{heading: "NAME", cell: func(m nomad.Member) string { return m.Name }},
	{heading: "ADDRESS", cell: func(m nomad.Member) string { return m.SerfAddr().String() }},
	{heading: "STATUS", cell: func(m nomad.Member) string { return string(m.Status) }},
	{heading: "BUILD", cell: func(m nomad.Member) string { return m.Version() }},
}

// printJoinResult prints a summary, the remaining problems and the members. With -json, only the
// members go to standard output.
func printJoinResult(out *printer, result *joinResult, summary string) {
	if !out.json {
		out.printText(summary, result.problems...)
		printTable(out, memberColumns, slices.Collect(result.members.All()))
		return
	}
	for member := range result.members.All() {
		out.printJSON(map[string]any{
			"name":    member.Name,
			"address": member.SerfAddr().String(),
			"status":  member.Status,
			"build":   member.Version(),
		})
	}
	out.note("%s", strings.Join(append([]string{summary}, result.problems...), "; "))
}
