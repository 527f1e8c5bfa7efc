package tunnel

import (
	"time"

	"weir/topology"
)

const (
	// pingInterval is the time between two pings of a route that carries packets, and of a new search.
	pingInterval = 200 * time.Millisecond
	// pongTimeout, plus two round trips, is how long a route may be silent before a search for another one begins. That
	// usually replaces a relay before heartbeats declare the peer dead.
	pongTimeout = 2 * pingInterval
	// searchRoundInterval is how long a search tries the same relays. After fastSearchPeriod, it is also the time
	// between pings.
	searchRoundInterval = time.Second
	fastSearchPeriod    = 2 * pingInterval
	// searchTimeout is how long a search continues after the route was last requested. It exceeds a link's backoff.
	searchTimeout = 10 * time.Second
	// relaySearchTimeout is for how much of that time relays are pinged. Most searches are for a node that has died.
	relaySearchTimeout = 2 * searchRoundInterval
	// The delay between two attempts to find a better route grows from minImproveDelay to maxImproveDelay.
	minImproveDelay = 2 * time.Second
	maxImproveDelay = 30 * time.Second
)

// hopRank orders the neighbors through which a peer can be reached. Lower is better.
type hopRank int

const (
	rankDirect hopRank = iota // the neighbor is the peer itself
	rankRelay
	rankLeader
)

// route is the state of the path to one peer. Its methods do no I/O and read no clock.
//
//  1. A search pings the peer directly and through several relays. The first pong selects the next hop, and a pong
//     through a hop of a better rank replaces it.
//  2. A ping creates the reverse route at the peer, which tries the direct path too. Either end may thus be the one that
//     dials.
//  3. While packets are sent, the hop is pinged, and better hops are tried now and then. Silence starts a new search.
type route struct {
	peer topology.NodeID
	wake chan struct{} // capacity 1; ends the sleep of an unused route

	hop           topology.NodeID // "" until the first pong; remains in use during a later search
	rtt           time.Duration
	searchSince   time.Time // zero while hop responds
	indirectSince time.Time // zero while the peer itself is a responsive hop
	pingedAt      time.Time // of the oldest ping without a response; zero if there is none
	used          bool      // the route was requested since the last step
	usedAt        time.Time
	improveAt     time.Time
	improveDelay  time.Duration
}

// routeStep is what the owner of a route must do next.
type routeStep struct {
	expired    bool
	hop        topology.NodeID // a neighbor to ping through, or ""
	tryDirect  bool
	tryRelays  bool
	sleep      time.Duration // until the next step
	wakeOnSend bool          // the sleep ends when the route is used
}

func (rt *route) works() bool { return rt.searchSince.IsZero() }

func (rt *route) rank(hop, leader topology.NodeID) hopRank {
	switch hop {
	case rt.peer:
		return rankDirect
	case leader:
		return rankLeader
	}
	return rankRelay
}

// confirm records that a ping or a pong of the peer has arrived through hop. For a ping, rtt is 0.
func (rt *route) confirm(hop, leader topology.NodeID, rtt time.Duration) {
	isBetter := !rt.works() || rt.rank(hop, leader) < rt.rank(rt.hop, leader)
	if hop != rt.hop && !isBetter {
		return
	}
	// The first ping through a hop has also waited for its tunnels to open, so it measures no round trip.
	if rtt > 0 && hop == rt.hop {
		rt.rtt = rtt
	}
	rt.hop, rt.searchSince, rt.pingedAt = hop, time.Time{}, time.Time{}
	if hop == rt.peer {
		rt.indirectSince, rt.improveDelay = time.Time{}, 0
	}
}

// step advances the route's timers.
func (rt *route) step(now time.Time, leader topology.NodeID, slack time.Duration) routeStep {
	used, awaitsPong := rt.used, !rt.pingedAt.IsZero()
	if used {
		rt.used, rt.usedAt = false, now
	}
	if awaitsPong && now.Sub(rt.pingedAt) >= pongTimeout+2*min(rt.rtt, searchRoundInterval)+slack {
		rt.searchSince, rt.pingedAt = now, time.Time{}
		if rt.indirectSince.IsZero() {
			rt.indirectSince = now
		}
	}
	unusedFor := now.Sub(rt.usedAt)
	switch {
	case !rt.works():
		s := routeStep{expired: unusedFor >= searchTimeout, hop: rt.hop, tryDirect: true, sleep: pingInterval}
		s.tryRelays = unusedFor < relaySearchTimeout
		if now.Sub(rt.searchSince) >= fastSearchPeriod {
			s.sleep = searchRoundInterval
		}
		return s
	case !used && !awaitsPong:
		return routeStep{expired: unusedFor >= idleTimeout, sleep: idleTimeout - unusedFor, wakeOnSend: true}
	case !awaitsPong:
		rt.pingedAt = now
	}
	s := routeStep{hop: rt.hop, sleep: pingInterval}
	if rank := rt.rank(rt.hop, leader); rank != rankDirect && !now.Before(rt.improveAt) {
		s.tryDirect, s.tryRelays = true, rank == rankLeader
		rt.improveDelay = min(max(2*rt.improveDelay, minImproveDelay), maxImproveDelay)
		rt.improveAt = now.Add(rt.improveDelay)
	}
	return s
}
