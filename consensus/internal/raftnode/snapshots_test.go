package raftnode

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// snapshotRequest returns a request with a snapshot whose last entry is in the leader's term. It lists no voters.
func snapshotRequest(term, index uint64) Request {
	return Request{state: &state.State{Version: state.VersionNow, Index: index, Term: term}, Snapshot: &raft.InstallSnapshotRequest{
		RPCHeader: leaderHeader, SnapshotVersion: raft.SnapshotVersionMax, Term: term, LastLogIndex: index, LastLogTerm: term,
		Configuration: raft.EncodeConfiguration(raft.Configuration{}),
	}}
}

// install sends a snapshot, and reports whether the follower acked it.
func (f *testFollower) install(term, index uint64) bool {
	out := f.call(snapshotRequest(term, index))
	return out.Err == "" && out.Snapshot.Success
}

// beginInstall blocks raft's main goroutine in the installation of a snapshot until finish is called.
func (f *testFollower) beginInstall(term, index uint64) (finish func()) {
	in := snapshotRequest(term, index)
	r, w := io.Pipe()
	f.transport.incoming <- raft.RPC{Command: in.Snapshot, Reader: r, RespChan: make(chan raft.RPCResponse, 1)}
	return func() {
		f.snaps.incoming.Store(in.state)
		w.Close()
		synctest.Wait()
	}
}

func (f *testFollower) mustInstall(term, index uint64) {
	f.t.Helper()
	if !f.install(term, index) {
		f.t.Errorf("snapshot %d is refused", index)
	}
}

func (f *testFollower) wantApplied(index uint64) {
	f.t.Helper()
	if got := f.raft.AppliedIndex(); got != index {
		f.t.Errorf("the follower has applied %d, want %d", got, index)
	}
}

// A voter starts its own snapshot while a newer one arrives from its leader. Raft finishes the leader's snapshot first.
func TestLocalSnapshotFinishesAfterNewerOne(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.append(1, 0, 1, 10, 10)
		finish := f.beginInstall(1, 100)
		go f.raft.Snapshot()
		synctest.Wait()
		finish()
		f.append(1, 1, 101, 105, 105)
		f.restart()
		f.append(1, 1, 106, 106, 106)
		f.wantApplied(106)
	})
}

// A snapshot arrives late, or comes from a new leader that has not compacted as far.
func TestSnapshotOfEntriesAlreadyPresent(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.mustInstall(1, 100)
		f.append(1, 1, 101, 110, 110)
		for _, index := range []uint64{105, 100, 50} {
			f.mustInstall(1, index)
			f.wantApplied(110)
		}
		f.append(2, 1, 111, 111, 111)
		if f.install(1, 50) {
			f.t.Error("a deposed leader's snapshot is acked")
		}
		f.restart()
		f.append(2, 2, 112, 112, 112)
		f.wantApplied(112)
	})
}

// A snapshot and newer entries are both waiting for a busy voter. The snapshot must not undo a membership change in
// those entries.
func TestConcurrentSnapshotAndEntries(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		finish := f.beginInstall(1, 100)
		go f.install(1, 101)
		synctest.Wait()
		voters := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
			{ID: f.id, Address: raft.ServerAddress(f.id)}, {ID: "n3/new", Address: "n3/new"},
		}})
		go f.call(Request{Append: &raft.AppendEntriesRequest{
			RPCHeader: leaderHeader, Term: 1, PrevLogEntry: 100, PrevLogTerm: 1,
			Entries: []*raft.Log{{Index: 101, Term: 1, Type: raft.LogNoop}, {Index: 102, Term: 1, Type: raft.LogConfiguration, Data: voters}},
		}})
		synctest.Wait()
		finish()
		if c := f.raft.GetConfiguration().Configuration(); !configHasVoter(c, "n3/new") {
			f.t.Errorf("the voters are %v", c.Servers)
		}
	})
}

// The response to the first entries after a snapshot is lost, so the leader resends them. A new leader may go back even
// further.
func TestEntriesResentAfterSnapshot(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		f.mustInstall(1, 100)
		f.append(1, 1, 101, 105, 100)
		f.append(1, 1, 101, 105, 100)
		f.append(1, 1, 51, 58, 100)
		f.append(1, 1, 99, 106, 106)
		f.wantApplied(106)
	})
}

// A deposed leader has uncommitted entries both before and after the index of the snapshot that it receives.
func TestSnapshotOverEntriesOfAnOldTerm(t *testing.T) {
	for name, last := range map[string]uint64{"shorter log": 90, "log as long": 100, "longer log": 110} {
		t.Run(name, func(t *testing.T) {
			withFollower(t, func(f *testFollower) {
				f.append(1, 0, 1, last, 10)
				f.mustInstall(2, 100)
				if err := f.logs.GetLog(90, new(raft.Log)); err != raft.ErrLogNotFound {
					f.t.Errorf("as a leader it would send an entry that was never committed: %v", err)
				}
				if s, err := f.WithUnappliedEntries(f.snaps.latest.Load().State); err != nil || s.Index != 100 {
					f.t.Errorf("a recovery would begin with %+v, %v", s, err)
				}
				f.append(2, 2, 51, 58, 120)
				f.wantApplied(100)
				f.append(2, 2, 101, 102, 120)
				f.wantApplied(102)
			})
		})
	}
}

// A voter dies after it has written a leader's snapshot, but before it has deleted the entries that the snapshot
// replaces.
func TestCrashDuringSnapshotInstall(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		if f.config.Store == nil {
			f.t.Skip("a log in memory does not outlive its process")
		}
		f.append(1, 0, 1, 90, 10)
		saved := &state.State{Version: state.VersionNow, Index: 100}
		meta := raft.SnapshotMeta{Version: raft.SnapshotVersionMax, ID: "2-100", Index: 100, Term: 2}
		if err := f.config.Store.SaveSnapshot(&logstore.Snapshot{Meta: meta, State: saved}); err != nil {
			f.t.Fatal(err)
		}
		f.restart()
		if first, err := f.logs.FirstIndex(); first != 0 || err != nil {
			f.t.Errorf("the log begins at %d, %v", first, err)
		}
	})
}

func TestLogGapIsReportedAsCorruption(t *testing.T) {
	withFollower(t, func(f *testFollower) {
		if f.config.Store == nil {
			f.t.Skip("a log in memory does not outlive its process")
		}
		f.append(1, 0, 1, 10, 10)
		if err := errors.Join(f.Close(), f.logs.DeleteRange(4, 5)); err != nil {
			f.t.Fatal(err)
		}
		err := f.start()
		if _, ok := errors.AsType[*logstore.StoreError](err); !ok || !errors.Is(err, logstore.ErrDamaged) {
			f.t.Errorf("start: %v, want a damaged store", err)
		}
	})
}

// After a snapshot has emptied the log, raft deletes the range from 0 to the old last index. In a recovered log, that
// index is very high.
func TestSnapshotEmptiesALongLog(t *testing.T) {
	for _, began := range []uint64{1000, 1 << 50} {
		withFollower(t, func(f *testFollower) {
			f.mustInstall(1, began)
			f.append(1, 1, began+1, began+5, began+5)
			f.mustInstall(1, began+100)
			f.append(1, 1, began+101, began+102, began+102)
			first, _ := f.logs.FirstIndex()
			if last, _ := f.logs.LastIndex(); first != began+101 || last != began+102 {
				f.t.Fatalf("the log has entries %d to %d, want %d to %d", first, last, began+101, began+102)
			}
		})
	}
}
