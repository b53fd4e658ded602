// Nomadops answers an operator's questions about a Nomad cluster: who leads, what changed, what the logs of all servers
// say, which server differs. Run it with -h for its subcommands.
package main

import "github.com/nomad-go/nomad/cmd/nomadops/internal/ops"

func main() { ops.Main() }
