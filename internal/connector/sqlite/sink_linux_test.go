package sqlite

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"weir/internal/connector/store/storetest"
	"weir/internal/tier"
	"weir/stream"
)

// The sink waits while the disk is full. A failed Write stores none of its rows, and its retry stores all of them.
func TestSinkWaitsForFullDisk(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := t.TempDir()
	if err := syscall.Mount("weir-test", dir, "tmpfs", 0, "size=1m"); err != nil {
		t.Skip("this user cannot mount a small disk: ", err)
	}
	defer func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }()
	path, ballast := filepath.Join(dir, "x.db"), filepath.Join(dir, "ballast")
	s := openSQLite(t, path, "t")
	if err := s.Write(t.Context(), storetest.NumberedRecords(0, 10), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	_ = os.WriteFile(ballast, make([]byte, 2<<20), 0o600) // fills whatever space is left
	for range 2 {
		if err := s.Write(t.Context(), storetest.NumberedRecords(10, 500), stream.Seen{}); stream.ExitCode(err) != 75 {
			t.Errorf("error %v, want a Retry", err)
		}
	}
	if err := os.Remove(ballast); err != nil {
		t.Fatal(err)
	}
	if got := querySortedColumn(t, path, "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(0, 10)) {
		t.Errorf("the table has %d lines", len(got))
	}
	if err := s.Write(t.Context(), storetest.NumberedRecords(10, 500), stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	if got := querySortedColumn(t, path, "SELECT body FROM t"); !slices.Equal(got, storetest.NumberedBodies(0, 500)) {
		t.Errorf("then the table has %d lines", len(got))
	}
	if err := s.Close(); err != nil { // an open database would keep the disk mounted
		t.Error(err)
	}
}
