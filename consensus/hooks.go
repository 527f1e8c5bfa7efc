package consensus

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
)

// Hooks let the simulator observe a voter, and add a bug that its checks must find. No flag sets them.
type Hooks struct {
	Elected     func(term uint64)   // this node was elected
	Reached     func(branch string) // a rare branch was taken
	ForgetVotes bool                // the bug: a voter may vote twice in a term
	Wraps
}

// Wraps stand between a node and its log, so that a test can plant bugs there. Each may be nil.
type Wraps struct {
	// Propose is called in place of Consensus.Propose, which is next.
	Propose func(ctx context.Context, c Command, next func(context.Context, Command) error) error
	// Snapshot returns what a voter writes in place of a State. With it a voter compacts its log after a few entries.
	Snapshot func(*State) *State
	// Disk is called before a voter writes entries or tests its disk. It sleeps to simulate a slow disk.
	Disk func()
}

// compact applies Wraps.Snapshot to a voter that is about to start.
func (h *Hooks) compact(conf *raft.Config, f *fsm) raft.FSM {
	if h == nil || h.Snapshot == nil {
		return f
	}
	conf.SnapshotThreshold, conf.TrailingLogs, conf.SnapshotInterval = 32, 8, time.Second
	return wrappedFSM{f, h.Snapshot}
}

type wrappedFSM struct {
	*fsm
	wrap func(*State) *State
}

func (f wrappedFSM) Snapshot() (raft.FSMSnapshot, error) {
	s, err := f.toSave()
	if err != nil {
		return nil, err
	}
	return snapshot{f.wrap(s)}, nil
}

func (h *Hooks) elected(v *voter, term uint64) {
	if h != nil && v.raft.CurrentTerm() == term { // the term may have ended since the caller read it
		h.Elected(term)
	}
}

func (h *Hooks) sometimes(branch string) {
	if h != nil {
		h.Reached(branch)
	}
}

func (h *Hooks) disk() {
	if h != nil && h.Disk != nil {
		h.Disk()
	}
}

func (h *Hooks) stable(s raft.StableStore) raft.StableStore {
	if h != nil && h.ForgetVotes {
		return forgetful{s}
	}
	return s
}

type forgetful struct{ raft.StableStore }

// GetUint64 forgets the term of the last vote (raft.go, keyLastVoteTerm).
func (f forgetful) GetUint64(key []byte) (uint64, error) {
	if string(key) == "LastVoteTerm" {
		return 0, nil
	}
	return f.StableStore.GetUint64(key)
}
