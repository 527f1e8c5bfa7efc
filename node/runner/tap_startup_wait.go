package runner

import (
	"context"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// keyOwnersTimeout is how long a tap waits for the nodes of programs that receive their records by key. It applies to
	// nodes that start together with the tap's own node, so one that takes longer has probably died.
	keyOwnersTimeout = 30 * time.Second
	// programPeersTimeout is how long a tap waits for the remaining nodes of other programs. It is shorter, because those
	// nodes are needed only if the program cannot run on the nodes that have joined.
	programPeersTimeout = 5 * time.Second
)

// awaitExpectedNodes delays a tap until the nodes that start together with this one (Config.Expected) have joined, the
// timeouts have passed, or the tap is stopped. If the tap started earlier, keys would move as nodes join, and leave the
// programs' state behind.
func (t *tapRunner) awaitExpectedNodes() {
	if t.role.Expected != nil {
		t.awaitRoster(keyOwnersTimeout, keysHaveOwners)
		t.awaitRoster(programPeersTimeout, programsHavePeers)
	}
}

// awaitRoster waits until ready accepts the roster, or the timeout has passed.
func (t *tapRunner) awaitRoster(timeout time.Duration, ready func(topology.Pipeline, []topology.Node, map[string]int) bool) {
	rr := t.role
	ctx, cancel := context.WithTimeout(rr.readCtx, timeout)
	defer cancel()
	_ = wait.Until(ctx, rr.Consensus.Changed, func() bool { // After the timeout, the nodes that are present share the work.
		s := rr.Consensus.State()
		p, _ := s.Pipeline(rr.key.Pipeline)
		return ready(p.Pipeline, s.Roster, rr.Expected)
	})
}

// keysHaveOwners reports whether each long-running program that receives its records by key has all its expected nodes.
func keysHaveOwners(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
	return !slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool {
		role, _ := p.Role(k.To)
		// These kinds of program keep running between records, and exchange lines or frames with weir.
		longRunning := role.Kind == topology.KindLine || role.Kind == topology.KindFrame
		return longRunning && nodesServing(roster, p.Name, k.To) < expected[k.To]
	})
}

// programsHavePeers reports whether each program that expects several nodes has them all. Until then, a node on which
// the program is missing would look like the role's only node, and would fail the run.
func programsHavePeers(p topology.Pipeline, roster []topology.Node, expected map[string]int) bool {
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
