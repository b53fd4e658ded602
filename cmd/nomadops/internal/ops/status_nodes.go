package ops

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v3"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

// nodeConcurrency is how many nodes of a region are checked at the same time. It is high because a
// node behind a firewall takes seconds to time out.
const nodeConcurrency = 128

// checkNodes implements status -nodes, which checks the health of every client node.
func checkNodes(ctx context.Context, opts statusOptions, conn *connection, out *printer) error {
	cluster, err := warmUp(ctx, conn, out, func() (*survey.Cluster, error) { return conn.quickLook(ctx, noServer) })
	if err != nil {
		return err
	}
	options := []survey.Option{survey.WithConcurrency(nodeConcurrency)}
	if opts.hasTimeout {
		options = append(options, survey.WithTimeout(opts.timeout))
	}
	regions := cluster.Regions
	nodes := make([][]survey.Node, len(regions))
	errs := make([]error, len(regions))
	inParallel(len(regions), func(i int) {
		nodes[i], errs[i] = survey.Nodes(ctx, conn.clientFor(cluster, regions[i].Name), options...)
	})
	if ctx.Err() != nil {
		return ctx.Err()
	}

	hasProblems := false
	for i, region := range regions {
		if errs[i] != nil {
			out.note("%s of region %s: %s", errCannotListNodes, region.Name, explainBriefly(errs[i]))
			hasProblems = true
			continue
		}
		regionHasProblems := slices.ContainsFunc(nodes[i], nodeHasProblem)
		if regionHasProblems || !opts.quiet {
			printNodes(out, region.Name, nodes[i])
		}
		hasProblems = hasProblems || regionHasProblems
	}
	if allFailed(errs) {
		return errNoResult
	}
	// Nomad forgets a dead node after a day, which must not turn the check green.
	if !hasProblems && len(slices.Concat(nodes...)) == 0 {
		return cli.Exit("there is no client node", exitProblems)
	}
	return failIf(hasProblems)
}

func allFailed(errs []error) bool { return !slices.Contains(errs, nil) }

func nodeHasProblem(node survey.Node) bool { return !node.OK() && !node.Retired() }

// nodeLabel identifies a node in a list of problems. It includes the ID because several nodes can have
// the same name, and the address if the node could not be checked there.
func nodeLabel(node survey.Node) string {
	if node.Health == nil && node.Address != "" {
		return fmt.Sprintf("%s (%s, %s)", node.Name, shortID(node.ID), node.Address)
	}
	return fmt.Sprintf("%s (%s)", node.Name, shortID(node.ID))
}

// printNodes prints how many nodes of a region are in each state, and names the nodes that have a
// problem. With -json, it prints every node.
func printNodes(out *printer, region string, nodes []survey.Node) {
	if out.json {
		for _, node := range nodes {
			out.printJSON(node)
		}
		return
	}
	problems := namesByMessage{}
	for _, node := range nodes {
		if nodeHasProblem(node) {
			problems.add(node.State(), nodeLabel(node))
		}
	}
	out.printText(region+": "+summarizeNodes(nodes), problems.lines(": ")...)
}

// summarizeNodes returns a line such as "5 of 8 nodes ready and healthy; 2 down, 1 of unknown health,
// 1 draining".
func summarizeNodes(nodes []survey.Node) string {
	healthy := 0
	counts := map[string]int{}
	var states []string // The states are listed in the order of their first occurrence.
	count := func(state string) {
		if counts[state] == 0 {
			states = append(states, state)
		}
		counts[state]++
	}
	for _, node := range nodes {
		switch {
		case node.OK():
			healthy++
		case node.Status != survey.NodeReady:
			count(string(node.Status))
		case node.Healthy() == survey.No:
			count("unhealthy")
		default:
			count("of unknown health")
		}
	}
	for _, node := range nodes {
		if node.Draining {
			count("draining")
		} else if node.Ineligible {
			count("ineligible")
		}
	}

	summary := fmt.Sprintf("%d of %s ready and healthy", healthy, plural(len(nodes), "node"))
	if len(states) == 0 {
		return summary
	}
	var details []string
	for _, state := range states {
		details = append(details, fmt.Sprintf("%d %s", counts[state], state))
	}
	return summary + "; " + strings.Join(details, ", ")
}

// remarksOnNodes returns a line for each region in which nodes are down, indexed by the region's name.
// These lines are only an extra in the status of the servers, so it does not contact the nodes
// themselves, and gives up after 2 s.
func remarksOnNodes(ctx context.Context, conn *connection, cluster *survey.Cluster) map[string]string {
	ctx, cancel := context.WithTimeout(ctx, min(2*time.Second, conn.timeout))
	defer cancel()
	remarks := make([]string, len(cluster.Regions))
	inParallel(len(remarks), func(i int) {
		region := cluster.Regions[i]
		// Only a leader marks nodes as down, so without one the list of nodes would be out of date.
		if region.HasLeader != survey.Yes {
			return
		}
		down, total, err := countDownNodes(ctx, conn.clientFor(cluster, region.Name))
		switch {
		case err != nil && countProblems(region) > 0:
			// A failure to list the nodes is not reported if the region has other problems, because
			// those are its likely cause.
		case err != nil:
			remarks[i] = "not checked: whether nodes are down: " + explainBriefly(err)
		case down > 0:
			remarks[i] = fmt.Sprintf("%d of %s down; see nomadops status -nodes", down, plural(total, "node"))
		}
	})
	byRegion := map[string]string{}
	for i, region := range cluster.Regions {
		byRegion[region.Name] = remarks[i]
	}
	return byRegion
}

// countDownNodes returns how many nodes in the client's region have missed their heartbeats, and the
// total number of nodes. Nodes that were shut down on purpose after a drain do not count as down.
func countDownNodes(ctx context.Context, client *nomad.Client) (down, total int, err error) {
	var nodes []struct {
		Status                survey.NodeStatus
		SchedulingEligibility string
	}
	_, err = client.Do(ctx, &nomad.Request{Path: "/v1/nodes"}, &nodes)
	for _, listed := range nodes {
		node := survey.Node{Status: listed.Status, Ineligible: listed.SchedulingEligibility == "ineligible"}
		isDown := node.Status == survey.NodeDown || node.Status == survey.NodeDisconnected
		if isDown && !node.Retired() {
			down++
		}
	}
	return down, len(nodes), err
}
