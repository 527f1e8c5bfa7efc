package pipereader

import (
	"errors"
	"io"
	"os"
	"testing"
	"time"
)

func newTestReader(t *testing.T, shouldAbort func() bool) (*Reader, *os.File) {
	t.Helper()
	pipe, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r, err := New(pipe, time.Millisecond, shouldAbort)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(r.Close(), w.Close()) }) // The test may have closed w.
	return r, w
}

func TestReadsAcrossPausesAndWaits(t *testing.T) {
	waits := make(chan struct{}, 1)
	var r *Reader
	r, w := newTestReader(t, func() bool {
		if r.polledFile != nil && len(waits) == 0 {
			waits <- struct{}{}
		}
		return false
	})
	go func() {
		<-waits
		_, _ = w.WriteString("abc") // A failure shows up as missing data in the reader.
		w.Close()
	}()
	first := make([]byte, 1)
	if _, err := r.Read(first); err != nil {
		t.Fatal(err)
	}
	r.Pause(0)
	if r.polledFile != nil || r.UnreadBytes() != 2 {
		t.Errorf("after a pause the poller has %v, and %d bytes are unread", r.polledFile, r.UnreadBytes())
	}
	if rest, err := io.ReadAll(r); string(first)+string(rest) != "abc" || err != nil {
		t.Errorf("got %q, then %q and %v", first, rest, err)
	}
}

func TestReadAbortsWhilePipeRemainsOpen(t *testing.T) {
	r, _ := newTestReader(t, func() bool { return true })
	if _, err := r.ReadWithTimeout(make([]byte, 1), time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want a timeout", err)
	}
	if _, err := r.Read(make([]byte, 1)); !errors.Is(err, os.ErrClosed) {
		t.Errorf("got %v, want %v", err, os.ErrClosed)
	}
}
