package taps

import (
	"weir/consensus/state"
	"weir/internal/connector"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/topology"
)

// This file decides which node reads a partition of a tap. It is pure: Reader collects the facts and carries out the
// decision.
//
// A node may read a partition while it holds its claim, a fencing token in the Raft log whose number rises with each
// new holder. The leader assigns shared partitions, which all nodes of the role can see. A node claims its local
// partitions itself. A partition is finished, or done, once it is read to its end and all its records are acked.

// partitionAction is what a node does next about a partition.
type partitionAction string

const (
	doNothing partitionAction = "nothing"
	// doStop stops reading, because the log has a different claim than the one under which this node reads.
	doStop partitionAction = "stop"
	// doMarkDone records locally that the partition is finished.
	doMarkDone partitionAction = "finish"
	// doRefreshPosition claims a finished partition in order to learn its final position. Not all nodes receive every
	// checkpoint, but a new claim brings the newest position to all of them.
	doRefreshPosition partitionAction = "refresh"
	// doCheckForInput checks whether a finished partition has received more input.
	doCheckForInput partitionAction = "look again"
	// doRestoreGeneration proposes the generation that this node last read again, because a cluster recovery has rolled the
	// log back to before it.
	doRestoreGeneration partitionAction = "restore"
	doRead              partitionAction = "read"
	// doReadLeaderless reads under the claim of this node's previous incarnation, because there is no leader to grant a new
	// one.
	doReadLeaderless partitionAction = "read alone"
	// doClaim proposes this node as the holder.
	doClaim partitionAction = "claim"
	// doAnnounce proposes a shared partition without a holder, so that the leader assigns it.
	doAnnounce partitionAction = "announce"
)

// partitionFacts is what a node knows about a partition.
type partitionFacts struct {
	self      topology.Node
	state     *state.State
	caps      connector.TapCapabilities
	partition *partitionState // what this node has recorded about the partition
	input     stream.Input    // the tap's description of the partition's files
	claim     state.Claim

	isStatefulRole bool // the role is not a plain tap, but emits the output of its stored state
	claimInLog     bool // the claim comes from the log, and is not just one to propose
	leaderless     bool // waiting for a leader timed out, and no other node can have taken the partition
	isStandby      bool // another node with the same local files holds the claim, and is active
	stopped        bool // the tap must not start any more reads
}

// decidePartition returns what the node does next. The first matching case wins.
func decidePartition(f partitionFacts) partitionAction {
	c, partition := f.claim, f.partition
	var (
		// A claim's number is a log index, and Began is the index at which the log restarted in the last cluster recovery.
		predatesRecovery = c.Number < f.state.Began
		// This node restores a generation that a recovery has lost, unless another node has claimed the partition since.
		mustRestore = partition.genRolledBack && (predatesRecovery || c.Holder == f.self.ID)
		// A role with state never counts as finished, because it finds out by itself whether it has more output.
		finished = f.claimInLog && c.Done && !f.isStatefulRole && !mustRestore
		// A tap has the capability Rereads if its finished partitions may get more input. The node checks for that once, or
		// continually if the input is Watched, which means that the tap keeps waiting for new files.
		mayGetMore = f.caps.Rereads != nil && (!partition.checkedForInput || f.input.Watched)
		// If the claim has no read history, the check for new input starts from the position, which may be old on this node.
		// doRefreshPosition records the number of the present claim in firstDoneClaim, and proposes a new one. The position is up
		// to date once that new claim has arrived.
		positionMayBeOld = len(c.ReadHistory) == 0 && (partition.firstDoneClaim == 0 || partition.firstDoneClaim == c.Number)
		sameNodeID       = f.claimInLog && c.Holder == f.self.ID
		ours             = sameNodeID && c.Boot == f.self.Boot
		// lostClaim is the number of the newest claim under which this node had to stop reading, for example because it was
		// fenced off. It is 0 if there is none.
		wasFenced = c.Number <= partition.lostClaim
		takenOver = partition.lostClaim > 0 && membership.Has(f.state, c.Holder) && (c.Holder != f.self.ID || c.Boot > f.self.Boot)
	)
	switch {
	// partition.run is set while this node reads the partition. A tap that cannot reread its input (ReadsOnce) needs no claim.
	case partition.run != nil && !f.caps.ReadsOnce && c.Number != partition.run.claim.Number:
		return doStop
	case partition.run != nil, partition.done, f.stopped:
		return doNothing
	case finished && !mayGetMore:
		return doMarkDone
	case finished && !membership.IsCurrent(f.state, f.self):
		return doNothing
	case finished && positionMayBeOld:
		return doRefreshPosition
	case finished:
		return doCheckForInput
	case ours && !wasFenced && partition.genRolledBack:
		return doRestoreGeneration
	case ours && !wasFenced, f.caps.ReadsOnce:
		return doRead
	// A partition that consists of several files must wait for a leader. The position that this node has saved may be old,
	// and the files that were read after it may have been deleted.
	case sameNodeID && !wasFenced && f.leaderless && !f.input.Several:
		return doReadLeaderless
	// The node has stopped reading under a claim from before the recovery, and needs one in the new log.
	case ours && predatesRecovery:
		return doClaim
	// The leader does not assign a partition that the recovered log shows as finished, so the node claims it itself.
	case f.caps.Shared && c.Done && mustRestore && predatesRecovery:
		return doClaim
	case f.caps.Shared && !f.claimInLog:
		return doAnnounce
	// The partition is left over from before an edit of the tap (isPrevious), and another node of the role finishes it.
	case partition.isPrevious && f.claimInLog && c.Holder != f.self.ID && membership.IsHolderActive(f.state, c):
		return doNothing
	// Do not claim in these cases:
	//
	//   - The claim looks like ours, but we were fenced off, so a newer claim is yet to reach this node.
	//   - The partition is shared, so the leader assigns it.
	//   - Another node, or a later incarnation of this one, has taken the partition over.
	//   - Another node reads the same local files.
	case ours, f.caps.Shared, takenOver, f.isStandby:
		return doNothing
	}
	return doClaim
}
