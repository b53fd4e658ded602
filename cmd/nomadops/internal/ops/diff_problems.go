package ops

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

const notCompared = "its configuration was not compared: "

// describeProblems returns a line for each distinct problem in the cluster, with the names of the
// servers or regions that have it.
func describeProblems(cluster *survey.Cluster) []string {
	report := cluster.Report
	views := minorityViews(report)
	responses := responsesByName(report)
	problems := namesByMessage{}
	for _, region := range cluster.Regions {
		for _, err := range relevantProblems(region) {
			problems.add(explainBriefly(err), "region "+region.Name)
		}
		for _, server := range region.Servers {
			name := server.Member.Name
			problem := describeServer(server, responses[name], views[name])
			if problem != "" {
				problems.add(problem, name)
			}
			// No other problem of a server implies that the baseline lacks it, so both are reported.
			missing := notCompared + errNotInBaseline.Error()
			if errors.Is(responses[name].Err, errNotInBaseline) && problem != missing {
				problems.add(missing, name)
			}
		}
	}
	lines := problems.lines(": ")
	for _, problem := range cluster.Problems {
		lines = append(lines, explainBriefly(problem))
	}
	for _, region := range report.LeaderDisagreements() {
		lines = append(lines, "the servers of region "+region+" name different leaders")
	}
	return lines
}

// requestFailures returns a line for each distinct reason why requests to servers have failed. Unlike
// describeProblems, it gives that reason even for a server that has a more important problem.
func requestFailures(cluster *survey.Cluster) []string {
	responses := responsesByName(cluster.Report)
	failures := namesByMessage{}
	for _, server := range allServers(cluster) {
		name := server.Member.Name
		if server.Err != nil {
			failures.add(whyUnreachable(server), name)
		} else if err := responses[name].Err; err != nil {
			failures.add(explainBriefly(err), name)
		}
	}
	return failures.lines(": ")
}

// minorityViews returns, for each server, the members to which it gives a different status than most
// servers do. An element looks like "server-3.global failed".
func minorityViews(report *survey.Report) map[string][]string {
	views := map[string][]string{}
	for _, disagreement := range report.Disagreements {
		for _, view := range disagreement.Views[1:] {
			status := cmp.Or(string(view.Member.Status), "unknown")
			for _, server := range view.Servers {
				views[server] = append(views[server], disagreement.Name+" "+status)
			}
		}
	}
	return views
}

// relevantProblems returns the problems of a region that diff reports. The leader's refusal to send its
// report is normally left out, because diff does not require operator:read. It is kept if servers
// refuse the token too, because its text says whether the region knows the token at all.
func relevantProblems(region *survey.Region) []error {
	isRefusal := func(err error) bool { return errors.Is(err, nomad.ErrPermissionDenied) }
	if slices.ContainsFunc(region.Servers, func(server survey.RegionServer) bool { return isRefusal(server.Err) }) {
		return region.Problems
	}
	return slices.DeleteFunc(slices.Clone(region.Problems), isRefusal)
}

// describeServer returns the most important problem of a server, or an empty string if it has none.
// response holds the server's own responses, and views is its entry in the result of minorityViews.
func describeServer(server survey.RegionServer, response survey.Server, views []string) string {
	status := server.Member.Status
	switch {
	case server.Isolated:
		return "isolated from the other servers; check its gossip key and port 4648"
	case server.Err == nil && server.Problem != "", status == nomad.StatusLeft:
		return server.Problem
	case views != nil:
		return "sees the cluster differently: " + strings.Join(views, ", ")
	case errors.Is(server.Err, nomad.ErrInvalidResponse) && status != nomad.StatusAlive:
		return server.Problem
	case server.Err != nil:
		return whyUnreachable(server)
	case response.Health != nil && !response.Healthy():
		return response.Health.String()
	case errors.Is(response.Err, errNotInBaseline), response.Err != nil && response.Health != nil:
		return notCompared + explainBriefly(response.Err)
	case response.Err != nil:
		return explainBriefly(response.Err)
	}
	return ""
}
