package ops

import (
	"regexp"
	"slices"
	"strings"

	"github.com/nomad-go/nomad/agentconfig"
)

// perServerSettings lists the settings that differ even between servers that are set up alike.
// PluginDir is among them because its default is derived from DataDir. The help of -all shows this
// text with the same line breaks.
const perServerSettings = `NodeName Region BindAddr Addresses AdvertiseAddrs Ports DataDir PluginDir
LogFile Files ConfigPaths TLSConfig.CertFile TLSConfig.KeyFile
TLSConfig.Checksum Server.LogFile Client.LogFile`

// changingSettings lists the settings that a server can change without a new configuration: its
// addresses and ports, and the checksum of its certificates, which each renewal changes.
const changingSettings = "BindAddr Addresses AdvertiseAddrs Ports TLSConfig.Checksum"

// individualSetting matches the settings for which each server may have its own value, but which
// should be set either on all servers or on none.
var individualSetting = regexp.MustCompile(`^(Server\.RedundancyZone|` +
	`Consuls\[\d+\]\.(Token|CertFile|KeyFile)|Vaults\[\d+\]\.(Token|TLSCertFile|TLSKeyFile))$`)

// isExpectedDrift reports whether a setting may have a different value on each server, and every
// server does have a value for it.
func isExpectedDrift(drift agentconfig.Drift) bool {
	isUnset := func(v agentconfig.DriftValue) bool { return v.Value == "" }
	return individualSetting.MatchString(drift.Path) && !slices.ContainsFunc(drift.Values, isUnset)
}

// withoutIgnored removes the settings that -ignore names. Without -all, it also removes the settings
// that are expected to differ between servers, or from the baseline.
func withoutIgnored(drifts []agentconfig.Drift, opts diffOptions) []agentconfig.Drift {
	ignored := opts.ignore
	switch {
	case opts.all:
	case opts.baselinePath != "":
		ignored = slices.Concat(ignored, strings.Fields(changingSettings))
	default:
		ignored = slices.Concat(ignored, strings.Fields(perServerSettings))
		drifts = slices.DeleteFunc(drifts, isExpectedDrift)
	}
	return slices.DeleteFunc(drifts, func(drift agentconfig.Drift) bool {
		return slices.ContainsFunc(ignored, func(parent string) bool { return isWithin(drift.Path, parent) })
	})
}

// isWithin reports whether the path of a setting equals parent, or names a field or an element of it.
func isWithin(path, parent string) bool {
	rest, ok := strings.CutPrefix(path, parent)
	return ok && (rest == "" || rest[0] == '.' || rest[0] == '[')
}
