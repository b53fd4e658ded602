package nomadtest

import (
	"fmt"
	"maps"
	"net/http"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// serveSelf handles /v1/agent/self. The response is a recording from a real server, filled in with
// this agent's values.
func (a *machine) serveSelf(*http.Request) (any, error) {
	if a.config == nil {
		config, err := encoded(a.configuration(), "")
		if err != nil {
			return nil, err
		}
		a.config = config
	}
	member := memberJSON{Status: "none"}
	if m := a.member(); m != nil {
		member = m.json(a)
	}
	return object{"config": a.config, "member": member, "stats": a.stats()}, nil
}

// configuration returns the recorded configuration, filled in with the agent's own values.
func (a *machine) configuration() object {
	config := recordedSelf(a.version, "config")
	set := func(path string, value any) {
		at := config
		keys := strings.Split(path, ".")
		for _, key := range keys[:len(keys)-1] {
			next, ok := at[key].(object)
			if !ok {
				next = object{}
				at[key] = next
			}
			at = next
		}
		at[keys[len(keys)-1]] = value
	}
	version, metadata, _ := strings.Cut(a.version, "+")
	version, prerelease, _ := strings.Cut(version, "-")
	gossip := "127.0.0.1"
	file := []string{a.name + ".hcl"}
	folder := "/var/lib/nomad/" + a.name
	if a.server {
		gossip = a.serfAddr()
	}
	for path, value := range map[string]any{
		"NodeName": a.name, "Region": a.region, "Datacenter": a.dc, "DataDir": folder, "PluginDir": folder + "/plugins", "Files": file,
		"Version.Version": version, "Version.VersionPrerelease": prerelease, "Version.VersionMetadata": metadata,
		"Ports.HTTP": a.http, "Ports.RPC": a.rpc, "Ports.Serf": a.serf,
		"AdvertiseAddrs.HTTP": a.httpAddr(), "AdvertiseAddrs.RPC": a.rpcAddr(), "AdvertiseAddrs.Serf": gossip,
		"Server.Enabled": a.server, "Server.BootstrapExpect": a.expect, "Client.Enabled": a.client,
		"EnableDebug": a.debug, "ACL.Enabled": a.acls, "LogFile": a.logFile, "Limits.HTTPMaxConnsPerClient": a.maxConns,
		"TLSConfig.EnableHTTP": a.tls, "TLSConfig.VerifyHTTPSClient": a.mutualTLS,
	} {
		set(path, value)
	}
	if _, ok := config["ConfigPaths"]; ok {
		set("ConfigPaths", file)
	}
	if a.client {
		set("Client.Servers", append([]string{}, a.configured...))
	}
	for _, s := range a.settings {
		set(strings.Join(s.path, "."), s.value)
	}
	return config
}

// stats returns the recorded statistics, updated with the agent's current state.
func (a *machine) stats() object {
	stats := recordedSelf(a.version, "stats")
	maps.Copy(stats["runtime"].(object), object{
		"arch": runtime.GOARCH, "kernel.name": runtime.GOOS, "version": runtime.Version(), "goroutines": strconv.Itoa(runtime.NumGoroutine()),
	})
	if a.server {
		a.addServerStats(stats)
	} else {
		stats = object{"runtime": stats["runtime"]}
	}
	if a.client {
		a.heartbeat()
		ttl := "0s"
		if a.hadFirstHeartbeat() {
			ttl = "17.5s"
		}
		stats["client"] = object{
			"node_id": a.node, "known_servers": strings.Join(a.servers, ","), "num_allocations": "0",
			"last_heartbeat": (time.Since(a.started) % (10 * time.Second)).String(), "heartbeat_ttl": ttl,
		}
	}
	return stats
}

func (a *machine) addServerStats(stats object) {
	r := a.pool.raft(a.region)
	leaderAddr := ""
	state := "Follower"
	contact := "never"
	if len(r.voters) > 0 {
		state = "Candidate"
	}
	if !r.lost.IsZero() {
		contact = time.Since(r.lost).String()
	}
	if leader := a.pool.leader(a.region); leader == a {
		leaderAddr = a.rpcAddr()
		state = "Leader"
		contact = "0"
	} else if leader != nil {
		leaderAddr = leader.rpcAddr()
		state = "Follower"
		contact = "20ms"
	}
	var voters []string
	for _, m := range a.pool.voters(a.region) {
		voters = append(voters, fmt.Sprintf("{Suffrage:Voter ID:%s Address:%s}", m.agent.id, m.agent.rpcAddr()))
	}
	term := strconv.Itoa(r.term)
	index := strconv.Itoa(r.index)
	maps.Copy(stats["nomad"].(object), object{
		"leader": strconv.FormatBool(state == "Leader"), "leader_addr": leaderAddr, "bootstrap": strconv.FormatBool(a.expect == 1),
		"known_regions": strconv.Itoa(len(regions(maps.Values(a.pool.members)))),
	})
	maps.Copy(stats["raft"].(object), object{
		"state": state, "term": term, "last_contact": contact, "num_peers": strconv.Itoa(max(0, len(r.voters)-1)),
		"applied_index": index, "commit_index": index, "last_log_index": index, "last_log_term": term,
		"latest_configuration": "[" + strings.Join(voters, " ") + "]",
	})
	counts := map[string]int{}
	for _, m := range a.pool.members {
		counts[m.status]++
	}
	maps.Copy(stats["serf"].(object), object{
		"members": strconv.Itoa(len(a.pool.members)), "failed": strconv.Itoa(counts[failed]), "left": strconv.Itoa(counts[left]),
		"encrypted": strconv.FormatBool(a.pool.keyring.primary != ""), "query_time": strconv.Itoa(1 + a.pool.queries),
	})
}
