package runner

import (
	"strings"

	"weir/consensus"
)

// inheritLocked has this node go on with the partitions that a node of another name read before the cluster was restored. The first
// node that claims one is its heir. If the old name comes back, that node takes the partition, and the heir begins one of its own.
func (t *tapRunner) inheritLocked(p consensus.Pipeline) {
	rr := t.rr
	if rr.can.Shared || rr.can.ReadsOnce || rr.inlet != nil {
		return
	}
	own := rr.Owner + ":"
	for i, part := range rr.partitions {
		name := own + strings.TrimPrefix(part.here, own)
		if _, known := p.Claim(rr.key.Role, name); !known {
			for _, c := range p.Claims {
				_, here, _ := strings.Cut(c.Partition, ":")
				if c.Role == rr.key.Role && own+here == name && (c.Heir == consensus.Vacant || c.Heir == rr.Owner) {
					name = c.Partition
				}
			}
		}
		if name != part.name && part.run == nil && !part.former {
			rr.partitions[i] = &partition{name: name, here: part.here, past: part.past}
		}
	}
}
