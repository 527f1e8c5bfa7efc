package raftnode

import (
	"fmt"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// raftStorage bundles the stores of a raft server with the server ID that they belong to.
type raftStorage struct {
	id     raft.ServerID
	logs   raft.LogStore
	stable raft.StableStore
	snaps  *snapshotStore
}

// newMemoryStorage returns in-memory storage, for a node that does not store its Raft log on disk. snap may be nil.
func newMemoryStorage(id raft.ServerID, snap *logstore.Snapshot) raftStorage {
	memory := memoryLogStore{raft.NewInmemStore()}
	return raftStorage{id, memory, memory, newSnapshotStore(nil, memory, snap)}
}

type memoryLogStore struct{ *raft.InmemStore }

// DeleteRange clamps the range to the log. InmemStore visits every index in a range, and its last index underflows if
// the range starts at 0.
func (m memoryLogStore) DeleteRange(from, to uint64) error {
	first, _ := m.FirstIndex() // InmemStore never fails
	last, _ := m.LastIndex()
	if from, to = max(from, first), min(to, last); first == 0 || from > to {
		return nil
	}
	return m.InmemStore.DeleteRange(from, to)
}

// openStorage returns the storage of this node's raft server, and assigns the server origin.NewID if no ID is stored. The
// storage is in memory if store is nil.
func openStorage(store *logstore.Store, origin Origin) (raftStorage, error) {
	if store == nil {
		return newMemoryStorage(raft.ServerID(origin.NewID), nil), nil
	}
	id, err := store.ServerID()
	if err == nil && id == "" {
		id, err = origin.NewID, store.SetServerID(origin.NewID)
	}
	if err != nil {
		return raftStorage{}, err
	}
	latest, err := store.LoadSnapshot(origin.Current)
	if err != nil {
		return raftStorage{}, err
	}
	st := newDiskStorage(store, raft.ServerID(id), latest)
	if err := st.snaps.deleteSupersededEntries(); err != nil { // The process may have died right after it wrote the snapshot.
		return raftStorage{}, err
	}
	return st, store.CheckNoGapAfter(st.snaps.latestIndex())
}

// newDiskStorage returns the storage for a raft server that is backed by store. latest may be nil.
func newDiskStorage(store *logstore.Store, id raft.ServerID, latest *logstore.Snapshot) raftStorage {
	logs, _ := raft.NewLogCache(logCacheEntries, store) // fails only for an invalid size
	return raftStorage{id, logs, store.StableStore(), newSnapshotStore(store, logs, latest)}
}

// replaceStorage replaces all raft state in store, which may be nil, with a log that starts with a snapshot of s.
func replaceStorage(store *logstore.Store, s *state.State) (raftStorage, error) {
	id := raft.ServerID(s.Servers[0])
	snap := &logstore.Snapshot{State: s, Meta: raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: fmt.Sprintf("%d-%d", s.Term, s.Index), Index: s.Index, Term: s.Term,
		Configuration:      raft.Configuration{Servers: []raft.Server{{ID: id, Address: raft.ServerAddress(id)}}},
		ConfigurationIndex: s.Index,
	}}
	if store == nil {
		st := newMemoryStorage(id, snap)
		return st, st.stable.SetUint64([]byte(logstore.KeyTerm), s.Term)
	}
	return newDiskStorage(store, id, snap), store.ReplaceRaftState(s.Servers[0], snap)
}
