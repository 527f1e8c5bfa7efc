package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/jobs/admit"
	"weir/topology"
)

// loadQueryTimeout is how long a job tap waits for another node's loads. It covers a round trip between continents.
const loadQueryTimeout = 400 * time.Millisecond

// jobLog is the view of the cluster that a job tap has, the tap that feeds submitted jobs into a pipeline. It offers the
// Raft log, and the current load of each role: how busy its handlers are, and how many of its outputs are queued. The tap
// uses the loads for admission control, to decide how many queued jobs to start.
type jobLog struct {
	*consensus.Consensus
	runner *Runner
}

// Loads returns the loads of a pipeline's roles on all nodes that respond in time.
func (l jobLog) Loads(ctx context.Context, p topology.Pipeline) []admit.Load {
	loads, _ := l.runner.AnswerLoads(ctx, p.Name) // never fails
	var others []topology.NodeID
	for _, n := range l.State().Roster {
		// Every role works on jobs except the tap that reads them, which has Jobs set.
		isWorker := func(r topology.Role) bool { return r.Jobs == nil && p.ServedBy(n, r.Name) }
		if n.ID != l.runner.Self.ID && slices.ContainsFunc(p.Roles, isWorker) {
			others = append(others, n.ID)
		}
	}
	if len(others) == 0 || l.runner.AskLoads == nil {
		return loads
	}
	// AskLoads calls AnswerLoads on the other nodes.
	for _, nodeLoads := range l.runner.AskLoads(ctx, others, p.Name, loadQueryTimeout) {
		loads = append(loads, nodeLoads...)
	}
	return loads
}

// AnswerLoads responds to a query for the loads of a pipeline's roles on this node.
func (rn *Runner) AnswerLoads(_ context.Context, pipeline string) ([]admit.Load, error) {
	var running []*roleRunner
	rn.mu.Lock()
	for key, rr := range rn.roles {
		if key.Pipeline == pipeline && rr.ctx.Err() == nil {
			running = append(running, rr)
		}
	}
	rn.mu.Unlock()
	startTimes := make(map[string][]time.Time)
	for _, w := range rn.Jobs.All() { // the jobs that this node's roles are working on
		if w.Pipeline == pipeline {
			startTimes[w.Role] = append(startTimes[w.Role], w.Since)
		}
	}
	var loads []admit.Load
	for _, rr := range running {
		load := admit.Load{Role: rr.key.Role}
		if rr.outlet != nil {
			load.Queued = rr.outlet.Queued()
		}
		if rr.inlet != nil {
			// Hungry reports that the program has read all its input. Other handlers are assumed to be ready for more.
			program, ok := rr.cfg.Handler.(interface{ Hungry() bool })
			load.Occupancy = rr.inlet.Occupancy(!ok || program.Hungry())
		}
		if times := startTimes[load.Role]; len(times) > 0 {
			load.Age = time.Since(times[len(times)/2]) // the median time that the role has spent on its current jobs
		}
		loads = append(loads, load)
	}
	return loads, nil
}
