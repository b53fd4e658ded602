//go:build !unix

package ops

import "os"

// waitUntilClosed blocks forever. On these systems, a closed pipe is only noticed at the next write.
func waitUntilClosed(*os.File) { select {} }

func keepOwner(*os.File, os.FileInfo) {}
