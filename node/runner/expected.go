package runner

import (
	"context"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// expectedWait is how long a tap waits for the owners of keys that start together with its node. One that takes longer has probably died.
	expectedWait = 30 * time.Second
	// peersWait is how long it waits for the other nodes of programs. It is shorter, since they matter only if the first ones are broken.
	peersWait = 5 * time.Second
)

// awaitExpected returns when the nodes of the programs have started, or when the tap is stopped.
func (t *tapRunner) awaitExpected() {
	if t.rr.Expected != nil {
		t.awaitRoster(expectedWait, keysHaveOwners)
		t.awaitRoster(peersWait, programsHavePeers)
	}
}

func (t *tapRunner) awaitRoster(limit time.Duration, ready func(topology.Pipeline, []topology.Node, map[string]int) bool) {
	rr := t.rr
	ctx, cancel := context.WithTimeout(rr.reading, limit)
	defer cancel()
	_ = wait.Until(ctx, rr.Consensus.Changed, func() bool { // After the timeout, the others share the work.
		s := rr.Consensus.State()
		p, _ := s.Pipeline(rr.key.Pipeline)
		return ready(p.Pipeline, s.Roster, rr.Expected)
	})
}

// keysHaveOwners reports whether each program that stays, and gets its records by key, has its expected nodes.
func keysHaveOwners(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	return !slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool {
		role, _ := p.Role(k.To)
		stays := role.Kind == topology.KindLine || role.Kind == topology.KindFrame
		return stays && nodesServing(roster, p.Name, k.To) < expected[k.To]
	})
}

// programsHavePeers reports whether each program that expects several nodes has them. Until then, one that lacks the program would
// count as the only one, and stop the run.
func programsHavePeers(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		program := r.Kind == topology.KindEach || r.Kind == topology.KindLine || r.Kind == topology.KindFrame
		return program && expected[r.Name] > 1 && nodesServing(roster, p.Name, r.Name) < expected[r.Name]
	})
}

func nodesServing(roster []topology.Node, pipeline, role string) (count int) {
	for _, n := range roster {
		if n.Serves(pipeline, role) {
			count++
		}
	}
	return count
}
