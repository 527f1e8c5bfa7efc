package runner

import (
	"strings"

	"weir/consensus"
)

// takeOverRestoredLocked lets this node resume local partitions after the cluster was restored from a backup. A
// partition is local if only one node can read it, such as a file on that node's disk.
//
// In the Raft log, a local partition is named NODE:NAME, where NAME is the tap's own name for it (localName). Nodes may
// have different names after a restore. The first node that claims such a partition becomes its successor (Claim.Heir).
// If a node with the old name returns, it takes the partition back, and the successor starts one of its own.
func (t *tapRunner) takeOverRestoredLocked(p consensus.Pipeline) {
	rr := t.role
	// Skip a tap whose partitions every node can read (Shared), a tap that cannot resume (ReadsOnce), and a role with state,
	// which has an inlet.
	if rr.caps.Shared || rr.caps.ReadsOnce || rr.inlet != nil {
		return
	}
	prefix := rr.Owner + ":" // Owner is this node's name in partition names.
	for i, part := range rr.partitions {
		name := prefix + strings.TrimPrefix(part.localName, prefix)
		if _, known := p.Claim(rr.key.Role, name); !known {
			for _, c := range p.Claims {
				_, localName, _ := strings.Cut(c.Partition, ":")
				// The partition is available if it has no successor yet (Vacant), or this node already is that.
				if c.Role == rr.key.Role && prefix+localName == name && (c.Heir == consensus.Vacant || c.Heir == rr.Owner) {
					name = c.Partition
				}
			}
		}
		// Rename the partition, unless it is being read (run) or is left over from before an edit of the tap (isPrevious).
		if name != part.name && part.run == nil && !part.isPrevious {
			rr.partitions[i] = &tapPartition{name: name, localName: part.localName, pastStats: part.pastStats}
		}
	}
}
