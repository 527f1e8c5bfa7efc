package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// Hooks let the cluster simulator observe a voter, and inject a bug that the simulator's checks must detect. No
// command-line flag sets them. The unexported methods are safe to call on a nil *Hooks.
type Hooks struct {
	Elected func(term uint64) // called when this node wins an election
	// Reached is called with the name of a rarely taken code path, so that the simulator can tell that it was covered.
	Reached     func(name string)
	ForgetVotes bool // injects the bug: a voter may vote twice in one term
	Wraps            // embedded interceptors for injecting faults
}

// Wraps holds functions that wrap or precede a node's Raft operations, so that a test can inject faults. Each may be nil.
type Wraps struct {
	// Propose is called instead of Consensus.Propose. next is the real implementation.
	Propose func(ctx context.Context, c Command, next func(context.Context, Command) error) error
	// Snapshot returns the State that a voter writes to a snapshot instead of the real one. If it is set, the voter
	// also compacts its log after only a few entries.
	Snapshot func(*State) *State
	// Disk is called before a voter writes log entries, and before it checks that its disk works. A test sleeps in Disk
	// to simulate a slow disk.
	Disk func()
}

// wrapFSM applies Wraps.Snapshot to the config and the FSM of a voter that is about to start.
func (h *Hooks) wrapFSM(conf *raft.Config, f *raftFSM) raft.FSM {
	if h == nil || h.Snapshot == nil {
		return f
	}
	// Take snapshots early and often, and retain few entries, so that even a short test uses the snapshots.
	conf.SnapshotThreshold, conf.TrailingLogs, conf.SnapshotInterval = 32, 8, time.Second
	return wrappedFSM{f, h.Snapshot}
}

// wrappedFSM passes the State of each snapshot through Wraps.Snapshot.
type wrappedFSM struct {
	*raftFSM
	wrap func(*State) *State
}

func (f wrappedFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.stateForSnapshot()
	if err != nil {
		return nil, err
	}
	return fsmSnapshot{f.wrap(s)}, nil
}

func (h *Hooks) reportElected(v *voter, term uint64) {
	if h != nil && v.raft.CurrentTerm() == term { // The term may have ended since the caller read it.
		h.Elected(term)
	}
}

func (h *Hooks) reportRareBranch(name string) {
	if h != nil {
		h.Reached(name)
	}
}

func (h *Hooks) delayDisk() {
	if h != nil && h.Disk != nil {
		h.Disk()
	}
}

func (h *Hooks) wrapStableStore(s raft.StableStore) raft.StableStore {
	if h != nil && h.ForgetVotes {
		return voteForgettingStore{s}
	}
	return s
}

// voteForgettingStore implements Hooks.ForgetVotes.
type voteForgettingStore struct{ raft.StableStore }

// GetUint64 returns 0 when the raft library looks up the term of its last vote, so that it believes it has not voted yet.
func (f voteForgettingStore) GetUint64(key []byte) (uint64, error) {
	if string(key) == keyVoteTerm {
		return 0, nil
	}
	return f.StableStore.GetUint64(key)
}
