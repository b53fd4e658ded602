// Package events tests watch.Events and the example jobtable on real servers that fail. It requires Linux, and the binary of Nomad in
// NOMAD_BIN.
//
//	NOMAD_BIN=/path/to/nomad go test ./internal/test/events -v         # 500 changes, in about 40 s
//	NOMAD_BIN=/path/to/nomad go test ./internal/test/events -v -long   # 2,000 changes, and tokens that end
package events
