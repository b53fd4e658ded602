package ops

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/wait"
	"github.com/nomad-go/nomad/survey"
)

// linkPause is the time between the two looks at a link that seems to be cut. The lists of members
// also differ for a moment after a join.
const linkPause = 3 * time.Second

// A cutLink is a server that lists none of the running servers of another region as alive.
type cutLink struct{ server, otherRegion string }

// addCutLinks adds a problem to each region whose servers cannot gossip with another region. It looks
// at the cluster a second time if there seems to be one.
func addCutLinks(ctx context.Context, conn *connection, cluster *survey.Cluster) {
	links := cutLinks(cluster)
	if len(links) == 0 {
		return
	}
	wait.Sleep(ctx, linkPause)
	again, err := conn.quickLook(ctx, everyServer)
	if err != nil {
		return
	}
	confirmed := cutLinks(again)
	for _, region := range cluster.Regions {
		for _, other := range cluster.Regions {
			var names []string
			for _, server := range region.Servers {
				link := cutLink{server.Member.Name, other.Name}
				// A server that has a problem already, such as a wrong gossip key, says nothing about the link.
				if server.Problem == "" && slices.Contains(links, link) && slices.Contains(confirmed, link) {
					names = append(names, server.Member.Name)
				}
			}
			if names != nil {
				region.Problems = append(region.Problems, fmt.Errorf("%s cannot see the region %s in the gossip pool: "+
					"check port 4648 between the regions, and join them again", strings.Join(names, ", "), other.Name))
			}
		}
	}
}

// cutLinks compares the servers' lists of members, which the cluster's report already has.
func cutLinks(cluster *survey.Cluster) []cutLink {
	// unseenBy holds the servers that do not list a member as alive, by the name of that member.
	unseenBy := map[string][]string{}
	for _, disagreement := range cluster.Report.Disagreements {
		for _, view := range disagreement.Views {
			if view.Member.Status != nomad.StatusAlive {
				unseenBy[disagreement.Name] = append(unseenBy[disagreement.Name], view.Servers...)
			}
		}
	}
	var links []cutLink
	for _, other := range cluster.Regions {
		running := slices.DeleteFunc(slices.Clone(other.Servers), func(s survey.RegionServer) bool { return s.Responds != survey.Yes })
		for _, server := range allServers(cluster) {
			name := server.Member.Name
			isSeen := func(s survey.RegionServer) bool { return !slices.Contains(unseenBy[s.Member.Name], name) }
			if len(running) > 0 && server.Member.Region() != other.Name && !slices.ContainsFunc(running, isSeen) {
				links = append(links, cutLink{name, other.Name})
			}
		}
	}
	return links
}
