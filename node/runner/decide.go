package runner

import (
	"weir/consensus"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// This file is pure: it decides who reads a partition.

// action is what a node does next about a partition.
type action string

const (
	doNothing   action = "nothing"
	doStop      action = "stop"       // End the reading, since the log has another claim.
	doFinish    action = "finish"     // Note that the partition is done.
	doRefresh   action = "refresh"    // Claim a finished partition, which brings its newest position to all nodes.
	doLookAgain action = "look again" // Look whether a finished partition has more input.
	doRestore   action = "restore"    // Give the log the generation that it has forgotten.
	doRead      action = "read"
	doReadAlone action = "read alone" // Read under the claim of an earlier start, without a leader.
	doClaim     action = "claim"      // Propose this node as the holder.
	doAnnounce  action = "announce"   // Propose a shared partition without a holder, so that the leader assigns it.
)

// situation is what a node knows of a partition.
type situation struct {
	self  topology.Node
	state *consensus.State
	can   connector.TapCapabilities
	part  *partition
	input stream.Input
	claim consensus.Claim

	whole   bool // The role is a whole role.
	known   bool // The log has the claim.
	alone   bool // The node has waited for a leader in vain, and no other node can have taken the partition.
	stopped bool // The tap is to start no more readings.
}

// decide returns what the node does next.
func decide(s situation) action {
	c, part := s.claim, s.part
	var (
		finished   = s.known && c.Done && !s.whole && !part.forgotten // A whole role finds out by itself whether it has more.
		mayGetMore = s.can.Rereads != nil && (!part.looked || s.input.Watched)
		mayBeOld   = len(c.Ledger) == 0 && (part.stale == 0 || part.stale == c.Number) // This is about the claim's position.
		ourName    = s.known && c.Holder == s.self.ID
		ours       = ourName && c.Boot == s.self.Boot
		lost       = c.Number <= part.lost
		rolledBack = c.Number < s.state.Began // The log went back to this claim.
		succeeded  = part.lost > 0 && admitted(s.state, c.Holder) && (c.Holder != s.self.ID || c.Boot > s.self.Boot)
	)
	switch {
	case part.run != nil && !s.can.ReadsOnce && c.Number != part.run.claim.Number:
		return doStop
	case part.run != nil, part.done, s.stopped:
		return doNothing
	case finished && !mayGetMore:
		return doFinish
	case finished && !current(s.state, s.self):
		return doNothing
	case finished && mayBeOld:
		return doRefresh
	case finished:
		return doLookAgain
	case ours && !lost && part.forgotten:
		return doRestore
	case ours && !lost, s.can.ReadsOnce:
		return doRead
	case ourName && !lost && s.alone && !s.input.Several:
		return doReadAlone
	case ours && rolledBack:
		return doClaim
	case s.can.Shared && !s.known:
		return doAnnounce
	case part.former && s.known && c.Holder != s.self.ID && serves(s.state, c): // Another node of the role ends it.
		return doNothing
	case ours, s.can.Shared, succeeded: // A newer claim is on its way, or the leader decides, or a later start of this node reads.
		return doNothing
	}
	return doClaim
}

// current reports whether a State is from this start of the node. One that was saved may be far behind the log.
func current(s *consensus.State, self topology.Node) bool {
	logged, _ := s.Node(self.ID)
	return logged.Boot == self.Boot
}

// serves reports whether the holder of a claim has not started again or left since.
func serves(s *consensus.State, c consensus.Claim) bool {
	holder, admitted := s.Node(c.Holder)
	return admitted && holder.Boot == c.Boot
}

func admitted(s *consensus.State, id topology.NodeID) bool {
	_, ok := s.Node(id)
	return ok
}
