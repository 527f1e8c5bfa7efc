package raftnode

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
	"weir/internal/base/wait"
)

// snapshotStore implements raft.SnapshotStore. It retains only the latest snapshot, in memory and on the node's disk.
//
// A State, the result of applying the log, can be gigabytes in size. But it is immutable, and shares most of its memory
// with later States. A snapshot is therefore just a pointer to a State. The raft library never sees its bytes:
// snapshotSink and snapshotReader carry the pointer, and their Write and Read methods fail. A State is encoded only
// when weir's own code saves it to disk or sends it to another node.
type snapshotStore struct {
	store *logstore.Store // the node's on-disk Raft storage; nil if the node has no data directory
	logs  raft.LogStore

	saveLock wait.Mutex // serializes setLatest: raft finishes local and received snapshots on different goroutines
	latest   atomic.Pointer[logstore.Snapshot]
	incoming atomic.Pointer[state.State] // the State of the leader's snapshot that raft is installing

	mu sync.Mutex
	// A snapshot with many waiting jobs is slow to transfer. Its receiver then needs the entries that follow it, so these
	// are pinned: the log may not be compacted past the snapshot. pinnedUntil maps the index of each such snapshot to the
	// time at which its pin expires. Protected by mu.
	pinnedUntil map[uint64]time.Time
}

// newSnapshotStore returns the snapshot store that accompanies logs. latest may be nil.
func newSnapshotStore(store *logstore.Store, logs raft.LogStore, latest *logstore.Snapshot) *snapshotStore {
	s := &snapshotStore{store: store, logs: logs, saveLock: wait.NewMutex(), pinnedUntil: make(map[uint64]time.Time)}
	s.latest.Store(latest)
	return s
}

func (s *snapshotStore) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	return &snapshotSink{snapshots: s, meta: raft.SnapshotMeta{
		Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: c, ConfigurationIndex: configIndex,
	}}, nil
}

func (s *snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	latest := s.latest.Load()
	if latest == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{new(latest.Meta)}, nil
}

func (s *snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	latest := s.latest.Load()
	if latest == nil || latest.Meta.ID != id {
		return nil, nil, fmt.Errorf("open snapshot %s: it is not the latest", id)
	}
	return new(latest.Meta), &snapshotReader{Snapshot: latest, snapshots: s}, nil
}

// oldestPinnedIndex returns the lowest snapshot index whose pin has not expired, or math.MaxUint64 if there is none. It
// also deletes the expired pins.
func (s *snapshotStore) oldestPinnedIndex() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := uint64(math.MaxUint64)
	for index, until := range s.pinnedUntil {
		if time.Now().After(until) {
			delete(s.pinnedUntil, index)
		} else {
			oldest = min(oldest, index)
		}
	}
	return oldest
}

// latestIndex returns the index of the last entry that the latest snapshot covers, or 0.
func (s *snapshotStore) latestIndex() uint64 {
	if latest := s.latest.Load(); latest != nil {
		return latest.Meta.Index
	}
	return 0
}

// setLatest persists snap and makes it the latest snapshot. It rejects an older snapshot, because the log may no longer
// have the entries between the two.
func (s *snapshotStore) setLatest(snap *logstore.Snapshot) error {
	defer s.saveLock.Acquire()()
	if latest := s.latestIndex(); snap.Meta.Index < latest {
		return fmt.Errorf("snapshot %s is older than the latest, which ends at %d", snap.Meta.ID, latest)
	}
	if s.store != nil {
		if err := s.store.SaveSnapshot(snap); err != nil {
			return err
		}
	}
	s.latest.Store(snap)
	return s.deleteSupersededEntries()
}

// deleteSupersededEntries checks that the log contains the last entry of the latest snapshot. If it does not, the log
// may have diverged from the leader's, and hold entries that were never committed. All entries up to the snapshot are
// then deleted. Otherwise raft would retain some of them and, once this node leads, send them to lagging voters.
func (s *snapshotStore) deleteSupersededEntries() error {
	latest := s.latest.Load()
	if latest == nil {
		return nil
	}
	var l raft.Log
	if err := s.logs.GetLog(latest.Meta.Index, &l); err == nil && l.Term == latest.Meta.Term {
		return nil
	}
	return s.logs.DeleteRange(0, latest.Meta.Index)
}

var errNotByteStream = errors.New("a snapshot passes through raft as a State, not as bytes")

// snapshotReader is the io.ReadCloser that raft passes to raftFSM.Restore and raftTransport.InstallSnapshot.
type snapshotReader struct {
	*logstore.Snapshot
	snapshots *snapshotStore
}

// unwrapSnapshot returns the snapshotReader inside a reader that was received from raft.
func unwrapSnapshot(r io.Reader) (*snapshotReader, error) {
	switch r := r.(type) {
	case *snapshotReader:
		return r, nil
	case raft.ReadCloserWrapper:
		return unwrapSnapshot(r.WrappedReadCloser())
	}
	return nil, errNotByteStream
}

func (r *snapshotReader) Read([]byte) (int, error) { return 0, errNotByteStream }
func (r *snapshotReader) Close() error             { return nil }

// send writes the encoded snapshot to w.
func (r *snapshotReader) send(encoded *state.Encoded, w io.Writer) error {
	// A snapshot with many waiting jobs is slow to transfer, and the log must not be compacted past it meanwhile.
	if logstore.HasLargeBacklog(r.State) {
		w = pinningWriter{w, r}
	}
	return encoded.Stream(w)
}

// pinningWriter keeps the entries after a snapshot in the log for as long as its transfer makes progress, plus the time
// that the receiver needs to store it.
type pinningWriter struct {
	dst  io.Writer
	snap *snapshotReader
}

func (w pinningWriter) Write(p []byte) (int, error) {
	snapshots := w.snap.snapshots
	snapshots.mu.Lock()
	// After the last byte, the receiver has SnapshotAckTimeout to respond, plus the estimated time to write the State to its
	// disk.
	snapshots.pinnedUntil[w.snap.Meta.Index] = time.Now().Add(SnapshotAckTimeout + logstore.StoreTime(w.snap.State))
	snapshots.mu.Unlock()
	return w.dst.Write(p)
}

// snapshotSink implements raft.SnapshotSink.
type snapshotSink struct {
	snapshots *snapshotStore
	meta      raft.SnapshotMeta
	state     *state.State // set by fsmSnapshot.Persist; nil for a snapshot from the leader
}

func (s *snapshotSink) Write([]byte) (int, error) { return 0, errNotByteStream }

// Close makes the snapshot the latest one.
func (s *snapshotSink) Close() error {
	if s.state == nil {
		s.state = s.snapshots.incoming.Swap(nil)
	}
	if s.state == nil {
		// incoming is set only during the RPC that delivers the leader's snapshot, and that RPC has already returned.
		return errClosed
	}
	return s.snapshots.setLatest(&logstore.Snapshot{Meta: s.meta, State: s.state})
}

func (s *snapshotSink) ID() string    { return s.meta.ID }
func (s *snapshotSink) Cancel() error { return nil }
