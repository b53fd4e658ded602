//go:build !windows

package ops

import "os"

// enableEscapes returns true, because terminals on these systems interpret escape sequences unasked.
func enableEscapes(*os.File) bool { return true }
