package node

import (
	"encoding/json"
	"fmt"

	"github.com/zeebo/xxh3"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// Hooks let the simulator watch a node, and build a bug into it to see whether the simulator's checks find the bug. No flag
// and no file sets them. All funcs must be set, and return at once.
type Hooks struct {
	stream.Hooks
	NoSync  bool              // the data dir need not survive a crash of the machine
	Machine string            // the name of the node's machine; all nodes without one share a machine
	Elected func(term uint64) // the node leads in that term
	State   func(StateSeen)   // the node takes this State as agreed
	Layout  func(epoch uint64, links []topology.Link)
	Letter  func(stream.Letter) // a dead letter of a role of this node is kept
	Log     consensus.Wraps     // these may be nil
	// Commit is that of consensus.StoreConfig, and may be nil.
	Commit func(path string, next func() error) error
	// StateDisk is asked before each write to the store of shards, and may be nil. While it returns syscall.ENOSPC the disk is full, and
	// while it returns syscall.EAGAIN the write hangs.
	StateDisk func() error
}

// StateSeen is a summary of a State.
type StateSeen struct {
	Index, Epoch, LogID, Term uint64
	Leader                    topology.NodeID
	Voters                    []topology.NodeID
	Hash                      uint64 // of the whole State
}

// The bugs of this package and those below it.
const (
	BugTwoLeaders stream.Bug = "two leaders"
)

func (h *Hooks) state(s *consensus.State) {
	if h == nil {
		return
	}
	b, err := json.Marshal(s.Agreed())
	if err != nil {
		panic(fmt.Sprintf("node: encode state: %v", err)) // it came as JSON
	}
	h.State(StateSeen{s.Index, s.Epoch, s.LogID, s.Term, s.Leader, s.Voters, xxh3.Hash(b)})
}

func (h *Hooks) layout(epoch uint64, l topology.Layout) {
	if h != nil {
		h.Layout(epoch, l.Links)
	}
}

func (h *Hooks) letter(l stream.Letter) {
	if h != nil {
		h.Letter(l)
	}
}

func (h *Hooks) noSync() bool { return h != nil && h.NoSync }

func (h *Hooks) commit() func(string, func() error) error {
	if h == nil {
		return nil
	}
	return h.Commit
}

func (h *Hooks) ofStream() *stream.Hooks {
	if h == nil {
		return nil
	}
	return &h.Hooks
}

func (h *Hooks) ofConsensus() *consensus.Hooks {
	if h == nil {
		return nil
	}
	return &consensus.Hooks{Elected: h.Elected, Reached: h.Reached, ForgetVotes: h.Bug == BugTwoLeaders, Wraps: h.Log}
}

// ofMux is told by the mux of rare branches.
func (h *Hooks) ofMux() func(branch string) {
	if h == nil {
		return nil
	}
	return h.Reached
}
