package agentconfig

import (
	"net"
	"reflect"
	"slices"
	"strings"

	"github.com/nomad-go/nomad/internal/show"
)

// joinEachOther reports whether servers differ in the addresses that they join only because each leaves out its own.
//
// An address can be any name of a server's machine, so it is not always known whose it is. If each server leaves out another one, these are
// taken for their own, unless the servers advertise otherwise.
func joinEachOther(setting string, configs []*Config, values []reflect.Value) bool {
	if !strings.HasPrefix(setting, "Server.") || !strings.HasSuffix(setting, "Join") {
		return false
	}
	lists := make([][]string, len(values))
	for i, v := range values {
		if !v.IsValid() || v.Type() != reflect.TypeFor[[]Endpoint]() || differInSecrets(v, values[0]) {
			return false
		}
		lists[i] = joinSet(setting, v.Interface().([]Endpoint))
	}
	all := setOf(slices.Concat(lists...))
	var leftOut []string
	isGuessed := false
	for i, list := range lists {
		missing := slices.DeleteFunc(slices.Clone(all), func(address string) bool { return slices.Contains(list, address) })
		switch {
		case len(missing) == 0:
			continue
		case len(missing) > 1:
			return false
		case advertises(configs[i], missing[0]):
		case mayBeOwn(missing[0], configs[i], list, configs):
			isGuessed = true
		default:
			return false
		}
		leftOut = append(leftOut, missing[0])
	}
	return !isGuessed || len(setOf(leftOut)) == len(lists)
}

// mayBeOwn reports whether an address that a server neither lists nor advertises can be its own.
func mayBeOwn(address string, server *Config, list []string, all []*Config) bool {
	isDiscovery := strings.Contains(address, show.Mark)
	isOthers := slices.ContainsFunc(all, func(other *Config) bool { return advertises(other, address) })
	hasOwn := slices.ContainsFunc(list, func(listed string) bool { return advertises(server, listed) })
	return !isDiscovery && !isOthers && !hasOwn
}

// advertises reports whether a server gossips at an address, which has no port if that is the default.
func advertises(server *Config, address string) bool {
	if server == nil {
		return false
	}
	host, _, _ := net.SplitHostPort(server.AdvertiseAddrs.Serf)
	return address == server.AdvertiseAddrs.Serf || host != "" && strings.Trim(address, "[]") == host
}

// isSameWhenStored reports whether two lists are the same if their commands are redacted like
// addresses. Older baselines store them that way, so "<redacted>@example.org" must still match the
// command "exec=list -u ops@example.org".
func isSameWhenStored(setting string, a, b []Endpoint) bool {
	stored := func(list []Endpoint) []string {
		var redacted []Endpoint
		for _, address := range list {
			redacted = append(redacted, NewEndpoint(address.redactAsAddress()))
		}
		return joinSet(setting, redacted)
	}
	return slices.Equal(stored(a), stored(b))
}
