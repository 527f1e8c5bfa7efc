package check

import (
	"slices"
	"time"

	"weir/topology"
)

// consensusChecker checks what all nodes of a simulated cluster must agree on. Each property has a code, under which its
// checks are counted and its violations reported:
//
//   - A Raft term has one leader, and a log index has one state (property I11).
//   - Both ends of a link compute the same layout for an epoch (property I12).
//   - All nodes report the same LogID, which shows that they belong to one cluster (property I14).
//   - An ephemeral node is never a voter (property I26).
//
// A recovery from the loss of the quorum starts a new Raft log for the same cluster, so the LogID stays the same. Terms
// and epochs are unique only within one log. The checker therefore tells the logs apart by a log number, which grows with
// each recovery.
type consensusChecker struct {
	run        *checkedRun
	leaders    map[termOrEpochKey]topology.NodeID // by term
	states     map[uint64]*Event                  // by log index: the first report of that state
	firstState *Event                             // the first report of any state with a log ID
	layouts    map[termOrEpochKey]*epochLayout    // by epoch
	logOfNode  map[topology.NodeID]uint64         // by node: the log number of its latest state
	// pending holds election and layout events until time advances. The state that tells which log they belong to may
	// come later in the history, with the same timestamp.
	pending []*Event
}

// termOrEpochKey is a term or an epoch n, qualified by its log number. Two logs can be in use at the same time, because
// after a recovery, the old voters may continue with the old log until they learn of the new one.
type termOrEpochKey struct{ log, n uint64 }

// logIndexBits is the number of low bits to discard from a Raft log index to get its log number. That works because a
// recovery skips at least 2^32 indexes, and so always changes the high bits.
const logIndexBits = 32

// epochLayout holds the links of one epoch, as the nodes report them.
type epochLayout struct {
	links           map[topology.NodeID]map[uint64]bool // by node: the hashes of the links that it reports
	reportedByPeers map[topology.NodeID][]LinkSeen      // by node: the links that other nodes report to have with it
}

func newConsensusChecker(run *checkedRun) *consensusChecker {
	return &consensusChecker{
		run: run, leaders: make(map[termOrEpochKey]topology.NodeID), states: make(map[uint64]*Event), layouts: make(map[termOrEpochKey]*epochLayout),
		logOfNode: make(map[topology.NodeID]uint64),
	}
}

func (c *consensusChecker) observe(e *Event) {
	if len(c.pending) > 0 && c.pending[0].At < e.At {
		c.checkPending()
	}
	switch e.Kind {
	case EventElected, EventLayout:
		c.pending = append(c.pending, e)
	case EventState:
		c.logOfNode[e.Node] = e.State.Index >> logIndexBits
		c.checkState(e)
	}
}

// checkPending checks the pending elections and layouts, each within the log that its node follows.
func (c *consensusChecker) checkPending() {
	for _, e := range c.pending {
		key := termOrEpochKey{c.logOfNode[e.Node], e.N} // N is the term of an election, or the epoch of a layout
		if e.Kind == EventLayout {
			c.checkLayout(e, key)
			continue
		}
		if other, ok := c.leaders[key]; ok && other != e.Node {
			c.report("I11", e, other, "%s and %s both lead in term %d", e.Node, other, e.N)
		}
		c.leaders[key] = e.Node
	}
	c.pending = c.pending[:0]
}

// checkState checks a state that a node has applied against those that other nodes have reported.
func (c *consensusChecker) checkState(e *Event) {
	s := e.State
	if s.LogID == 0 {
		return // the node belongs to no cluster yet
	}
	if c.firstState == nil {
		c.firstState = e
	}
	c.run.checkCounts["I14"]++
	if s.LogID != c.firstState.State.LogID {
		c.report("I14", e, c.firstState.Node, "%s follows another log than %s", e.Node, c.firstState.Node)
		return
	}
	c.run.checkCounts["I11"]++
	first := c.states[s.Index]
	if first == nil {
		c.states[s.Index] = e
		c.checkVoters(e)
	} else if first.State.Hash != s.Hash {
		c.report("I11", e, first.Node, "%s and %s hold different states of index %d", e.Node, first.Node, s.Index)
	}
}

// checkVoters checks that no ephemeral node is among the voters of a state.
func (c *consensusChecker) checkVoters(e *Event) {
	c.run.countCheckIf("I26", len(c.run.expect.Ephemeral) > 0)
	for _, id := range e.State.Voters {
		// The scenario lists the ephemeral nodes by name. NameOf returns the name in a node ID.
		if slices.Contains(c.run.expect.Ephemeral, NameOf(id)) {
			c.report("I26", e, id, "%s is ephemeral, and votes in the state of index %d", id, e.State.Index)
		}
	}
}

// checkLayout checks that both ends of a link have it in their layout, once both have reported their layout for the
// epoch. An empty layout is skipped. A node drops its links when the pipeline fails, and that does not change the epoch,
// so its peers may have reported those links for the same epoch.
func (c *consensusChecker) checkLayout(e *Event, epoch termOrEpochKey) {
	layout := c.layouts[epoch]
	if layout == nil {
		layout = &epochLayout{make(map[topology.NodeID]map[uint64]bool), make(map[topology.NodeID][]LinkSeen)}
		c.layouts[epoch] = layout
	}
	if len(e.State.Layout) == 0 || layout.links[e.Node] != nil {
		return
	}
	c.run.checkCounts["I12"]++
	ownLinks := make(map[uint64]bool, len(e.State.Layout))
	for _, l := range e.State.Layout {
		ownLinks[l.Hash] = true
		other := l.From
		if other == e.Node {
			other = l.To
		}
		layout.reportedByPeers[other] = append(layout.reportedByPeers[other], l)
		if theirs := layout.links[other]; theirs != nil && !theirs[l.Hash] {
			c.report("I12", e, other, "in epoch %d %s has a link from %s to %s that the other end does not have", e.N, e.Node, l.From, l.To)
		}
	}
	for _, l := range layout.reportedByPeers[e.Node] {
		if !ownLinks[l.Hash] {
			c.report("I12", e, l.From, "in epoch %d %s has no link from %s to %s, and the other end has", e.N, e.Node, l.From, l.To)
		}
	}
	layout.links[e.Node] = ownLinks
}

// report records a violation of the property with the given code. To help with debugging, the report quotes the history's
// events of the same kind as e, from e's node and from the other node.
func (c *consensusChecker) report(property string, e *Event, other topology.NodeID, format string, args ...any) {
	filter := eventFilter{nodes: []topology.NodeID{e.Node, other}, kinds: []EventKind{e.Kind}}
	c.run.report(property, e.At, filter, format, args...)
}

func (c *consensusChecker) finish(time.Duration) { c.checkPending() }
