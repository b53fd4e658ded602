package transport

import (
	"context"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
)

// TestTimeoutOfInnerErrors covers the errors that a call returns only inside an outcomeError.
func TestTimeoutOfInnerErrors(t *testing.T) {
	for reason, want := range map[error]bool{context.DeadlineExceeded: true, context.Canceled: false, io.EOF: false} {
		err := fmt.Errorf("reading the response: %w", reason)
		assert.Equal(t, want, os.IsTimeout(newRequestError("failed", err)), reason)
		assert.Equal(t, want, os.IsTimeout(failure{error: err}), reason)
	}
}
