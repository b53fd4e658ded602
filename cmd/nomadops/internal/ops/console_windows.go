package ops

import (
	"os"

	"golang.org/x/sys/windows"
)

// enableEscapes asks a console to interpret escape sequences, and reports whether it will. The
// classic console prints them as text unless a program asks.
func enableEscapes(console *os.File) bool {
	handle := windows.Handle(console.Fd())
	var mode uint32
	return windows.GetConsoleMode(handle, &mode) == nil &&
		windows.SetConsoleMode(handle, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}
