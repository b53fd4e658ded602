package ops

import (
	"errors"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/term"
)

// An output wraps standard output or standard error. When a write fails, it cancels the subcommand,
// so that the code which prints does not have to check for errors. It is safe for concurrent use.
type output struct {
	io.Writer
	cancel func()

	// beforeWrite, if it is set, is called before each Write. It may call writeDirectly.
	beforeWrite atomic.Pointer[func()]

	// isClosed is set once the reader of a pipe has gone.
	isClosed atomic.Bool

	mu sync.Mutex
	// err is the first write error. A closed pipe does not count, because it only means that a
	// reader such as head has seen enough.
	err error
}

func (o *output) Write(p []byte) (int, error) {
	if before := o.beforeWrite.Load(); before != nil {
		(*before)()
	}
	o.writeDirectly(p)
	return len(p), nil
}

// writeDirectly is like Write, but does not call beforeWrite.
func (o *output) writeDirectly(p []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, err := o.Writer.Write(p); err != nil {
		if isClosedPipe(err) {
			o.isClosed.Store(true)
		} else if o.err == nil {
			o.err = err
		}
		o.cancel()
	}
}

// writeError returns the first error of a write, or nil if the only failure was a closed pipe.
func (o *output) writeError() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.err
}

func isClosedPipe(err error) bool {
	const errorNoData = syscall.Errno(232) // Windows reports ERROR_NO_DATA in place of EPIPE.
	return errors.Is(err, syscall.EPIPE) || errors.Is(err, io.ErrClosedPipe) || errors.Is(err, errorNoData)
}

// cancelWhenClosed cancels the subcommand as soon as the reader of a pipe has gone. Without it, an
// endless subcommand would only notice that at its next write, which may be hours later.
func (o *output) cancelWhenClosed() {
	if file, ok := o.Writer.(*os.File); ok {
		go func() {
			waitUntilClosed(file)
			o.isClosed.Store(true)
			o.cancel()
		}()
	}
}

// terminalWidth returns the number of columns of the terminal. It returns 0 if the output is not a
// terminal, or is one that does not interpret escape sequences.
func (o *output) terminalWidth() int {
	switch w := o.Writer.(type) {
	case *os.File:
		if width, _, err := term.GetSize(int(w.Fd())); err == nil && os.Getenv("TERM") != "dumb" && enableEscapes(w) {
			return width
		}
	case interface{ Width() int }: // Tests simulate a terminal with this method.
		return w.Width()
	}
	return 0
}
