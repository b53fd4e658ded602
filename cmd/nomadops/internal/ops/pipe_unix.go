//go:build unix

package ops

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// waitUntilClosed blocks until the reading end of a pipe is closed. If the file is not a pipe, or
// cannot be polled, it blocks forever. It also does so on macOS, whose poll reports only the events
// that it is asked for.
func waitUntilClosed(file *os.File) {
	for {
		fds := []unix.PollFd{{Fd: int32(file.Fd())}}
		_, err := unix.Poll(fds, -1)
		failed := err != nil && err != unix.EINTR
		if failed || fds[0].Revents&unix.POLLNVAL != 0 {
			select {}
		}
		if fds[0].Revents&(unix.POLLERR|unix.POLLHUP) != 0 {
			return
		}
	}
}

// keepOwner gives a new file the owner of the file that it replaces. It does nothing if the user is
// not allowed to change the owner.
func keepOwner(file *os.File, old os.FileInfo) {
	if stat, ok := old.Sys().(*syscall.Stat_t); ok {
		file.Chown(int(stat.Uid), int(stat.Gid))
	}
}
