package taps

import (
	"context"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// keyOwnersTimeout is how long a tap waits for the nodes of programs that receive their records over a keyed edge. Those
	// nodes were launched together with the tap's own, so one that has not joined by then has probably died.
	keyOwnersTimeout = 30 * time.Second
	// programNodesTimeout is how long a tap waits for the nodes of all other programs. It is shorter because less is at
	// stake: a late node matters only if the program fails to start on every node that has joined so far.
	programNodesTimeout = 5 * time.Second
)

// awaitExpectedNodes delays a tap until the nodes that were launched together with this one have joined, the timeouts
// have passed, or the tap is stopped. Expected holds the number of those nodes for each role.
//
// If the tap started earlier, each node that joins would take over some keys from the others. The state that a program
// holds for those keys would stay on the old node.
func (t *Reader) awaitExpectedNodes() {
	if t.Expected != nil {
		t.awaitRoster(keyOwnersTimeout, keysHaveOwners)
		t.awaitRoster(programNodesTimeout, programsHaveAllNodes)
	}
}

// awaitRoster waits until ready accepts the roster, or the timeout has passed.
func (t *Reader) awaitRoster(timeout time.Duration, ready func(topology.Pipeline, []topology.Node, map[string]int) bool) {
	ctx, cancel := context.WithTimeout(t.ReadCtx, timeout)
	defer cancel()
	_ = wait.Until(ctx, t.Consensus.Changed, func() bool { // After the timeout, the nodes that are present share the work.
		s := t.Consensus.State()
		p, _ := s.Pipeline(t.Key.Pipeline)
		return ready(p.Pipeline, s.Roster, t.Expected)
	})
}

// keysHaveOwners reports whether each long-running program that receives its records by key has all its expected nodes.
func keysHaveOwners(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	return !slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool {
		r, _ := p.Role(k.To)
		// Both kinds of program keep running between records. One exchanges lines with weir, the other records with metadata.
		longRunning := r.Kind == topology.KindLine || r.Kind == topology.KindFrame
		return longRunning && nodesServing(roster, p.Name, k.To) < expected[k.To]
	})
}

// programsHaveAllNodes reports whether each program that expects several nodes has them all. If a program cannot start
// on one node, for example because it is not installed there, the other nodes normally do its work. While they have yet
// to join, that node would look like the role's only one, and its failure would fail the run.
func programsHaveAllNodes(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	return !slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		// KindEach is a program that is started for each record.
		isProgram := r.Kind == topology.KindEach || r.Kind == topology.KindLine || r.Kind == topology.KindFrame
		return isProgram && expected[r.Name] > 1 && nodesServing(roster, p.Name, r.Name) < expected[r.Name]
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
