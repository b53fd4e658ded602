package ops

import (
	"regexp"
	"slices"
	"strings"

	"github.com/nomad-go/nomad/agentconfig"
)

// onPurpose has the paths that differ between servers that are set up alike. The plugins are in DataDir by default.
const onPurpose = "NodeName Region BindAddr Addresses AdvertiseAddrs Ports DataDir PluginDir\nLogFile Files ConfigPaths TLSConfig.CertFile TLSConfig.KeyFile\nTLSConfig.Checksum Server.LogFile Client.LogFile"

// ownValue matches the paths at which each server can have a value of its own. Between servers it only counts whether they have one.
var ownValue = regexp.MustCompile(`^(Server\.RedundancyZone|Consuls\[\d+\]\.(Token|CertFile|KeyFile)|Vaults\[\d+\]\.(Token|TLSCertFile|TLSKeyFile))$`)

// hasOwnValues reports whether the servers differ only in that each has a value of its own.
func hasOwnValues(d agentconfig.Drift) bool {
	return ownValue.MatchString(d.Path) && !slices.ContainsFunc(d.Values, func(v agentconfig.DriftValue) bool { return v.Value == "" })
}

// withoutIgnored leaves out what -ignore names and, without -all, what differs on purpose.
func (c *call) withoutIgnored(drifts []agentconfig.Drift) []agentconfig.Drift {
	ignored := c.StringSlice("ignore")
	if !c.Bool("all") {
		ignored = append(ignored, strings.Fields(onPurpose)...)
		if c.String("baseline") == "" {
			drifts = slices.DeleteFunc(drifts, hasOwnValues)
		}
	}
	return slices.DeleteFunc(drifts, func(d agentconfig.Drift) bool {
		return slices.ContainsFunc(ignored, func(prefix string) bool {
			rest, below := strings.CutPrefix(d.Path, prefix)
			return below && (rest == "" || rest[0] == '.' || rest[0] == '[')
		})
	})
}
