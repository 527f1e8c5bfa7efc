package consensus

import (
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

// snapshots implements raft.SnapshotStore. It keeps the latest snapshot in memory and in the store. A snapshot is a pointer to a State, which
// shares its memory with later ones. So raft copies no bytes: the sink and the reader carry the pointer.
type snapshots struct {
	store *Store // nil = only in memory
	logs  raft.LogStore

	keeping sync.Mutex // raft closes its own snapshots and a leader's in different goroutines
	latest  atomic.Pointer[savedSnapshot]
	arrived atomic.Pointer[State] // of the leader's snapshot that raft is installing

	mu   sync.Mutex
	sent map[uint64]time.Time // by the index of a large snapshot: until when its receiver may need the entries after it
}

// newSnapshots returns the snapshots that belong to logs. latest may be nil.
func newSnapshots(store *Store, logs raft.LogStore, latest *savedSnapshot) *snapshots {
	s := &snapshots{store: store, logs: logs, sent: make(map[uint64]time.Time)}
	s.latest.Store(latest)
	return s
}

type savedSnapshot struct {
	meta  raft.SnapshotMeta
	state *State
}

func (s *snapshots) Create(
	v raft.SnapshotVersion, index, term uint64, c raft.Configuration, configIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	return &snapshotSink{in: s, meta: raft.SnapshotMeta{
		Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term,
		Configuration: c, ConfigurationIndex: configIndex,
	}}, nil
}

func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	latest := s.latest.Load()
	if latest == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{new(latest.meta)}, nil
}

func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	latest := s.latest.Load()
	if latest == nil || latest.meta.ID != id {
		return nil, nil, fmt.Errorf("open snapshot %s: it is not the latest", id)
	}
	return new(latest.meta), &openSnapshot{savedSnapshot: latest, in: s}, nil
}

// oldestSent returns the index of the oldest large snapshot that was sent lately, or math.MaxUint64.
func (s *snapshots) oldestSent() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	oldest := uint64(math.MaxUint64)
	for index, until := range s.sent {
		if time.Now().After(until) {
			delete(s.sent, index)
		} else {
			oldest = min(oldest, index)
		}
	}
	return oldest
}

// index returns the index of the last entry in the latest snapshot, or 0.
func (s *snapshots) index() uint64 {
	if latest := s.latest.Load(); latest != nil {
		return latest.meta.Index
	}
	return 0
}

// keep makes snap the latest snapshot. It refuses an older snapshot, because the log may no longer have the entries between the two.
func (s *snapshots) keep(snap *savedSnapshot) error {
	s.keeping.Lock()
	defer s.keeping.Unlock()
	if latest := s.index(); snap.meta.Index < latest {
		return fmt.Errorf("snapshot %s is older than the latest, which ends at %d", snap.meta.ID, latest)
	}
	if s.store != nil {
		if err := s.store.setSnapshot(snap); err != nil {
			return err
		}
	}
	s.latest.Store(snap)
	return s.dropReplaced()
}

// dropReplaced deletes the entries up to the latest snapshot, unless the log has the snapshot's last entry. Such entries may never
// have been committed. Raft would keep some of them, and as a leader send them to voters that are behind.
func (s *snapshots) dropReplaced() error {
	latest := s.latest.Load()
	if latest == nil {
		return nil
	}
	var l raft.Log
	if err := s.logs.GetLog(latest.meta.Index, &l); err == nil && l.Term == latest.meta.Term {
		return nil
	}
	return s.logs.DeleteRange(0, latest.meta.Index)
}

var errNoBytes = errors.New("a snapshot passes through raft as a State, not as bytes")

// openSnapshot is what raft hands to fsm.Restore and transport.InstallSnapshot.
type openSnapshot struct {
	*savedSnapshot
	in *snapshots
}

// opened returns the snapshot behind a reader of raft.
func opened(r io.Reader) (*openSnapshot, error) {
	switch r := r.(type) {
	case *openSnapshot:
		return r, nil
	case raft.ReadCloserWrapper:
		return opened(r.WrappedReadCloser())
	}
	return nil, errNoBytes
}

func (o *openSnapshot) Read([]byte) (int, error) { return 0, errNoBytes }
func (o *openSnapshot) Close() error             { return nil }

// send writes the encoded snapshot.
func (o *openSnapshot) send(encoded *state.Encoded, w io.Writer) error {
	if isLarge(o.state) {
		w = sentWriter{w, o}
	}
	return encoded.Stream(w)
}

// sentWriter keeps the entries after a snapshot in the log while its transfer makes progress, and until the receiver has stored it.
type sentWriter struct {
	to   io.Writer
	snap *openSnapshot
}

func (w sentWriter) Write(p []byte) (int, error) {
	in := w.snap.in
	in.mu.Lock()
	in.sent[w.snap.meta.Index] = time.Now().Add(snapshotWait + StoreTime(w.snap.state))
	in.mu.Unlock()
	return w.to.Write(p)
}

type snapshotSink struct {
	in    *snapshots
	meta  raft.SnapshotMeta
	state *State // nil = the leader's
}

func (s *snapshotSink) Write([]byte) (int, error) { return 0, errNoBytes }

// Close makes the snapshot the latest.
func (s *snapshotSink) Close() error {
	if s.state == nil {
		s.state = s.in.arrived.Swap(nil)
	}
	if s.state == nil {
		return errClosed // The call that brought it has ended.
	}
	return s.in.keep(&savedSnapshot{s.meta, s.state})
}

func (s *snapshotSink) ID() string    { return s.meta.ID }
func (s *snapshotSink) Cancel() error { return nil }
