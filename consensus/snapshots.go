package consensus

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// snapshotBytesMax is the greatest size of a snapshot. Watchers get the same State in a frame.
const snapshotBytesMax = frameBytesMax

// snapshots implements raft.SnapshotStore. It keeps the latest snapshot in memory and in the store. Raft's InmemSnapshotStore also
// returns snapshots that are not finished. Its FileSnapshotStore has checksums only for the data, and would need files of its own.
type snapshots struct {
	store *Store // nil = only in memory
	logs  raft.LogStore

	keeping sync.Mutex // raft closes its own snapshots and a leader's in different goroutines
	latest  atomic.Pointer[savedSnapshot]
}

// newSnapshots returns the snapshots that belong to logs. latest may be nil.
func newSnapshots(store *Store, logs raft.LogStore, latest *savedSnapshot) *snapshots {
	s := &snapshots{store: store, logs: logs}
	s.latest.Store(latest)
	return s
}

type savedSnapshot struct {
	meta raft.SnapshotMeta
	data []byte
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
	return new(latest.meta), io.NopCloser(bytes.NewReader(latest.data)), nil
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

type snapshotSink struct {
	in   *snapshots
	meta raft.SnapshotMeta
	data bytes.Buffer
}

func (s *snapshotSink) Write(p []byte) (int, error) {
	if s.data.Len()+len(p) > snapshotBytesMax {
		return 0, fmt.Errorf("snapshot holds more than %d bytes", snapshotBytesMax)
	}
	return s.data.Write(p)
}

// Close makes the snapshot the latest.
func (s *snapshotSink) Close() error {
	s.meta.Size = int64(s.data.Len())
	return s.in.keep(&savedSnapshot{s.meta, s.data.Bytes()})
}

func (s *snapshotSink) ID() string    { return s.meta.ID }
func (s *snapshotSink) Cancel() error { return nil }
