package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/jobs/admit"
	"weir/topology"
)

// loadQueryTimeout is how long to wait for another node to report how busy its roles are. It covers a round trip between
// continents.
const loadQueryTimeout = 400 * time.Millisecond

// jobTapCluster gives a job tap, which feeds submitted jobs into a pipeline, its view of the cluster. It offers the Raft
// log, and the current load of each role: how busy its handlers are, and how many of its outputs are queued. The tap uses
// the loads for admission control, to decide how many queued jobs to start.
type jobTapCluster struct {
	*consensus.Consensus
	runner *Runner
}

// Loads returns the loads of a pipeline's roles on all nodes that respond in time.
func (c jobTapCluster) Loads(ctx context.Context, p topology.Pipeline) []admit.Load {
	loads, _ := c.runner.AnswerLoads(ctx, p.Name) // never fails
	var others []topology.NodeID
	for _, n := range c.State().Roster {
		// Every role processes jobs except the job tap itself, which has Jobs set.
		processesJobs := func(r topology.Role) bool { return r.Jobs == nil && p.ServedBy(n, r.Name) }
		if n.ID != c.runner.Self.ID && slices.ContainsFunc(p.Roles, processesJobs) {
			others = append(others, n.ID)
		}
	}
	if len(others) == 0 {
		return loads
	}
	// AskLoads is an RPC to the other nodes, each of which responds with the result of its AnswerLoads.
	for _, nodeLoads := range c.runner.AskLoads(ctx, others, p.Name, loadQueryTimeout) {
		loads = append(loads, nodeLoads...)
	}
	return loads
}

// AnswerLoads responds to a query for the loads of a pipeline's roles on this node.
func (rn *Runner) AnswerLoads(_ context.Context, pipeline string) ([]admit.Load, error) {
	running := slices.DeleteFunc(rn.allRoles(), func(rr *roleRunner) bool {
		return rr.key.Pipeline != pipeline || rr.ctx.Err() != nil
	})
	startTimes := make(map[string][]time.Time)
	for _, w := range rn.Jobs.All() { // the jobs that this node's roles are working on, oldest first
		if w.Pipeline == pipeline {
			startTimes[w.Role] = append(startTimes[w.Role], w.Since)
		}
	}
	var loads []admit.Load
	for _, rr := range running {
		load := admit.Load{Role: rr.key.Role}
		if rr.outlet != nil {
			load.Queued, load.HasFannedOut = rr.outlet.Queued(), rr.outlet.HasFannedOut()
		}
		if rr.inlet != nil {
			// A handler that runs a program has the method Hungry, which reports whether the program is waiting for input. Other
			// handlers are assumed to be. Occupancy uses that to estimate how many more records the role could start.
			handler, ok := rr.cfg.Handler.(interface{ Hungry() bool })
			load.Occupancy = rr.inlet.Occupancy(!ok || handler.Hungry())
		}
		if times := startTimes[load.Role]; len(times) > 0 {
			load.Age = time.Since(times[len(times)/2]) // the median time that the role has spent on its current jobs
		}
		loads = append(loads, load)
	}
	return loads, nil
}
