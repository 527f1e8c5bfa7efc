package runner

import (
	"weir/consensus"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// This file decides which node reads a partition of a tap. It is pure: tapRunner collects the facts and carries out the
// decision.
//
// A node may read a partition while it holds its claim, a fencing token in the Raft log whose number rises with each
// new holder. A generation is one pass over a partition's input, and is part of every record ID. The leader assigns
// shared partitions, which all nodes of the role can see. A node claims its local partitions itself.

// partitionAction is what a node does next about a partition.
type partitionAction string

const (
	doNothing partitionAction = "nothing"
	// doStop stops reading, because the log has another claim.
	doStop partitionAction = "stop"
	// doMarkDone records locally that the partition is finished.
	doMarkDone partitionAction = "finish"
	// doRefreshPosition claims a finished partition, because a new claim brings its newest position to all nodes.
	doRefreshPosition partitionAction = "refresh"
	// doCheckForInput checks whether a finished partition has received more input.
	doCheckForInput partitionAction = "look again"
	// doRestoreGeneration proposes a generation again that the log lost in a cluster recovery.
	doRestoreGeneration partitionAction = "restore"
	doRead              partitionAction = "read"
	// doReadLeaderless reads under the claim of this node's previous incarnation, because there is no leader.
	doReadLeaderless partitionAction = "read alone"
	// doClaim proposes this node as the holder.
	doClaim partitionAction = "claim"
	// doAnnounce proposes a shared partition without a holder, so that the leader assigns it.
	doAnnounce partitionAction = "announce"
)

// partitionFacts is what a node knows about a partition.
type partitionFacts struct {
	self      topology.Node
	state     *consensus.State
	caps      connector.TapCapabilities
	partition *tapPartition // what this node has recorded about the partition
	input     stream.Input  // the tap's description of the partition's files
	claim     consensus.Claim

	hasState   bool // the role is not a plain tap, but emits the output of its stored state
	claimInLog bool // the claim comes from the log, and is not just one to propose
	leaderless bool // waiting for a leader timed out, and no other node can have taken the partition
	stopped    bool // the tap must not start any more reads
}

// decidePartition returns what the node does next. The first matching case wins.
func decidePartition(f partitionFacts) partitionAction {
	c, partition := f.claim, f.partition
	var (
		// finished is never set for a role with state, which finds out by itself whether it has more output. Nor is it if a
		// cluster recovery has lost the generation that this node last read (genRolledBack).
		finished = f.claimInLog && c.Done && !f.hasState && !partition.genRolledBack
		// Rereads marks a tap whose finished partitions may get more input. A watched partition keeps waiting for more files.
		mayGetMore = f.caps.Rereads != nil && (!partition.checkedForInput || f.input.Watched)
		// Without a read history (Ledger), the search for new input starts from the position. Not all nodes receive every
		// checkpoint, so this node's copy may be old. staleClaim is the claim under which the node first saw the partition
		// done. Only a later claim is sure to have brought the newest position.
		positionMayBeOld = len(c.Ledger) == 0 && (partition.staleClaim == 0 || partition.staleClaim == c.Number)
		sameNodeID       = f.claimInLog && c.Holder == f.self.ID
		ours             = sameNodeID && c.Boot == f.self.Boot
		// lostClaim is the number of the newest claim that this node has lost, or 0.
		claimLost = c.Number <= partition.lostClaim
		// The claim predates the last cluster recovery: its number is a log index, and Began is the first one after that.
		predatesRecovery = c.Number < f.state.Began
		takenOver        = partition.lostClaim > 0 && isInRoster(f.state, c.Holder) && (c.Holder != f.self.ID || c.Boot > f.self.Boot)
	)
	switch {
	// partition.run is set while this node reads the partition. A tap that cannot reread its input (ReadsOnce) needs no claim.
	case partition.run != nil && !f.caps.ReadsOnce && c.Number != partition.run.claim.Number:
		return doStop
	case partition.run != nil, partition.done, f.stopped:
		return doNothing
	case finished && !mayGetMore:
		return doMarkDone
	case finished && !isStateCurrent(f.state, f.self):
		return doNothing
	case finished && positionMayBeOld:
		return doRefreshPosition
	case finished:
		return doCheckForInput
	case ours && !claimLost && partition.genRolledBack:
		return doRestoreGeneration
	case ours && !claimLost, f.caps.ReadsOnce:
		return doRead
	// If the partition has several files, those read since the saved position may have been deleted, so it waits for a leader.
	case sameNodeID && !claimLost && f.leaderless && !f.input.Several:
		return doReadLeaderless
	case ours && predatesRecovery:
		return doClaim
	case f.caps.Shared && !f.claimInLog:
		return doAnnounce
	// The partition is left over from before an edit of the tap (isPrevious), and another node of the role finishes it.
	case partition.isPrevious && f.claimInLog && c.Holder != f.self.ID && isHolderActive(f.state, c):
		return doNothing
	// Do not claim in these cases. If the claim is ours but lost, a newer one is on its way. A shared partition is assigned
	// by the leader. With takenOver, another node or a later incarnation of this one is reading.
	case ours, f.caps.Shared, takenOver:
		return doNothing
	}
	return doClaim
}

// isStateCurrent reports whether s lists the present incarnation of this node. If not, s may have been loaded from
// disk, and be far behind the log.
func isStateCurrent(s *consensus.State, self topology.Node) bool {
	logged, _ := s.Node(self.ID)
	return logged.Boot == self.Boot
}

// isHolderActive reports whether the holder of a claim has neither restarted nor left since it got the claim.
func isHolderActive(s *consensus.State, c consensus.Claim) bool {
	holder, admitted := s.Node(c.Holder)
	return admitted && holder.Boot == c.Boot
}

func isInRoster(s *consensus.State, id topology.NodeID) bool {
	_, ok := s.Node(id)
	return ok
}
