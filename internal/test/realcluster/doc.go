// Package realcluster runs a region of real Nomad agents on loopback, for tests and benchmarks in which servers fail.
//
// Each agent has an IP address of its own and the same ports, as in a real cluster. That takes Linux, where all of 127.0.0.0/8 is loopback. The
// agents contact nothing outside the cluster.
package realcluster
