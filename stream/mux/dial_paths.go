package mux

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"

	"weir/stream/mux/internal/tunnel"
)

const (
	// pathPollInterval is how often a dial that has tried all known paths checks for a new one.
	pathPollInterval = 25 * time.Millisecond
	// tunnelDelay is the head start of the direct paths. It includes time for the peer to dial this node.
	tunnelDelay = 2 * nextAddressDelay
	// routeWait is how long after its start a dial whose direct attempts have all failed still waits for a route. The
	// search goes on afterwards, for the benefit of the caller's next attempt.
	routeWait = time.Second
	// loopbackHeadStart is the additional head start of a direct path between two sockets on loopback.
	loopbackHeadStart = 2 * time.Second
)

// pathSelector chooses the paths that one dial tries, in this order:
//
//  1. a tunnel, if the peer is already known to need one;
//  2. the address at which the peer is connected, which behind a NAT is not the one that it advertises;
//  3. the addresses that the caller gave;
//  4. the address at which the peer was last connected;
//  5. a tunnel, once a search has found a route.
//
// The search also makes the peer dial this node, so path 2 may appear during the dial.
type pathSelector struct {
	m         *Mux
	target    dialTarget
	given     []*net.UDPAddr
	startedAt time.Time

	tried       []netip.AddrPort
	triedTunnel bool
	canSearch   bool
	searching   bool
}

// next returns a path that has not been tried, or nil if there is none at the moment.
func (s *pathSelector) next() net.Addr {
	id := s.target.id
	if id == "" {
		id = s.m.external.peerAt(s.target.addr)
	}
	route := s.m.router.Route(id)
	mayTunnel := id != "" && !s.target.directOnly && !s.triedTunnel
	tunnelAddr := tunnel.Addr{Node: id, Bulk: s.target.class == classData}
	// A route is also indirect for a moment while the peer is dialing this node.
	_, isConnected := s.m.conns.observedAddr(id)
	needsTunnel := isIndirect(id, route) && !isConnected && time.Since(route.Since) >= tunnelDelay
	if mayTunnel && needsTunnel && len(s.tried) == 0 {
		s.triedTunnel = true
		return tunnelAddr
	}
	if addr := s.nextDirect(); addr != nil {
		return addr
	}
	if !mayTunnel || s.m.conns.find(s.target) != nil {
		return nil
	}
	s.canSearch = s.canSearch || s.m.maySearchFor(id)
	if s.canSearch && !s.searching && time.Since(s.startedAt) >= nextAddressDelay+s.extraHeadStart() {
		s.searching = true
		s.m.router.Request(id)
	}
	// A route that leads straight to the peer shows that UDP works, so the direct attempts get more time.
	delay := tunnelDelay
	if !isIndirect(id, route) {
		delay = handshakeTimeout - tunnelDelay
	}
	if route.Hop == "" || time.Since(s.startedAt) < delay+max(s.extraHeadStart(), s.m.cfg.Slack()) {
		return nil
	}
	s.triedTunnel = true
	return tunnelAddr
}

// extraHeadStart is how much longer the direct paths get where a lack of CPU time explains a slow handshake. A search would
// add to that overload with its own handshakes, and a connection that starts in a tunnel stays in one.
func (s *pathSelector) extraHeadStart() time.Duration {
	extra := s.m.slackFor(s.target.id)
	usesLoopback := len(s.given) > 0 && isLoopback(s.given[0]) && isLoopback(s.m.cfg.Conn.LocalAddr())
	if usesLoopback && len(s.m.external.peers()) == 0 { // Beyond an ssh session, loopback is that of another machine.
		extra += loopbackHeadStart
	}
	return min(extra, handshakeTimeout-tunnelDelay) // The search must start before the dial fails.
}

func (s *pathSelector) nextDirect() *net.UDPAddr {
	var candidates []netip.AddrPort
	observed, isConnected := s.m.conns.observedAddr(s.target.id)
	if isConnected {
		candidates = append(candidates, observed)
	}
	for _, addr := range s.given {
		candidates = append(candidates, udpAddrPort(addr))
	}
	for _, addr := range append(candidates, observed) {
		if addr.IsValid() && !slices.Contains(s.tried, addr) {
			s.tried = append(s.tried, addr)
			return net.UDPAddrFromAddrPort(addr)
		}
	}
	return nil
}

// expectsRoute reports whether a dial with no attempt in progress should wait for the search.
func (s *pathSelector) expectsRoute() bool {
	return s.canSearch && !s.triedTunnel && time.Since(s.startedAt) < routeWait+s.m.cfg.Slack()
}

// rejectsAnyPath reports whether err is a rejection that the wanted node would repeat on any other path.
func rejectsAnyPath(err error) bool {
	return errors.Is(err, ErrOldBoot) || errors.Is(err, ErrOldSecret) || errors.Is(err, ErrOtherLog)
}

// udpAddrPort returns addr in a comparable form, or the zero value if it is not a UDP address.
func udpAddrPort(addr net.Addr) netip.AddrPort {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(udp.AddrPort().Addr().Unmap(), uint16(udp.Port))
}
