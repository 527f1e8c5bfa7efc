package logstore

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"weir/consensus/state"
	"weir/internal/formatversion"
	"weir/internal/tier"
	"weir/topology"
)

// openTestStore opens a store that does not sync.
func openTestStore(t testing.TB, path string) *Store {
	t.Helper()
	s, err := Open(StoreConfig{Path: path, NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// dumpStore returns everything that a voter reads from its store after a restart.
func dumpStore(s *Store) (string, error) {
	var all []any
	var errs []error
	note := func(v any, err error) { all, errs = append(all, v), append(errs, err) }
	note(s.ServerID())
	note(s.LoadState())
	snap, err := s.LoadSnapshot(nil)
	if snap != nil {
		note(snap.Meta, err)
		note(snap.State, nil)
	}
	note(s.GetUint64([]byte("CurrentTerm")))
	note(s.Get([]byte("LastVoteCand")))
	first, err := s.FirstIndex()
	note(first, err)
	last, err := s.LastIndex()
	note(last, err)
	for i := first; i <= last; i++ {
		var l raft.Log
		note(&l, s.GetLog(i, &l))
	}
	b, err := json.Marshal(all)
	return string(b), errors.Join(append(errs, err)...)
}

// fillStore writes one value of each kind, and a log that spans several pages.
func fillStore(t testing.TB, s *Store) {
	t.Helper()
	var logs []*raft.Log
	for i := uint64(11); i < 60; i++ {
		logs = append(logs, &raft.Log{Index: i, Term: 3, Data: fmt.Appendf(nil, "%0200d", i), AppendedAt: time.Unix(int64(i), 0).UTC()})
	}
	if err := errors.Join(
		s.SetServerID("n1/abc"),
		s.SaveState(&state.State{Version: state.VersionNow, Index: 7, LogID: 9, Roster: []topology.Node{{ID: "n1", Boot: 1}}}),
		s.SaveSnapshot(&Snapshot{Meta: raft.SnapshotMeta{ID: "3-10", Index: 10, Term: 3}, State: &state.State{Version: state.VersionNow, Index: 10}}),
		s.StoreLogs(logs),
		s.Set([]byte("LastVoteCand"), []byte("n2/def")),
		s.SetUint64([]byte("CurrentTerm"), 5),
	); err != nil {
		t.Fatal(err)
	}
}

func TestStorePersistsAcrossReopen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	s := openTestStore(t, path)
	if got, err := dumpStore(s); err == nil || !strings.Contains(err.Error(), "not found") {
		t.Errorf("a new store holds %s, %v", got, err)
	}
	fillStore(t, s)
	if err := s.GetLog(60, new(raft.Log)); err != raft.ErrLogNotFound {
		t.Errorf("an entry that was not written: %v", err)
	}
	if err := errors.Join(s.DeleteRange(11, 20), s.DeleteRange(55, 59)); err != nil {
		t.Fatal(err)
	}
	want, err := dumpStore(s)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	s = openTestStore(t, path)
	defer s.Close()
	if got, err := dumpStore(s); err != nil || got != want {
		t.Errorf("after a restart: %v\n%s", err, cmp.Diff(want, got))
	}
	if err := s.DeleteRaftState(); err != nil {
		t.Fatal(err)
	}
	if id, err := s.ServerID(); id != "" || err != nil {
		t.Errorf("the vote of %s, %v, is still there", id, err)
	}
	if last, _ := s.LastIndex(); last != 0 {
		t.Errorf("the log ends at %d", last)
	}
	if state, err := s.LoadState(); state.LogID != 9 || err != nil {
		t.Errorf("the state %+v, %v", state, err)
	}
}

// After a snapshot from the leader, raft deletes a range that is far larger than the log.
func TestStoreDeletesALongRange(t *testing.T) {
	s := openTestStore(t, filepath.Join(t.TempDir(), "log"))
	defer s.Close()
	fillStore(t, s)
	if err := errors.Join(s.StoreLog(&raft.Log{Index: 1 << 60}), s.DeleteRange(0, 1<<60-1)); err != nil {
		t.Fatal(err)
	}
	if first, err := s.FirstIndex(); first != 1<<60 || err != nil {
		t.Errorf("the log begins at %d, %v", first, err)
	}
}

// After any bit flip or truncation, the store either fails to open or has its original contents.
func TestStoreDetectsCorruption(t *testing.T) {
	tier.In(t, tier.E2E)
	dir := t.TempDir()
	path := filepath.Join(dir, "log")
	s := openTestStore(t, path)
	fillStore(t, s)
	want, err := dumpStore(s)
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	refused := 0
	try := func(what string, b []byte) {
		t.Helper()
		path := filepath.Join(dir, what) // A rejected store may stay locked by this process.
		defer os.Remove(path)
		if err := os.WriteFile(path, b, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := Open(StoreConfig{Path: path, NoSync: true})
		if err != nil {
			refused++
			if se, ok := errors.AsType[*StoreError](err); !ok || se.ExitCode() != 74 && !se.Newer || strings.Contains(err.Error(), "\n") {
				t.Errorf("%s: %v", what, err)
			}
			return
		}
		defer s.Close()
		if got, err := dumpStore(s); err != nil || got != want {
			t.Errorf("%s: opens, with %v\n%s", what, err, cmp.Diff(want, got))
		}
	}
	for at := 0; at < len(whole); at++ {
		if at%331 != 0 && at%4096 > 48 { // every byte of each page header, and a sample of the rest
			continue
		}
		b := append([]byte(nil), whole...)
		b[at] ^= 1 << (at % 8)
		try(fmt.Sprintf("bit %d of byte %d flipped", at%8, at), b)
	}
	if refused == 0 {
		t.Error("nothing was refused")
	}
	for _, size := range []int{0, 1, 4096, 8192, len(whole) / 2, len(whole) - 32<<10} {
		before := refused
		try(fmt.Sprintf("cut to %d of %d bytes", size, len(whole)), whole[:size])
		if size <= 8192 && refused == before {
			t.Errorf("cut to %d bytes it opens", size)
		}
	}
}

func TestStoreFromNewerRelease(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	s := openTestStore(t, path)
	if err := s.update("test", func(tx *bbolt.Tx) error {
		return putValue(tx, bucketNode, keyVersion, encodeUint64(formatversion.RaftStore+1))
	}); err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	_, err := Open(StoreConfig{Path: path})
	const want = "written by a newer weir: its format is 2, this one reads 1"
	if se, ok := errors.AsType[*StoreError](err); !ok || se.ExitCode() != 78 || !strings.Contains(err.Error(), want) {
		t.Errorf("open: %v", err)
	}
}

// A process that dies while it creates the store leaves no partial store behind.
func TestCrashDuringStoreCreation(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	if err := os.WriteFile(path+".new", []byte("half"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := openTestStore(t, path).Close(); err != nil {
		t.Error(err)
	}
}

// If the disk does not respond for 5 s, the store fails permanently.
func TestStoreFailsWhenDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		told := make(chan error, 1)
		s, err := Open(StoreConfig{Path: filepath.Join(t.TempDir(), "log"), NoSync: true, Broken: func(err error) { told <- err }})
		if err != nil {
			t.Fatal(err)
		}
		disk, done := make(chan struct{}), make(chan error, 1)
		start := time.Now()
		go func() { done <- s.update("test", func(*bbolt.Tx) error { <-disk; return nil }) }()
		err = <-told
		if took := time.Since(start); took != storeWriteTimeout || err == nil || !strings.Contains(err.Error(), "does not respond within 5s") {
			t.Errorf("told %v after %v", err, took)
		}
		close(disk)
		if err := <-done; err == nil {
			t.Error("the call that hung went well in the end")
		}
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
}

// If the process is suspended during a write, the store keeps working.
func TestStoreFrozen(t *testing.T) {
	tier.In(t, tier.E2E)
	if path := os.Getenv("WEIR_TEST_FROZEN"); path != "" { // The child process takes this branch.
		if err := openTestStore(t, path).update("test", func(*bbolt.Tx) error {
			fmt.Println("in")
			_, err := os.Stdin.Read(make([]byte, 1))
			return err
		}); err != nil {
			t.Fatal(err)
		}
		return
	}
	t.Parallel()
	child := exec.Command(os.Args[0], "-test.run", "^TestStoreFrozen$")
	child.Env = append(os.Environ(), "WEIR_TEST_FROZEN="+filepath.Join(t.TempDir(), "log"))
	in, err := child.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := child.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := child.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = child.Process.Kill(), child.Wait() })
	said := bufio.NewReader(out)
	if line, err := said.ReadString('\n'); line != "in\n" {
		t.Fatalf("it says %q, %v", line, err)
	}
	if err := child.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	time.Sleep(storeWriteTimeout + time.Second) // the duration of the suspension
	if err := child.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	time.Sleep(300 * time.Millisecond) // Let an overdue timer fire before the write finishes.
	if _, err := in.Write([]byte{'\n'}); err != nil {
		t.Fatal(err)
	}
	rest, _ := io.ReadAll(said)
	if err := child.Wait(); err != nil {
		t.Errorf("%v: %s", err, rest)
	}
}

// BenchmarkOpen measures how long a restarting node takes to open its store, with and without syncing.
func BenchmarkOpen(b *testing.B) {
	path := filepath.Join(b.TempDir(), "log")
	s := openTestStore(b, path)
	fillStore(b, s)
	if err := s.Close(); err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		if err := openTestStore(b, path).Close(); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkStoreLog(b *testing.B) {
	for _, noSync := range []bool{false, true} {
		b.Run(fmt.Sprintf("noSync=%v", noSync), func(b *testing.B) {
			s, err := Open(StoreConfig{Path: filepath.Join(b.TempDir(), "log"), NoSync: noSync})
			if err != nil {
				b.Fatal(err)
			}
			defer s.Close()
			index := uint64(0)
			for b.Loop() {
				index++
				if err := s.StoreLog(&raft.Log{Index: index, Data: make([]byte, 200)}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

func TestDiskTestLeavesNoFile(t *testing.T) {
	dir := t.TempDir()
	s, err := Open(StoreConfig{Path: filepath.Join(dir, "log")})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.TestDisk(); err != nil {
		t.Fatal(err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("the directory has %v, %v", files, err)
	}
}
