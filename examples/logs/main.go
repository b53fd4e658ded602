// Deprecated: Use "nomadops logs -self" from cmd/nomadops instead. This program is not an example,
// and exists only for scripts that already call it.
package main

import "github.com/nomad-go/nomad/cmd/nomadops/ops"

func main() { ops.Main("logs") }
