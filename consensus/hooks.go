package consensus

import (
	"context"

	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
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
	Propose func(ctx context.Context, c state.Command, next func(context.Context, state.Command) error) error
	// Snapshot returns the State that a voter writes to a snapshot instead of the real one. If it is set, the voter
	// also compacts its log after only a few entries.
	Snapshot func(*state.State) *state.State
	// Disk is called before a voter writes log entries, and before it checks that its disk works. A test sleeps in Disk
	// to simulate a slow disk.
	Disk func()
	// DiskTest is called only before a voter checks that its disk works. The simulator sleeps in it, and delays all other
	// writes through StoreConfig.Commit.
	DiskTest func()
}

func (h *Hooks) reportElected(v *raftnode.Voter, term uint64) {
	if h != nil && v.Term() == term { // The term may have ended since the caller read it.
		h.Elected(term)
	}
}

func (h *Hooks) reportRareBranch(name string) {
	if h != nil {
		h.Reached(name)
	}
}

func (h *Hooks) beforeDiskTest() {
	if h != nil && h.Disk != nil {
		h.Disk()
	}
	if h != nil && h.DiskTest != nil {
		h.DiskTest()
	}
}

func (h *Hooks) voterHooks() raftnode.Hooks {
	if h == nil {
		return raftnode.Hooks{}
	}
	return raftnode.Hooks{ForgetVotes: h.ForgetVotes, Snapshot: h.Snapshot, Disk: h.Disk}
}
