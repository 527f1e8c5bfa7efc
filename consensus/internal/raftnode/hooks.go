package raftnode

import (
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
)

// Hooks let tests and the simulator inject faults, as consensus.Hooks describes. The zero value injects none.
type Hooks struct {
	ForgetVotes bool
	Snapshot    func(*state.State) *state.State
	Disk        func()
}

// wrapFSM applies Hooks.Snapshot to the config and the FSM of a voter that is about to start.
func (h Hooks) wrapFSM(conf *raft.Config, f *raftFSM) raft.FSM {
	if h.Snapshot == nil {
		return f
	}
	// Take snapshots early and often, and retain few entries, so that even a short test uses the snapshots.
	conf.SnapshotThreshold, conf.TrailingLogs, conf.SnapshotInterval = 32, 8, time.Second
	return wrappedFSM{f, h.Snapshot}
}

// wrappedFSM passes the State of each snapshot through Hooks.Snapshot.
type wrappedFSM struct {
	*raftFSM
	wrap func(*state.State) *state.State
}

func (f wrappedFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.stateForSnapshot()
	if err != nil {
		return nil, err
	}
	return fsmSnapshot{f.wrap(s)}, nil
}

func (h Hooks) wrapStableStore(s raft.StableStore) raft.StableStore {
	if h.ForgetVotes {
		return voteForgettingStore{s}
	}
	return s
}

// voteForgettingStore implements Hooks.ForgetVotes.
type voteForgettingStore struct{ raft.StableStore }

// GetUint64 returns 0 when the raft library looks up the term of its last vote, so that it believes it has not voted yet.
func (f voteForgettingStore) GetUint64(key []byte) (uint64, error) {
	if string(key) == logstore.KeyVoteTerm {
		return 0, nil
	}
	return f.StableStore.GetUint64(key)
}
