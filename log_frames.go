package nomad

import (
	"errors"
	"fmt"
	"io"
	"net/http"

	jsonv2 "github.com/go-json-experiment/json"
	"github.com/go-json-experiment/json/jsontext"
)

// maxFrame is the limit of a frame in bytes. Agents send frames of about 90 kB at most.
const maxFrame = 1 << 20

// frames reads the text of a log out of its frames: JSON objects that have a piece of it, or none as a heartbeat.
type frames struct {
	stream  *stream
	endless bool
	limited io.LimitedReader // of the response, for a frame
	decoder *jsontext.Decoder
	frame   struct{ Data []byte }
	unread  []byte // of the frame
}

func newFrames(s *stream, body io.Reader, endless bool) *frames {
	f := &frames{stream: s, endless: endless}
	f.limited.R = body
	f.decoder = jsontext.NewDecoder(&f.limited, jsontext.AllowInvalidUTF8(true))
	return f
}

func (f *frames) Read(p []byte) (int, error) {
	for len(f.unread) == 0 {
		if err := f.next(); err != nil {
			return 0, err
		}
	}
	n := copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// next reads a frame.
func (f *frames) next() error {
	f.stream.await()
	defer f.stream.arrived()
	f.limited.N, f.frame.Data = maxFrame, f.frame.Data[:0]
	if err := jsonv2.UnmarshalDecode(f.decoder, &f.frame); err != nil {
		return f.error(err)
	}
	f.unread = f.frame.Data
	return nil
}

// error gives the error of a frame its meaning.
func (f *frames) error(err error) error {
	malformed := errors.As(err, new(*jsontext.SyntacticError)) || errors.As(err, new(*jsonv2.SemanticError))
	lost := ErrInvalidResponse
	if f.endless {
		lost = ErrStreamEnded
	}
	switch {
	case f.stream.ctx.Err() != nil:
	case f.limited.N == 0:
		err = fmt.Errorf("%w: a frame is larger than %d bytes", ErrInvalidResponse, maxFrame)
	case err == io.EOF && !f.endless:
		return io.EOF
	case err == io.EOF:
		err = ErrStreamEnded
	case malformed && !errors.Is(err, io.ErrUnexpectedEOF):
		return f.messageError(err)
	default:
		err = fmt.Errorf("%w: the connection was lost: %w: %w", lost, io.ErrUnexpectedEOF, err)
	}
	return f.stream.error(err)
}

// messageError makes an error of what the log has in place of a frame, such as the agent's message about a failure.
func (f *frames) messageError(err error) error {
	rest, _ := io.ReadAll(&f.limited)
	text := string(f.decoder.UnreadBuffer()) + string(rest)
	r := f.stream.request
	if kinds, _ := r.endpoint.meaningOf(http.StatusInternalServerError, text); kinds != nil {
		return r.apiError(http.StatusInternalServerError, text, kinds...)
	}
	return r.error(fmt.Errorf("%w: in place of a frame the log has %.200q: %w", ErrInvalidResponse, text, err))
}
