package write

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

// On a full disk, a Write requests a retry and leaves nothing behind.
func TestFileSinkRetriesOnFullDisk(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := t.TempDir()
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("no file system of its own:", err)
	}
	defer syscall.Unmount(dir, 0)
	path, stuffing := filepath.Join(dir, "out"), filepath.Join(dir, "stuffing")
	s, err := OpenFile(FileConfig{Path: path})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	line := strings.Repeat("x", 50_000)
	if err := s.Write(t.Context(), makeRecords("first"), stream.Seen{Source: 1, Bytes: []byte("1")}); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(stuffing, make([]byte, 2<<20), 0o644); err == nil {
		t.Fatal("a disk of 1 MiB took 2")
	}
	for range 3 {
		err := s.Write(t.Context(), makeRecords(line), stream.Seen{Source: 1, Bytes: []byte("2")})
		if _, ok := stream.RetryAfter(err); !ok || err.Error() != "write "+path+": no space left on device: free some disk space, and the sink continues" {
			t.Fatalf("error %v, want a Retry", err)
		}
		if got, _ := os.ReadFile(path); string(got) != "first\n" {
			t.Errorf("it holds %.40q", got)
		}
	}
	if err := os.Remove(stuffing); err != nil {
		t.Fatal(err)
	}
	if err := s.Write(t.Context(), makeRecords(line), stream.Seen{Source: 1, Bytes: []byte("2")}); err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(path); string(got) != "first\n"+line+"\n" {
		t.Errorf("then it holds %d bytes", len(got))
	}
	if err := beginSink(t, s, false); err != nil {
		t.Fatal(err)
	}
	if seen, err := s.Load(t.Context(), 1); string(seen) != "12" {
		t.Errorf("it had %q, %v", seen, err)
	}
}
