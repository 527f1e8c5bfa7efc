package write

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"weir/internal/tier"
	"weir/stream"
)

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
