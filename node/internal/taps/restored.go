package taps

import (
	"strings"

	"weir/consensus/state"
)

// takeOverRestoredLocked lets this node resume local partitions after the cluster was restored from a backup. A
// partition is local if only one node can read it, such as a file on that node's disk.
//
// In the Raft log, a local partition is named NODE:NAME, where NAME is the tap's own name for it (localName). Nodes may
// have different names after a restore, so a partition's NODE may no longer exist. Another node whose tap has the same
// NAME then continues from that partition's checkpoint, and the first to claim it is recorded as its successor
// (Claim.Successor). If a node with the old name returns, it takes the partition back, and the successor starts one of
// its own.
func (t *Reader) takeOverRestoredLocked(p state.Pipeline) {
	// There is nothing to take over if every node can read the tap's partitions (Shared), or if the tap cannot resume
	// (ReadsOnce). A Reader also reads the results of a role with state. Such a role has an inlet, and is skipped too.
	if t.caps.Shared || t.caps.ReadsOnce || t.StoresInput {
		return
	}
	prefix := t.owner + ":" // owner is the NODE part for this node.
	for i, part := range t.partitions {
		logName := prefix + strings.TrimPrefix(part.localName, prefix)
		if _, known := p.Claim(t.Key.Role, logName); !known {
			for _, c := range p.Claims {
				_, claimedName, _ := strings.Cut(c.Partition, ":")
				// The partition is available if it has no successor yet (Vacant), or if this node already is its successor.
				if c.Role == t.Key.Role && prefix+claimedName == logName && (c.Successor == state.Vacant || c.Successor == t.owner) {
					logName = c.Partition
				}
			}
		}
		// Switch to that name, unless this node is reading the partition (run is set), or the partition is only being finished
		// because a change to the tap's settings has replaced it (isPrevious).
		if logName != part.name && part.run == nil && !part.isPrevious {
			t.partitions[i] = &partitionState{name: logName, localName: part.localName, pastStats: part.pastStats}
		}
	}
}
