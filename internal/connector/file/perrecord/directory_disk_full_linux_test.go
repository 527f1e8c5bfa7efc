package perrecord

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"weir/internal/tier"
	"weir/stream"
)

// On a full disk, a directory sink requests a retry and leaves no partial file behind.
func TestDirectoryDiskFull(t *testing.T) {
	tier.In(t, tier.E2E)
	disk := t.TempDir()
	if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
	s, err := OpenDirectory(DirectoryConfig{Path: disk, Name: "{name}"})
	if err != nil {
		t.Fatal(err)
	}
	stuffing := filepath.Join(disk, "stuffing")
	if err := os.WriteFile(stuffing, make([]byte, 700<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	rs := []stream.Record{fileRecord(".", "a", strings.Repeat("x", 500<<10))}
	err = s.Write(t.Context(), rs, stream.Seen{})
	if _, retry := stream.RetryAfter(err); !retry || !strings.Contains(err.Error(), "free some disk space") {
		t.Errorf("%v, want a retry", err)
	}
	if left, _ := os.ReadDir(disk); len(left) != 1 {
		t.Errorf("it left %v", left)
	}
	if err := errors.Join(os.Remove(stuffing), s.Write(t.Context(), rs, stream.Seen{})); err != nil {
		t.Error(err)
	}
}
