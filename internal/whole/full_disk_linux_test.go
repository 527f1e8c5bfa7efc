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

// The disk fills up once while records arrive, and once while the program writes. Both writes must wait for free space,
// and lose nothing. The program itself would not notice truncated output.
func TestFullDiskLosesNoRecords(t *testing.T) {
	tier.In(t, tier.E2E)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=4m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	fillerPath := filepath.Join(disk, "stuffing")
	fillDisk := func() {
		if err := os.WriteFile(fillerPath, make([]byte, 4<<20), 0o600); err == nil {
			t.Error("a disk of 4 MiB took more")
		}
	}
	runs := 0
	h := startTestRole(t, Config{Dir: filepath.Join(disk, "role"), Node: "n", Run: func(_ context.Context, stdin, stdout *os.File) error {
		runs++
		if runs == 1 {
			fillDisk()
		}
		_, _ = io.Copy(stdout, stdin)
		return nil
	}}, true)
	long := strings.Repeat("x", 1<<20)
	fillDisk()
	r := stream.Record{Out: stream.Out{Body: []byte(long)}}
	err := h.sink.Write(t.Context(), []stream.Record{r}, stream.Seen{})
	if _, retry := stream.RetryAfter(err); !retry || !strings.Contains(err.Error(), "free some disk space") {
		t.Errorf("%v, want a retry", err)
	}
	if err := os.Remove(fillerPath); err != nil {
		t.Fatal(err)
	}
	h.write(long, "end")
	h.tap.End()
	go func() {
		for retryReason := ""; !strings.Contains(retryReason, "free some disk space"); _, _, retryReason = h.tap.Waits() {
			time.Sleep(time.Millisecond)
		}
		_ = os.Remove(fillerPath)
	}()
	if got, _ := h.read(nil, 9); !slices.Equal(got, []string{long, "end", "end"}) {
		t.Errorf("%d records came", len(got))
	}
}
