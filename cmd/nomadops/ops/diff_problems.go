package ops

import (
	"cmp"
	"errors"
	"strings"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/survey"
)

// problemsOf returns what is wrong, each problem once with the servers that have it.
func (c *call) problemsOf(report *survey.Report, regions []*survey.Region) []string {
	seen := map[string][]string{} // by server: the members that it sees differently from most others
	for _, d := range report.Disagreements {
		for _, view := range d.Views[1:] {
			for _, server := range view.Servers {
				seen[server] = append(seen[server], d.Name+" "+cmp.Or(string(view.Member.Status), "unknown"))
			}
		}
	}
	servers := map[string][]string{} // by problem
	inRaft := map[string]string{}    // what the leader finds wrong, by server
	for _, r := range regions {
		for _, s := range r.Servers {
			if inRaft[s.Member.Name] = s.Problem; s.Member.Status == nomad.StatusLeft {
				servers[s.Problem] = append(servers[s.Problem], s.Member.Name)
			}
		}
		for _, err := range r.Problems {
			if !errors.Is(err, nomad.ErrPermissionDenied) { // Who compares servers need not have operator:read.
				servers[brief(err)] = append(servers[brief(err)], "region "+r.Name)
			}
		}
	}
	for _, s := range report.Servers {
		delete(c.failed, s.Address)
		problem := inRaft[s.Member.Name]
		switch views := seen[s.Member.Name]; {
		case len(views) > len(report.Members)/2:
			problem = "isolated from the others"
		case views != nil:
			problem = "sees the cluster differently: " + strings.Join(views, ", ")
		case errors.Is(s.Err, nomad.ErrInvalidResponse) && s.Member.Status == nomad.StatusFailed:
			problem = "failed"
		case errors.Is(s.Err, nomad.ErrInvalidResponse):
			problem = "cannot be asked, because another agent responds there: name the addresses of all servers with -address"
		case !s.Reachable():
			problem = "does not respond: " + brief(s.Err)
		case errors.Is(s.Err, errNotInBaseline) && s.Health != nil && !s.Healthy():
			problem = s.Health.String()
		case errors.Is(s.Err, errNotInBaseline), s.Err != nil && s.Health != nil && s.Sees > 0:
			problem = "its configuration is not compared: " + brief(s.Err)
		case s.Err != nil:
			problem = brief(s.Err)
		case !s.Healthy():
			problem = s.Health.String()
		}
		servers[problem] = append(servers[problem], s.Member.Name)
		if notCompared := "its configuration is not compared: " + errNotInBaseline.Error(); errors.Is(s.Err, errNotInBaseline) && problem != notCompared {
			servers[notCompared] = append(servers[notCompared], s.Member.Name) // Nothing else that is wrong explains this.
		}
	}
	delete(servers, "")
	list := append(lines(servers, ": "), c.failures()...)
	for _, region := range report.LeaderDisagreements() {
		list = append(list, "the servers of region "+region+" name different leaders")
	}
	return list
}
