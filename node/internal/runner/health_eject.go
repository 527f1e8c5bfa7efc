package runner

import (
	"context"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/roleconfig"
	"weir/stream/send"
	"weir/topology"
)

// Ejection takes an unhealthy node out of a role, so that its slots (hash buckets of record keys) move to other nodes.
// It is an entry in the Raft log. A sender proposes it for a node that it finds unhealthy, and a node proposes it for
// itself if it cannot run the role, because the role has failed to start or its sink fails. Such a self-ejection is
// called a withdrawal. Only the ejected node asks to be reinstated, so its return depends on no sender.

const (
	// minEjectionDelay and maxEjectionDelay bound how long a node stays ejected. The delay doubles each time.
	minEjectionDelay = 2 * time.Second
	maxEjectionDelay = time.Minute
	// backoffResetDelay is how long a reinstated node must go without another ejection before the delay returns to its
	// minimum. It must exceed the half minute that detecting a hung write can take. Otherwise the delay of a node that is
	// still broken would be reset before its next ejection.
	backoffResetDelay = 2 * time.Minute
	// ejectionReviewInterval is how often reviewEjections is called while it waits for something that causes no change in
	// the cluster state, such as the end of a delay.
	ejectionReviewInterval = 500 * time.Millisecond
)

// ejectionBackoff decides when this node may try a role again. It is pure: the caller supplies the time.
type ejectionBackoff struct {
	delay         time.Duration
	retryAt       time.Time
	ejectionIndex uint64 // log index of the last ejection that was counted
}

// extend starts the next delay, unless one is still running.
func (b *ejectionBackoff) extend(now time.Time) {
	if now.Before(b.retryAt) {
		return
	}
	if now.Sub(b.retryAt) > backoffResetDelay {
		b.delay = 0
	}
	b.delay = min(max(2*b.delay, minEjectionDelay), maxEjectionDelay)
	b.retryAt = now.Add(b.delay)
}

// hasSlots reports whether any role has slots from which a node could be ejected.
func hasSlots(s *state.State) bool {
	return slices.ContainsFunc(s.Pipelines, func(p state.Pipeline) bool {
		full := p.WithDraining() // including the removed roles and edges that are still draining
		// Records are routed by slot on keyed edges, and into a merge or an ordered role.
		return len(full.Keys) > 0 || slices.ContainsFunc(full.Roles, func(r topology.Role) bool { return r.Assembly != "" })
	})
}

// reviewEjections proposes the ejections and reinstatements that are due. It reports whether it must be called again
// even if the cluster state does not change.
func (rn *Runner) reviewEjections(ctx context.Context, s *state.State) (pollAgain bool) {
	maps.DeleteFunc(rn.backoffs, func(_ roleconfig.Key, b ejectionBackoff) bool { return time.Since(b.retryAt) > backoffResetDelay })
	unreachable := rn.Links.Unreachable()
	var due []state.Command
	for _, p := range s.Pipelines {
		if p.Failed != nil {
			continue
		}
		full := p.WithDraining()
		for _, r := range full.Roles {
			key := roleconfig.Key{Pipeline: p.Name, Role: r.Name}
			keyed := r.Assembly != "" || slices.ContainsFunc(full.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
			e, ejected := p.Ejection(r.Name, rn.Self.ID)
			missing := rn.missingPathsOf(p, r.Name, unreachable)
			if !ejected {
				due = append(due, rn.pathEjections(s, key, missing)...)
			}
			switch {
			case ejected && missing.cutOffFrom != "":
				rn.stopCutOffRole(key, missing.cutOffFrom)
				pollAgain = true
			case ejected && !missing.lacksKeyedPath && rn.canRejoin(key, e.Index):
				due = append(due, state.Reinstate(p.Name, e))
			case ejected: // This node must stay ejected for now.
				pollAgain = true
			case keyed && rn.startFailed[key] && s.MayEject(p.Name, r.Name, rn.Self.ID):
				due = append(due, state.Withdraw(p.Name, r.Name, rn.Self)) // a withdrawal after a failed start
			}
		}
	}
	if hasSlots(s) {
		due = append(due, rn.peerEjections(s)...)
	}
	if len(due) > 0 && rn.proposingEjections.CompareAndSwap(false, true) {
		rn.group.Go(func() { // bounded by the timeout of Propose
			defer rn.proposingEjections.Store(false)
			for _, cmd := range due {
				if rn.Consensus.Propose(ctx, cmd) != nil {
					return // The next call of reviewEjections retries.
				}
			}
		})
	}
	return pollAgain || len(due) > 0
}

// peerEjections returns an ejection for each unhealthy node whose slots a sender on this node wants to move.
func (rn *Runner) peerEjections(s *state.State) (ejections []state.Command) {
	// Collect all outlets on this node. Besides those of the roles, there is one for each injection, which is a temporary
	// source that sends records into a pipeline without a tap, for "weir put" or to replay dead letters.
	outlets := make(map[*send.Outlet]string) // the pipeline of each outlet
	for _, in := range rn.Injections.Started() {
		outlets[in.Outlet] = in.Pipeline
	}
	for _, rr := range rn.allRoles() {
		if rr.outlet != nil && rr.ctx.Err() == nil {
			outlets[rr.outlet] = rr.key.Pipeline
		}
	}
	for outlet, pipeline := range outlets {
		for _, st := range outlet.Stats() {
			// Move is set for those whose slots should be reassigned.
			for _, f := range st.Unhealthy {
				if n, _ := s.Node(topology.NodeID(f.Node)); f.Move && s.MayEject(pipeline, st.Edge.To, n.ID) {
					ejections = append(ejections, state.Eject(pipeline, st.Edge.To, n))
				}
			}
		}
	}
	return ejections
}

// canRejoin reports whether the delay after an ejection has passed, and this node knows of no failure in the role.
// The first call for an ejection, which is identified by its index in the Raft log, starts that delay.
func (rn *Runner) canRejoin(key roleconfig.Key, ejectionIndex uint64) bool {
	b := rn.backoffs[key]
	if b.ejectionIndex != ejectionIndex {
		b.ejectionIndex = ejectionIndex
		b.extend(time.Now())
		rn.backoffs[key] = b
		rn.Log.Info("other nodes take this node's share of a role", "pipeline", key.Pipeline, "role", key.Role, "pause", b.delay)
	}
	rr := rn.findRole(key)
	switch {
	case time.Now().Before(b.retryAt), rn.startFailed[key]:
		return false
	case rr == nil || rr.inlet == nil:
		return true
	// The role has been stopped here. That happens to an ordered role, which runs on one node at a time, when another node
	// takes it over. This node may rejoin, and so become eligible to take it over again, once the role has exited here. The
	// exception is a role that has withdrawn after a failure of its sink, and may not be restarted yet.
	case rr.ctx.Err() != nil:
		return wait.Poll(rr.exited) && rr.activeWithdrawal() == nil
	}
	return wait.Poll(rr.ready) && rr.inlet.Stats().Hung == 0 // Hung is how long a sink's write has been stuck, or 0.
}
