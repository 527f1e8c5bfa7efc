package shardhost

// A step that groups lines into time windows closes a window only when all input partitions have moved past it. With
// the `idle` key, the step stops waiting for a partition that has no new lines. It must distinguish such a partition
// from one whose lines are delayed on their way. A signal sent along the links would be stuck behind those lines. So
// the step's node directly polls the nodes that read the input, and combines their responses into a state.Flow, a
// snapshot of their progress.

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
	// progressPollInterval is the pause between two polls. A partition is recognized as idle up to that much later.
	progressPollInterval = 200 * time.Millisecond
	// progressPollTimeout is how long a poll waits for a node. It covers a round trip between continents.
	progressPollTimeout = 400 * time.Millisecond
)

// progressPoller caches the latest progress snapshot of the roles upstream of a role. Polling is on demand: it
// continues only while the role keeps calling snapshot.
type progressPoller struct {
	pollRequested chan struct{} // signaled when another poll is needed
	latest        atomic.Pointer[state.Flow]
}

func newProgressPoller() *progressPoller {
	p := &progressPoller{pollRequested: make(chan struct{}, 1)}
	p.latest.Store(new(state.Flow))
	return p
}

// snapshot returns the result of the last poll without blocking, and requests another poll.
func (p *progressPoller) snapshot() *state.Flow {
	wait.Notify(p.pollRequested)
	return p.latest.Load()
}

// runProgressPoller polls on request until ctx is done.
func (r *Role) runProgressPoller(ctx context.Context) {
	queryNodes := r.host.cfg.AskFlow // requests the progress of a pipeline from the given nodes
	for queryNodes != nil && wait.For(ctx, r.progressPoller.pollRequested) == nil {
		progress := state.Flow{Asked: time.Now()} // Asked is the time of the poll.
		for _, resp := range queryNodes(ctx, r.upstreamSourceNodes(), r.cfg.Pipeline.Name, progressPollTimeout) {
			// Heads says how far each source partition has been read and acked. Cursors says how far each stateful role has
			// received the records of each partition.
			progress.Heads = append(progress.Heads, resp.Heads...)
			progress.Cursors = append(progress.Cursors, resp.Cursors...)
		}
		r.progressPoller.latest.Store(&progress)
		_ = wait.Sleep(ctx, progressPollInterval) // The loop condition checks ctx.
	}
}

// upstreamSourceNodes returns the other nodes that may be reading input for this role. If clients push records into an
// upstream role with the command `weir put`, that is every node.
func (r *Role) upstreamSourceNodes() (others []topology.NodeID) {
	s := r.host.cfg.ClusterLog.State()
	p, _ := s.Pipeline(r.cfg.Pipeline.Name)
	pipeline := p.WithDraining()                                // the graph including the roles that are draining
	upstream := pipeline.Index().Upstream(nil, r.cfg.Role.Name) // nil: the search stops at no role
	for _, n := range s.Roster {
		isUpstreamSource := func(role topology.Role) bool {
			// Source records come from `weir put`, or from a source role on node n. Such a role is a tap, or a whole-input
			// role, whose output counts as new source records.
			return upstream[role.Name] && (role.Put || role.Kind.IsSource() && pipeline.ServedBy(n, role.Name))
		}
		if n.ID != r.host.cfg.Self.ID && slices.ContainsFunc(pipeline.Roles, isUpstreamSource) {
			others = append(others, n.ID)
		}
	}
	return others
}
