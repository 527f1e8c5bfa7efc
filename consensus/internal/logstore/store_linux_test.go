package logstore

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

// After the first failed write, all writes fail, even if the disk has free space again.
func TestStoreStaysFailedAfterWriteError(t *testing.T) {
	var dbFDs []int // file descriptors of the database
	path := filepath.Join(t.TempDir(), "log")
	var told []error
	s, err := Open(StoreConfig{Path: path, Broken: func(err error) { told = append(told, err) }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	fillStore(t, s)
	fds, _ := filepath.Glob("/proc/self/fd/*")
	for _, fd := range fds {
		if to, _ := os.Readlink(fd); to == path {
			var n int
			if _, err := fmt.Sscan(filepath.Base(fd), &n); err != nil {
				t.Fatal(err)
			}
			dbFDs = append(dbFDs, n) // Not an os.File, whose finalizer would close the descriptor again.
		}
	}
	if len(dbFDs) != 1 {
		t.Fatalf("the database has %d descriptors, want 1", len(dbFDs))
	}
	fd := dbFDs[0]
	saved, err := syscall.Dup(fd)
	if err != nil {
		t.Fatal(err)
	}
	full, err := os.OpenFile("/dev/full", os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err) // The file exists on every Linux system.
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
	case <-s.Failed():
	default:
		t.Error("Run is not told")
	}
}

// The store keeps working when another file has filled the disk, even after the log has outgrown its first reservation.
func TestStoreOnFullDisk(t *testing.T) {
	dir := t.TempDir()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=4m")
	if err != nil {
		t.Logf("mount: %v", err)
		t.Skip("only root may mount a tmpfs")
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	s, err := Open(StoreConfig{Path: filepath.Join(dir, "log")})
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

// A voter's reserved space holds all checkpoints between two snapshots, so it lasts however long the disk stays full.
func TestVoterSurvivesFullDisk(t *testing.T) {
	tier.Slow(t)
	dir := t.TempDir()
	err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=20m")
	if err != nil {
		t.Logf("mount: %v", err)
		t.Skip("only root may mount a tmpfs")
	}
	defer syscall.Unmount(dir, syscall.MNT_DETACH)
	s, err := Open(StoreConfig{Path: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	const snapshotThreshold, trailingEntries = 1024, 256 // as in package raftnode
	for index := uint64(1); index <= 4*snapshotThreshold; index++ {
		err = s.StoreLog(&raft.Log{Index: index, Term: 1, Data: make([]byte, 1<<10)})
		if err == nil && index%snapshotThreshold == 0 {
			err = s.DeleteRange(1, index-trailingEntries)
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
