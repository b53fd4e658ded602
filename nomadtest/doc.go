// Package nomadtest runs simulated Nomad agents in memory, for tests and demos of programs that use
// package nomad.
//
//	cluster := nomadtest.New(t, nomadtest.Servers(3), nomadtest.ClientAgents(1)) // closed when the test ends
//	client := cluster.Client("server-1")
//	members, err := client.Agent.Members(t.Context())
//
// Each agent listens on its own loopback port. Its responses are tested against the responses of
// several versions of real Nomad: status, headers and body are the same, apart from IDs, ports,
// timestamps and the like.
//
// The [testing guide] shows how to stop servers, inject faults, publish events, rotate tokens and
// certificates, run hours of simulated time in milliseconds, and use a cluster from other
// languages. It also lists the differences from real agents. This comment is the reference for what
// the agents implement.
//
// # What is simulated
//
// The agents implement all of /v1/agent, /v1/status, /v1/regions and /v1/nodes, as well as
// /v1/node/ID with its allocations, /v1/node/pools, and /v1/node/pool/NAME with its nodes and jobs.
// With the Debug option they also serve /debug/pprof/. Filters support every operator except any
// and all.
//
// A client agent that has stopped is listed as down at once, where Nomad needs 20 to 30 s. Nodes
// change only while their region has a leader. Cluster.Partition ends the event streams that cross
// the partition.
//
// Other endpoints that tools commonly call respond as they would in a cluster without any jobs, so
// that the commands nomad status, nomad node status and nomad operator debug work:
//
//   - /v1/jobs, /v1/jobs/statuses, /v1/allocations, /v1/evaluations, /v1/deployments, /v1/services,
//     /v1/vars, /v1/plugins, /v1/volumes and /v1/scaling/policies: empty lists
//   - /v1/job/: 404, but empty lists for the allocations, evaluations and deployments of any job
//   - /v1/namespaces and /v1/namespace/: the default namespace, and any that were added with
//     Cluster.AddNamespace
//   - /v1/operator/raft/configuration and /v1/operator/autopilot/health: the servers
//   - /v1/operator/scheduler/configuration and /v1/operator/autopilot/configuration: the default
//     settings
//   - /v1/metrics and /v1/client/stats: a minimal response
//   - /v1/event/stream: the events sent with Cluster.Publish. With ACLs it requires a management
//     token, or node:read for the topic Node
//   - /v1/client/fs/: the response that the test has injected into a node for that path
//   - /v1/operator/license: 204
//   - /v1/acl/token/self: the request's token
//   - /v1/acl/policies, /v1/acl/tokens and /v1/acl/roles: 400 if ACLs are disabled
//
// All other requests, including writes to jobs, nodes and similar objects, get status 501 and a
// message that explains how to supply a response with Agent.Inject.
//
// The Version option selects the version of Nomad to simulate. The agents then have the endpoints
// of that version, and their errors have the same meaning. Check errors with errors.Is, because
// their wording can differ from Nomad's. The configuration that the agents report comes from a
// recording of that version. If there is none, it comes from another version of the same series,
// such as 1.9, or else from the latest earlier version.
//
// When a test fails, New logs the failed requests and the last lines of each agent's log. Outside
// of tests, use NewCluster and Cluster.Close.
//
// # Options
//
// Options describe the cluster and its agents. An option passed to New or NewCluster applies to all
// agents. An option passed to Servers, ClientAgents or Both applies only to those agents. As in
// Nomad, ACLs, Debug, GossipKey and TLS are off by default.
//
//	cluster := nomadtest.NewCluster(
//		nomadtest.Servers(3, nomadtest.Region("eu")),
//		nomadtest.Servers(1, nomadtest.Region("us"), nomadtest.Version("1.6.5")),
//		nomadtest.ACLs(),
//		nomadtest.MutualTLS(),
//	)
//	reader := cluster.Client("server-1", nomad.WithToken(nomadtest.AgentReadToken))
//
// # Panics
//
// The package can be used outside of tests, so like net/http/httptest it panics when a test could
// not continue: if no loopback port is free, if options contradict each other, or if a name is
// mistyped. For a mistyped name, the message lists the valid ones.
//
// [testing guide]: https://github.com/nomad-go/nomad/blob/main/docs/testing.md
package nomadtest
