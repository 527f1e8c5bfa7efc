package tunnel

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/topology"
)

// RouteStatus describes the route to one peer.
type RouteStatus struct {
	Hop      topology.NodeID // a relay, or the peer itself; "" during a search
	External bool            // the tunnel to Hop is an external one
	RTT      time.Duration
	// Since is when the search began or, for a relayed route, when the direct path was lost.
	Since time.Time
}

// Route returns the route to a peer, or the zero value if none has been requested.
func (r *Router) Route(peer topology.NodeID) RouteStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.statusLocked(r.routes[peer])
}

// Routes returns all routes, including those that are being searched.
func (r *Router) Routes() map[topology.NodeID]RouteStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make(map[topology.NodeID]RouteStatus, len(r.routes))
	for peer, rt := range r.routes {
		all[peer] = r.statusLocked(rt)
	}
	return all
}

func (r *Router) statusLocked(rt *route) RouteStatus {
	switch {
	case rt == nil:
		return RouteStatus{}
	case !rt.works():
		return RouteStatus{Since: rt.searchSince}
	}
	return RouteStatus{Hop: rt.hop, External: r.usesExternalLocked(rt.hop), RTT: rt.rtt, Since: rt.indirectSince}
}

// Request starts a search for a route to peer, or keeps the existing route from expiring. It does not block.
func (r *Router) Request(peer topology.NodeID) { r.useRoute(peer) }

// RetryDirect makes an existing route try the direct path now, because the peer has just been reached by it.
func (r *Router) RetryDirect(peer topology.NodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rt := r.routes[peer]; rt != nil && rt.hop != peer {
		rt.improveAt, rt.improveDelay, rt.used = time.Time{}, 0, true
		wait.Notify(rt.wake)
	}
}

// SendRaw sends a packet of at most maxPacketBytes to the peer's Config.HandleRaw. Delivery is not guaranteed.
func (r *Router) SendRaw(peer topology.NodeID, b []byte) { r.sendPacket(kindRaw, peer, b) }

func (r *Router) sendPacket(kind frameKind, peer topology.NodeID, b []byte) {
	if hop := r.useRoute(peer); hop != "" {
		r.sendVia(hop, &frame{kind, r.cfg.Self, peer, b})
	}
}

// useRoute marks the route to peer as used, and returns its next hop, or "".
func (r *Router) useRoute(peer topology.NodeID) topology.NodeID {
	r.mu.Lock()
	defer r.mu.Unlock()
	rt := r.ensureRouteLocked(peer)
	if rt == nil {
		return ""
	}
	if !rt.used {
		rt.used = true
		wait.Notify(rt.wake)
	}
	return rt.hop
}

// ensureRouteLocked returns the route to peer, and creates it if necessary. It returns nil if no route may be added.
func (r *Router) ensureRouteLocked(peer topology.NodeID) *route {
	if rt := r.routes[peer]; rt != nil || !r.canAddLocked(len(r.routes)) {
		return rt
	}
	now := time.Now()
	rt := &route{peer: peer, wake: make(chan struct{}, 1), used: true, searchSince: now, indirectSince: now}
	r.routes[peer] = rt
	r.group.Go(func() { r.maintainRoute(rt) })
	return rt
}

// confirmRoute records that a ping or a pong of peer has arrived through hop.
func (r *Router) confirmRoute(peer, hop topology.NodeID, rtt time.Duration) {
	leader := r.cfg.Leader()
	r.mu.Lock()
	defer r.mu.Unlock()
	if rt := r.ensureRouteLocked(peer); rt != nil {
		rt.confirm(hop, leader, rtt)
	}
}

// maintainRoute carries out the steps of a route, until it expires or the Router closes.
func (r *Router) maintainRoute(rt *route) {
	startedAt, loggedHop := time.Now(), rt.peer
	for r.lifetime.Err() == nil {
		leader, slack := r.cfg.Leader(), r.cfg.Slack(rt.peer)
		r.mu.Lock()
		step := rt.step(time.Now(), leader, slack)
		if step.expired {
			delete(r.routes, rt.peer)
			r.mu.Unlock()
			return
		}
		r.mu.Unlock()
		if step.hop != "" && step.hop != loggedHop {
			loggedHop = step.hop
			r.cfg.Log.Info("path to a peer has changed", "peer", rt.peer, "relayed", step.hop != rt.peer, "via", step.hop)
		}
		r.sendPings(rt.peer, step, int(time.Since(startedAt)/searchRoundInterval))
		var wake <-chan struct{}
		if step.wakeOnSend {
			wake = rt.wake
		}
		select {
		case <-time.After(step.sleep):
		case <-wake:
		case <-r.lifetime.Done():
		}
	}
}

// sendPings pings peer once through each neighbor that step selects.
func (r *Router) sendPings(peer topology.NodeID, step routeStep, round int) {
	hops := []topology.NodeID{step.hop}
	if step.tryDirect {
		hops = append(hops, peer)
	}
	if step.tryRelays {
		hops = append(hops, r.cfg.Relays(peer, round)...)
	}
	ping := frame{kindPing, r.cfg.Self, peer, numberPayload(uint64(time.Since(r.createdAt)))}
	for i, hop := range hops {
		if hop != "" && !slices.Contains(hops[:i], hop) {
			r.sendVia(hop, &ping)
		}
	}
}
