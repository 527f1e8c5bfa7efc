package whole

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream"
)

// TestFullDisk fills the disk as records come, and as the program writes: both wait for room, and nothing is missing then. The program
// does not notice that its output was cut short.
func TestFullDisk(t *testing.T) {
	tier.In(t, tier.E2E)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	stuffing := filepath.Join(disk, "stuffing")
	stuff := func() {
		if err := os.WriteFile(stuffing, make([]byte, 4<<20), 0o600); err == nil {
			t.Error("a disk of 4 MiB took more")
		}
	}
	runs := 0
	h := begin(t, Config{Dir: filepath.Join(disk, "role"), Node: "n", Run: func(_ context.Context, stdin, stdout *os.File) error {
		runs++
		if runs == 1 {
			stuff()
		}
		_, _ = io.Copy(stdout, stdin)
		return nil
	}}, true)
	long := strings.Repeat("x", 1<<20)
	stuff()
	r := stream.Record{Out: stream.Out{Body: []byte(long)}}
	err := h.sink.Write(t.Context(), []stream.Record{r}, stream.Seen{})
	if _, retry := stream.RetryAfter(err); !retry || !strings.Contains(err.Error(), "make room there") {
		t.Errorf("%v, want a retry", err)
	}
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	h.write(long, "end")
	h.tap.End()
	go func() {
		for fault := ""; !strings.Contains(fault, "make room there"); _, _, fault = h.tap.Waits() {
			time.Sleep(time.Millisecond) // between two looks
		}
		_ = os.Remove(stuffing)
	}()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{long, "end", "end"}) {
		t.Errorf("%d records came", len(got))
	}
}
