package mux

import (
	"net"
	"net/netip"
	"sync"
)

// Limits on concurrent inbound handshakes. Each source also has its own limit, so that one source cannot lock out
// the others.
const (
	maxHandshakes = 128
	// maxHandshakesPerSource applies to one IPv4 address or one IPv6 /64 network. It is generous, because many nodes
	// may start there at the same time.
	maxHandshakesPerSource = maxHandshakes / 2
	// maxHandshakesPerPort applies to one UDP port of a source, which belongs to a single node.
	maxHandshakesPerPort = maxConnsPerPeer
	// maxUnverifiedHandshakes and maxUnverifiedPerSource are the counts above which a client must prove that it owns
	// its address. That costs a round trip (a QUIC Retry), but prevents spoofed addresses from locking out real nodes.
	maxUnverifiedHandshakes = 32
	maxUnverifiedPerSource  = 8
)

// handshakeLimiter bounds the resources that unauthenticated clients can consume. It counts the inbound handshakes
// in progress: in total, per source, and per source and port.
type handshakeLimiter struct {
	mu     sync.Mutex
	total  int
	counts map[netip.AddrPort]int // a key with port 0 counts the entire source
}

// limiterKeys returns the two keys under which handshakes from addr are counted.
func limiterKeys(addr net.Addr) (source, port netip.AddrPort) {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return source, port
	}
	port = udp.AddrPort()
	ip := port.Addr().Unmap().WithZone("")
	if ip.Is6() {
		ip = netip.PrefixFrom(ip, 64).Masked().Addr()
	}
	return netip.AddrPortFrom(ip, 0), port
}

// tryAcquire counts a new handshake and returns true, or returns false if a limit has been reached.
func (l *handshakeLimiter) tryAcquire(addr net.Addr) bool {
	source, port := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= maxHandshakes || l.counts[source] >= maxHandshakesPerSource || l.counts[port] >= maxHandshakesPerPort {
		return false
	}
	if l.counts == nil {
		l.counts = make(map[netip.AddrPort]int)
	}
	l.total++
	l.counts[source]++
	l.counts[port]++
	return true
}

// release ends a handshake for which tryAcquire returned true.
func (l *handshakeLimiter) release(addr net.Addr) {
	source, port := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	for _, key := range []netip.AddrPort{source, port} {
		if l.counts[key]--; l.counts[key] <= 0 {
			delete(l.counts, key)
		}
	}
}

// mustVerifyAddress reports whether a client must prove that it owns addr before its handshake can proceed.
func (l *handshakeLimiter) mustVerifyAddress(addr net.Addr) bool {
	source, _ := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total > maxUnverifiedHandshakes || l.counts[source] > maxUnverifiedPerSource
}
