package runner

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// expectedWait is how long a tap waits for nodes that start together with its own. One that takes longer has probably died.
const expectedWait = 30 * time.Second

// awaitExpected returns when no key has to move to a node that is still starting, or when the tap is stopped.
func (t *tapRunner) awaitExpected() {
	rr := t.rr
	if rr.Expected == nil {
		return
	}
	ctx, cancel := context.WithTimeout(rr.reading, expectedWait)
	defer cancel()
	_ = wait.Until(ctx, rr.Consensus.Changed, func() bool { // After the timeout, the others share the keys.
		s := rr.Consensus.State()
		p, _ := s.Pipeline(rr.key.Pipeline)
		return keysHaveOwners(p.Pipeline, s.Roster, rr.Expected)
	})
}

// keysHaveOwners reports whether each program that stays, and gets its records by key, has its expected nodes.
func keysHaveOwners(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	for _, k := range p.Keys {
		role, _ := p.Role(k.To)
		if role.Kind != topology.KindLine && role.Kind != topology.KindFrame {
			continue
		}
		serving := 0
		for _, n := range roster {
			if n.Serves(p.Name, k.To) {
				serving++
			}
		}
		if serving < expected[k.To] {
			return false
		}
	}
	return true
}
