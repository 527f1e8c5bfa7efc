package shardhost

// A windowing step with the `idle` setting stops waiting for a partition that has no new lines. It must distinguish
// such a partition from one whose lines are delayed on their way. A signal sent along the links would be stuck behind
// those lines. So the step's node directly polls the nodes that read the input, and combines their responses into a
// state.Flow, a snapshot of their progress.

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/topology"
)

const (
	// flowPollInterval is the pause between two polls. A partition is recognized as idle up to that much later.
	flowPollInterval = 200 * time.Millisecond
	// flowPollTimeout is how long a poll waits for a node. It covers a round trip between continents.
	flowPollTimeout = 400 * time.Millisecond
)

// flowPoller caches the latest progress snapshot of the roles upstream of a role. Polling is on demand: it
// continues only while the role keeps calling snapshot.
type flowPoller struct {
	pollRequested chan struct{} // signaled when another poll is needed
	latest        atomic.Pointer[state.Flow]
}

func newFlowPoller() *flowPoller {
	p := &flowPoller{pollRequested: make(chan struct{}, 1)}
	p.latest.Store(new(state.Flow))
	return p
}

// snapshot returns the result of the last poll without blocking, and requests another poll.
func (p *flowPoller) snapshot() *state.Flow {
	wait.Notify(p.pollRequested)
	return p.latest.Load()
}

// runFlowPoller polls on request until ctx is done.
func (r *Role) runFlowPoller(ctx context.Context) {
	queryNodes := r.host.cfg.AskFlow // requests the progress of a pipeline from the given nodes
	for queryNodes != nil && wait.For(ctx, r.progressPoller.pollRequested) == nil {
		flow := state.Flow{Asked: time.Now()} // Asked is the time of the poll.
		for _, resp := range queryNodes(ctx, r.upstreamSourceNodes(), r.cfg.Pipeline.Name, flowPollTimeout) {
			flow.Heads = append(flow.Heads, resp.Heads...)       // for each source partition, how far it has been read and acked
			flow.Cursors = append(flow.Cursors, resp.Cursors...) // for each stateful role, how far it has received the records of each source partition
		}
		r.progressPoller.latest.Store(&flow)
		_ = wait.Sleep(ctx, flowPollInterval) // The loop condition checks ctx.
	}
}

// upstreamSourceNodes returns the other nodes that may be reading input for this role. If an upstream role is fed by
// `weir put`, that is every node.
func (r *Role) upstreamSourceNodes() (others []topology.NodeID) {
	s := r.host.cfg.Ledger.State() // Here, Ledger is the cluster's Raft log.
	p, _ := s.Pipeline(r.cfg.Pipeline.Name)
	pipeline := p.Whole()                                       // the graph including the roles that are draining
	upstream := pipeline.Index().Upstream(nil, r.cfg.Role.Name) // nil: the search stops at no role
	for _, n := range s.Roster {
		isUpstreamSource := func(role topology.Role) bool {
			// Source records come from `weir put`, or from a role that node n serves and whose kind originates records. Kind.Reads is
			// true for those kinds: taps and whole-input roles.
			return upstream[role.Name] && (role.Put || role.Kind.Reads() && pipeline.ServedBy(n, role.Name))
		}
		if n.ID != r.host.cfg.Self.ID && slices.ContainsFunc(pipeline.Roles, isUpstreamSource) {
			others = append(others, n.ID)
		}
	}
	return others
}
