package runner

import (
	"context"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// A node is ejected from a role by a sender that finds it sick, or by itself if it cannot run the role. Only the ejected node asks to be
// reinstated, so its return depends on no sender.

const (
	// probationMin and probationMax bound how long a node stays ejected. The pause doubles each time.
	probationMin = 2 * time.Second
	probationMax = time.Minute
	// healthyAfter is how long a node must work before its pauses are short again. Finding a hung write may take half a minute.
	healthyAfter = 2 * time.Minute
	// reviewEvery is how often a node reviews ejections while it waits for something that the log does not tell.
	reviewEvery = 500 * time.Millisecond
)

// probation is when this node may try a role again. It is pure: the caller has the clock.
type probation struct {
	pause    time.Duration
	until    time.Time
	ejection uint64 // This is the index of the last ejection that it has counted.
}

// extend begins the next pause, unless one is running.
func (p *probation) extend(now time.Time) {
	if now.Before(p.until) {
		return
	}
	if now.Sub(p.until) > healthyAfter {
		p.pause = 0
	}
	p.pause = min(max(2*p.pause, probationMin), probationMax)
	p.until = now.Add(p.pause)
}

// upgraded reports whether all nodes could apply an ejection.
func (c *common) upgraded(s *consensus.State) bool { return c.Upgraded != nil && c.Upgraded(s, false) }

// canEject is upgraded, but trusts the nodes of which gossip has yet to tell. Otherwise each node that joins would pin all slots for a moment.
func (c *common) canEject(s *consensus.State) bool {
	return hasSlots(s) && c.Upgraded != nil && c.Upgraded(s, true)
}

// hasSlots reports whether any role has slots from which a node could be ejected. If not, a change of the State need not scan all members.
func hasSlots(s *consensus.State) bool {
	return slices.ContainsFunc(s.Pipelines, func(p consensus.Pipeline) bool {
		whole := p.Whole()
		return len(whole.Keys) > 0 || slices.ContainsFunc(whole.Roles, func(r topology.Role) bool { return r.Gather != "" })
	})
}

// pin marks the routes to roles from which no node can be ejected, and returns routes.
func pin(routes map[topology.Edge]topology.Route, s *consensus.State, p consensus.Pipeline, canEject bool) map[topology.Edge]topology.Route {
	whole := p.Whole()
	for e, route := range routes {
		to, _ := whole.Role(e.To)
		route.Pinned = to.Kind == topology.KindWhole || route.Owners != nil && (!canEject || servers(whole, e.To, s.Roster) < 2)
		routes[e] = route
	}
	return routes
}

// review proposes the ejections and returns that are due. It reports whether it must be called again even if the State stays the same.
func (rn *Runner) review(ctx context.Context, s *consensus.State) (again bool) {
	maps.DeleteFunc(rn.probations, func(_ Key, p probation) bool { return time.Since(p.until) > healthyAfter })
	upgraded := hasSlots(s) && rn.upgraded(s)
	var due []consensus.Command
	for _, p := range s.Pipelines {
		if p.Failed != nil {
			continue
		}
		whole := p.Whole()
		for _, r := range whole.Roles {
			key := Key{p.Name, r.Name}
			keyed := r.Gather != "" || slices.ContainsFunc(whole.Keys, func(k topology.EdgeKey) bool { return k.To == r.Name })
			e, ejected := p.Ejection(r.Name, rn.Self.ID)
			switch {
			case ejected && rn.recovered(key, e.Index):
				due = append(due, consensus.Reinstate(p.Name, e))
			case ejected, keyed && !upgraded: // Gossip may have yet to tell a new node's release.
				again = true
			case keyed && rn.unable[key] && s.MayEject(p.Name, r.Name, rn.Self.ID):
				due = append(due, consensus.Withdraw(p.Name, r.Name, rn.Self))
			}
		}
	}
	if upgraded {
		due = append(due, rn.accusations(s)...)
	}
	if len(due) > 0 && rn.proposing.CompareAndSwap(false, true) {
		rn.group.Go(func() { // ended by the timeout of Propose
			defer rn.proposing.Store(false)
			for _, cmd := range due {
				if rn.Consensus.Propose(ctx, cmd) != nil {
					return // The next review tries again.
				}
			}
		})
	}
	return again || len(due) > 0
}

// accusations returns an ejection for each node whose slots a sender of this node wants to move.
func (rn *Runner) accusations(s *consensus.State) (ejections []consensus.Command) {
	outlets := rn.injections.outlets()
	for _, rr := range rn.all() {
		if rr.outlet != nil && rr.ctx.Err() == nil {
			outlets[rr.outlet] = rr.key.Pipeline
		}
	}
	for outlet, pipeline := range outlets {
		for _, st := range outlet.Stats() {
			for _, f := range st.Sick {
				if n, _ := s.Node(topology.NodeID(f.Node)); f.Move && s.MayEject(pipeline, st.Edge.To, n.ID) {
					ejections = append(ejections, consensus.Eject(pipeline, st.Edge.To, n))
				}
			}
		}
	}
	return ejections
}

// outlets returns the outlets of the running injections, each with its pipeline.
func (is *injections) outlets() map[*stream.Outlet]string {
	is.mu.Lock()
	defer is.mu.Unlock()
	outlets := make(map[*stream.Outlet]string)
	for in := range is.running {
		if in.outlet != nil {
			outlets[in.outlet] = in.Pipeline
		}
	}
	return outlets
}

// recovered reports whether the pause after an ejection is over, and this node knows of no fault in the role.
func (rn *Runner) recovered(key Key, ejection uint64) bool {
	p := rn.probations[key]
	if p.ejection != ejection {
		p.ejection = ejection
		p.extend(time.Now())
		rn.probations[key] = p
		rn.Log.Info("other nodes take this node's share of a role", "pipeline", key.Pipeline, "role", key.Role, "pause", p.pause)
	}
	rr := rn.get(key)
	switch {
	case time.Now().Before(p.until), rn.unable[key]:
		return false
	case rr == nil || rr.inlet == nil:
		return true
	case rr.ctx.Err() != nil: // Another node keeps the order, and this one can stand by.
		return isClosed(rr.ended) && rr.withdrawal() == nil
	}
	return isClosed(rr.begun) && rr.inlet.Stats().Hung == 0
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
