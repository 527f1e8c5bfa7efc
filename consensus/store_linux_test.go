package consensus

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"

	"weir/internal/tier"
)

// After the first failed write all writes fail, even if the disk has room again.
func TestStorePoisoned(t *testing.T) {
	var held []int // descriptors of the database
	path := filepath.Join(t.TempDir(), "log")
	var told []error
	s, err := OpenStore(StoreConfig{Path: path, Broken: func(err error) { told = append(told, err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	fill(t, s)
	fds, _ := filepath.Glob("/proc/self/fd/*")
	for _, fd := range fds {
		if to, _ := os.Readlink(fd); to == path {
			var n int
			if _, err := fmt.Sscan(filepath.Base(fd), &n); err != nil {
				t.Fatal(err)
			}
			held = append(held, n) // no os.File: its finalizer would close it once more
		}
	}
	if len(held) != 1 {
		t.Fatalf("the database has %d descriptors, want 1", len(held))
	}
	fd := held[0]
	saved, err := syscall.Dup(fd)
	if err != nil {
		t.Fatal(err)
	}
	full, err := os.OpenFile("/dev/full", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err) // every Linux has it
	}
	defer full.Close()
	if err := syscall.Dup3(int(full.Fd()), fd, 0); err != nil {
		t.Fatal(err)
	}
	first := s.SetUint64([]byte("CurrentTerm"), 6)
	if !errors.Is(first, syscall.ENOSPC) || !strings.Contains(first.Error(), path) || !strings.Contains(first.Error(), "bytes are free") {
		t.Errorf("a write to a full disk: %v", first)
	}
	if err := errors.Join(syscall.Dup3(saved, fd, 0), syscall.Close(saved)); err != nil {
		t.Fatal(err)
	}
	if err := s.SetUint64([]byte("CurrentTerm"), 6); err != first {
		t.Errorf("the next write: %v", err)
	}
	if err := s.GetLog(20, new(raft.Log)); err != first {
		t.Errorf("a read after that: %v", err)
	}
	if len(told) != 1 || told[0] != first {
		t.Errorf("told %v", told)
	}
	select {
	case <-s.failure():
	default:
		t.Error("Run is not told")
	}
}

// A disk that another file has filled does not fail the store, also after the log has outgrown its first reserve.
func TestStoreOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4m")
	if err != nil {
		t.Logf("mount: %v", err)
		t.Skip("only root may mount a tmpfs")
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	s, err := OpenStore(StoreConfig{Path: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var index uint64
	write := func(entries, size int) {
		t.Helper()
		for range entries {
			index++
			err := s.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, size)})
			if err != nil {
				t.Fatalf("entry %d: %v", index, err)
			}
		}
	}
	write(1, 200)
	other := filepath.Join(dir, "other")
	for range 2 {
		err = os.WriteFile(other, make([]byte, 4<<20), 0o600)
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("filling the disk: got %v, want ENOSPC", err)
		}
		write(100, 200)
		err = os.Remove(other)
		if err != nil {
			t.Fatal(err)
		}
		write(20, 32<<10)
	}
}

// A voter's reserve holds the checkpoints between two snapshots, so it lasts for as long as its disk is full.
func TestVoterOutlastsFullDisk(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=20m")
	if err != nil {
		t.Logf("mount: %v", err)
		t.Skip("only root may mount a tmpfs")
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	s, err := OpenStore(StoreConfig{Path: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	for index := uint64(1); index <= 4*snapshotEvery; index++ {
		err = s.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, 1<<10)})
		if err == nil && index%snapshotEvery == 0 {
			err = s.DeleteRange(1, index-snapshotTrail)
		}
		if err != nil {
			t.Fatalf("entry %d: %v", index, err)
		}
		if index == 1 {
			err = os.WriteFile(filepath.Join(dir, "other"), make([]byte, 20<<20), 0o600)
			if !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("filling the disk: got %v, want ENOSPC", err)
			}
		}
	}
}
