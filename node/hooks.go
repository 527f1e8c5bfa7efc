package node

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/zeebo/xxh3"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/node/internal/links"
	"weir/node/internal/taps"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// Hooks let the simulator observe a node, and inject a bug to verify that the simulator's checks detect it. No flag or
// configuration file sets them. Elected, State, Layout and Letter must be set. No function may block.
type Hooks struct {
	datapath.Hooks
	NoSync  bool                                      // skip fsync: the data directory need not survive a machine crash
	Machine string                                    // name of the node's machine; all nodes without one share a machine
	Elected func(term uint64)                         // called when the node becomes the leader of a term
	State   func(StateSeen)                           // called when the node accepts a cluster state as committed
	Layout  func(epoch uint64, links []topology.Link) // called with the links that the node computes for an epoch
	Letter  func(stream.Letter)                       // called when a dead letter from one of this node's roles is stored
	Log     consensus.Wraps                           // optional interceptors that inject faults into the node's use of the Raft log
	// Commit, if set, is called in place of each write to the file at path, in which Raft stores its log. It performs the
	// actual write by calling next.
	Commit func(path string, next func() error) error
	// StateDisk, if set, injects disk faults into the store of the shards, and is called before each write to it. While it
	// returns syscall.ENOSPC the disk is full, and while it returns syscall.EAGAIN the write hangs.
	StateDisk func() error
	// StallLeft, if set, returns how much longer the node's process gets no CPU. Simulated timers are never late, so the
	// node waits this long when it measures its timer delay.
	StallLeft func() time.Duration
}

// StateSeen is a summary of the state.State that one node has observed. The simulator compares those of different
// nodes.
type StateSeen struct {
	Index, Epoch, LogID, Term uint64
	Leader                    topology.NodeID
	Voters                    []topology.NodeID
	Hash                      uint64 // hash of the entire replicated state
}

// Bugs that the simulator can inject into this package and its subpackages.
const (
	BugTwoLeaders datapath.Bug = "two leaders"
	BugEpochGen                = taps.BugEpochGen
	BugDeaf                    = links.BugDeaf
)

// observeState reports s to the State hook. Like all unexported methods of Hooks, it accepts a nil receiver.
func (h *Hooks) observeState(s *state.State) {
	if h == nil {
		return
	}
	// Hash only the part of the state that is identical on all nodes. Agreed omits the checkpoints, which observers do not
	// receive.
	b, err := json.Marshal(s.Agreed())
	if err != nil {
		panic(fmt.Sprintf("node: encode state: %v", err)) // the state was decoded from JSON
	}
	h.State(StateSeen{s.Index, s.Epoch, s.LogID, s.Term, s.Leader, s.Voters, xxh3.Hash(b)})
}

func (h *Hooks) observeLayout(epoch uint64, l topology.Layout) {
	if h != nil {
		h.Layout(epoch, l.Links)
	}
}

func (h *Hooks) observeDeadLetter(l stream.Letter) {
	if h != nil {
		h.Letter(l)
	}
}

func (h *Hooks) awaitStallEnd(ctx context.Context) {
	if h != nil && h.StallLeft != nil && h.StallLeft() > 0 {
		_ = wait.Sleep(ctx, h.StallLeft()) // The caller checks ctx.
	}
}

func (h *Hooks) noSync() bool { return h != nil && h.NoSync }

func (h *Hooks) commitHook() func(string, func() error) error {
	if h == nil {
		return nil
	}
	return h.Commit
}

func (h *Hooks) streamHooks() *datapath.Hooks {
	if h == nil {
		return nil
	}
	return &h.Hooks
}

func (h *Hooks) consensusHooks(currentState func() *state.State) *consensus.Hooks {
	if h == nil {
		return nil
	}
	// Terms are unique only within one log. The state shows whether the election is in one that a recovery has started.
	elected := func(term uint64) {
		h.observeState(currentState())
		h.Elected(term)
	}
	// The hook Reached, from datapath.Hooks, is called with the name of a rare code path when that is taken. ForgetVotes
	// implements BugTwoLeaders, by letting a voter vote twice in one term.
	return &consensus.Hooks{Elected: elected, Reached: h.Reached, ForgetVotes: h.Bug == BugTwoLeaders, Wraps: h.Log}
}

// rarePathHook returns the hook Reached for the QUIC transport, which calls it when it takes a rare code path.
func (h *Hooks) rarePathHook() func(name string) {
	if h == nil {
		return nil
	}
	return h.Reached
}
