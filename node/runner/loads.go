package runner

import (
	"context"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/jobs/admit"
	"weir/topology"
)

// loadsWait is how long a tap of jobs waits for a node's loads. That covers a round trip between continents.
const loadsWait = 400 * time.Millisecond

// jobLog is the log as a tap of jobs gets it.
type jobLog struct {
	*consensus.Consensus
	rn *Runner
}

// Loads returns the loads of a pipeline's roles on all nodes that answer.
func (l jobLog) Loads(ctx context.Context, p topology.Pipeline) []admit.Load {
	loads, _ := l.rn.AnswerLoads(ctx, p.Name) // it never fails
	var others []topology.NodeID
	for _, n := range l.State().Roster {
		works := func(r topology.Role) bool { return r.Jobs == nil && p.ServedBy(n, r.Name) }
		if n.ID != l.rn.Self.ID && slices.ContainsFunc(p.Roles, works) {
			others = append(others, n.ID)
		}
	}
	if len(others) == 0 || l.rn.AskLoads == nil {
		return loads
	}
	for _, some := range l.rn.AskLoads(ctx, others, p.Name, loadsWait) {
		loads = append(loads, some...)
	}
	return loads
}

// AnswerLoads returns the loads of a pipeline's roles on this node.
func (rn *Runner) AnswerLoads(_ context.Context, pipeline string) ([]admit.Load, error) {
	var running []*roleRun
	rn.mu.Lock()
	for key, rr := range rn.roles {
		if key.Pipeline == pipeline && rr.ctx.Err() == nil {
			running = append(running, rr)
		}
	}
	rn.mu.Unlock()
	began := make(map[string][]time.Time)
	for _, w := range rn.Jobs.All() {
		if w.Pipeline == pipeline {
			began[w.Role] = append(began[w.Role], w.Since)
		}
	}
	var loads []admit.Load
	for _, rr := range running {
		load := admit.Load{Role: rr.key.Role}
		if rr.outlet != nil {
			load.Queued = rr.outlet.Queued()
		}
		if rr.inlet != nil {
			program, ok := rr.cfg.Handler.(interface{ Hungry() bool })
			load.Occupancy = rr.inlet.Occupancy(!ok || program.Hungry())
		}
		if times := began[load.Role]; len(times) > 0 {
			load.Age = time.Since(times[len(times)/2])
		}
		loads = append(loads, load)
	}
	return loads, nil
}
