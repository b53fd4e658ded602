package ops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/acltoken"
	"github.com/nomad-go/nomad/internal/reach"
	"github.com/nomad-go/nomad/internal/surveyopts"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/maintain"
	"github.com/nomad-go/nomad/nomadtest"
	"github.com/nomad-go/nomad/survey"
)

// joinOptions holds the flags and arguments of nomadops join.
type joinOptions struct {
	commonOptions
	every           time.Duration
	expect          int
	allChecked      bool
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
	f.allChecked(&opts.allChecked,
		"join a server only after asking it whether it is another cluster;\n-all-checked=false also joins those that cannot be asked")
	f.afterParse(func() error {
		if len(opts.gossipAddresses) == 0 && !opts.demo {
			f.warnUnused("without an address to join", common.port, common.https)
		}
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

	j := &joiner{opts: opts, conn: conn, client: conn.bestClient(ctx), out: out, printed: map[string]bool{}}
	joinCtx, cancel := context.WithTimeout(ctx, opts.timeout)
	defer cancel()
	result, err := j.join(joinCtx)
	if err == nil && result == nil {
		result, err = j.settle(joinCtx)
	}
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case conn.token == "" && acltoken.IsRefused(err) && responseContains(err, "Permission denied"): // not a proxy's 403
		return fmt.Errorf("%w; set -token or NOMAD_TOKEN", err)
	case err != nil:
		return err
	case len(result.problems) == 0 && result.members == nil:
		printJoinResult(out, result, "all servers have joined, and there is a leader")
		return nil
	case len(result.problems) == 0:
		alive := plural(countAlive(result.members), "member")
		printJoinResult(out, result, "all servers have joined: "+alive+" alive, and there is a leader")
		return nil
	}
	if result.members == nil {
		membersCtx, cancel := context.WithTimeout(ctx, directTimeout)
		defer cancel()
		result.members, _ = j.client.Agent.Members(membersCtx) // They only add a table to the problems.
	}
	printJoinResult(out, result, "the join is incomplete")
	return errProblems
}

// A joiner runs nomadops join, and prints its progress.
type joiner struct {
	opts   joinOptions
	conn   *connection
	client *nomad.Client
	out    *printer

	// printed holds the notes that have been printed, so that later attempts do not repeat them.
	printed map[string]bool

	sawNoLeader bool
}

// A joinResult is the state of the cluster after a join. members is nil if they cannot be listed.
type joinResult struct {
	members  *nomad.Members
	problems []string
}

// join joins the addresses, if there are any. The result is nil if all of them are members, and
// otherwise says why not.
func (j *joiner) join(ctx context.Context) (*joinResult, error) {
	if len(j.opts.gossipAddresses) == 0 {
		return nil, nil
	}
	onWait := survey.WithOnWait(func(reason error) {
		for _, problem := range problemsOf(reason) {
			j.noteOnce("not yet: " + problem)
		}
	})
	// -timeout limits the whole command, and so would let one server that hangs use up all its time.
	timeout := survey.WithTimeout(min(j.opts.timeout, survey.DefaultTimeout))
	options := j.conn.lookOptions(checkingAll(j.opts.allChecked), onWait, timeout, surveyopts.WithJoinProgress(j.opts.every, j.noteOnce))
	client := j.conn.listingAll(j.client)
	var problems []string
	_, err := warmUp(ctx, j.conn, j.out, func() (any, error) {
		err := maintain.Join(ctx, client, j.opts.gossipAddresses, options...)
		if problems = problemsOf(err); problems != nil {
			return nil, nil
		}
		return nil, err
	})
	if problems == nil {
		return nil, err
	}
	return &joinResult{problems: problems}, nil
}

// problemsOf returns a line for each problem that an error of package maintain lists.
func problemsOf(err error) []string {
	list, ok := errors.AsType[problemList](err)
	if !ok {
		return nil
	}
	var lines []string
	for _, problem := range list.Problems() {
		lines = append(lines, explainBriefly(problem))
	}
	return lines
}

// settle waits until the members are as many as -expect asks for, are one cluster, and have a leader.
// If the context ends first, the result has the problems.
func (j *joiner) settle(ctx context.Context) (*joinResult, error) {
	var last *joinResult
	for {
		result, err := warmUp(ctx, j.conn, j.out, func() (*joinResult, error) { return j.check(ctx) })
		timedOut := ctx.Err() != nil
		switch {
		case timedOut && last != nil && (err != nil || len(result.problems) > 0):
			// The timeout has cut this check short, so the previous one has the real problems.
			if err == nil {
				last.members = result.members
			}
		case err != nil:
			return nil, err
		default:
			last = result
		}
		if len(last.problems) == 0 || timedOut {
			return last, nil
		}
		wait.Sleep(ctx, j.opts.every)
	}
}

// check is one check of settle.
func (j *joiner) check(ctx context.Context) (*joinResult, error) {
	result := new(joinResult)
	members, err := j.client.Agent.Members(ctx)
	if acltoken.IsRefused(err) && j.opts.expect == 0 {
		// A new cluster has no token yet, and a new server may not know it yet. The join has then been
		// confirmed by the Raft peers.
		j.checkLeader(ctx, result)
		return result, nil
	}
	if err != nil {
		return nil, err
	}
	result.members = members
	if alive := countAlive(members); alive < j.opts.expect {
		j.addProblem(result, fmt.Sprintf("%d of %d members are alive", alive, j.opts.expect))
	}
	if len(result.problems) == 0 {
		j.checkLeader(ctx, result)
	}
	j.checkOneCluster(ctx, result)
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
		if !slices.Contains(peers, reach.RaftAddress(member)) {
			names = append(names, member.Name)
		}
	}
	return names, nil
}

// checkLeader adds a problem to the result unless the agent's region has a leader, and so does the
// region that -region or NOMAD_REGION names.
func (j *joiner) checkLeader(ctx context.Context, result *joinResult) {
	var ownRegion string // An empty name stands for the agent's region too.
	if result.members != nil {
		ownRegion = result.members.ServerRegion
	}
	own, err := j.client.With(nomad.WithRegion(ownRegion))
	if err == nil {
		_, err = own.Status.Leader(ctx)
	}
	if err == nil && j.conn.region != "" && j.conn.region != ownRegion {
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
	members := slices.Collect(cmp.Or(result.members, new(nomad.Members)).All())
	if !out.json {
		out.printText(summary, result.problems...)
		if len(members) > 0 {
			printTable(out, memberColumns, members)
		}
		return
	}
	for _, member := range members {
		out.printJSON(map[string]any{
			"name":    member.Name,
			"address": member.SerfAddr().String(),
			"status":  member.Status,
			"build":   member.Version(),
		})
	}
	out.note("%s", strings.Join(append([]string{summary}, result.problems...), "; "))
}
