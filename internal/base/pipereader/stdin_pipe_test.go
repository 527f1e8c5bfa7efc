package pipereader

import (
	"errors"
	"os"
	"testing"
	"time"
)

// Only a file that is registered with the poller supports deadlines.
func TestStdinPipePollsOnlyItsWriteEnd(t *testing.T) {
	r, w, err := StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	defer w.Close()
	if readErr, writeErr := r.SetDeadline(time.Time{}), w.SetDeadline(time.Time{}); !errors.Is(readErr, os.ErrNoDeadline) || writeErr != nil {
		t.Errorf("the read end gave %v, and the write end %v", readErr, writeErr)
	}
}
