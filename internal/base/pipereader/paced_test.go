package pipereader

import (
	"errors"
	"io"
	"os"
	"testing"
	"time"
)

func open(t *testing.T, giveUp func() bool) (*Reader, *os.File) {
	t.Helper()
	pipe, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	r, err := New(pipe, time.Millisecond, giveUp)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = errors.Join(r.Close(), w.Close()) }) // The test may have closed w.
	return r, w
}

func TestReadsAcrossPausesAndWaits(t *testing.T) {
	waits := make(chan struct{}, 1)
	var r *Reader
	r, w := open(t, func() bool {
		if r.polled != nil && len(waits) == 0 {
			waits <- struct{}{}
		}
		return false
	})
	go func() {
		<-waits
		_, _ = w.WriteString("abc") // The reader would miss it.
		w.Close()
	}()
	first := make([]byte, 1)
	if _, err := r.Read(first); err != nil {
		t.Fatal(err)
	}
	r.Pause(0)
	if r.polled != nil || r.UnreadBytes() != 2 {
		t.Errorf("after a pause the poller has %v, and %d bytes are unread", r.polled, r.UnreadBytes())
	}
	if rest, err := io.ReadAll(r); string(first)+string(rest) != "abc" || err != nil {
		t.Errorf("got %q, then %q and %v", first, rest, err)
	}
}

func TestGivesUpOnAPipeThatStaysOpen(t *testing.T) {
	r, _ := open(t, func() bool { return true })
	if _, err := r.ReadWithTimeout(make([]byte, 1), time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("got %v, want a timeout", err)
	}
	if _, err := r.Read(make([]byte, 1)); !errors.Is(err, os.ErrClosed) {
		t.Errorf("got %v, want %v", err, os.ErrClosed)
	}
}
