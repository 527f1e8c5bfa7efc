package mux

import (
	"net"
	"net/netip"
	"sync"
)

// Limits on concurrent inbound handshakes. Each remote host also has its own limit, so that one host cannot lock out
// the others.
const (
	maxHandshakes = 128
	// maxHandshakesPerHost applies to one IPv4 address or one IPv6 /64 network. It is generous, because many nodes may
	// start there at the same time.
	maxHandshakesPerHost = maxHandshakes / 2
	// maxHandshakesPerPort applies to one UDP port of a host. A port belongs to a single node, which needs no more
	// handshakes than it may have connections to this one.
	maxHandshakesPerPort = maxConnsPerPeer
	// When more handshakes than this are in progress, in total or from the client's host, a client must first prove that it
	// owns its address. That costs a round trip (a QUIC Retry), but prevents spoofed addresses from locking out real nodes.
	verifyAddressThreshold        = 32
	verifyAddressThresholdPerHost = 8
)

// handshakeLimiter bounds the resources that unauthenticated clients can consume. It counts the inbound handshakes
// in progress: in total, per host, and per host and port.
type handshakeLimiter struct {
	mu     sync.Mutex
	total  int
	counts map[netip.AddrPort]int // has an entry for each host and port, and one with port 0 for each host as a whole
}

// limiterKeys returns the two keys under which handshakes from addr are counted.
func limiterKeys(addr net.Addr) (hostKey, portKey netip.AddrPort) {
	udp, ok := addr.(*net.UDPAddr)
	if !ok {
		return hostKey, portKey
	}
	portKey = udp.AddrPort()
	ip := portKey.Addr().Unmap().WithZone("")
	if ip.Is6() {
		ip = netip.PrefixFrom(ip, 64).Masked().Addr()
	}
	return netip.AddrPortFrom(ip, 0), portKey
}

// tryAcquire counts a new handshake and returns true, or returns false if a limit has been reached.
func (l *handshakeLimiter) tryAcquire(addr net.Addr) bool {
	hostKey, portKey := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.total >= maxHandshakes || l.counts[hostKey] >= maxHandshakesPerHost || l.counts[portKey] >= maxHandshakesPerPort {
		return false
	}
	if l.counts == nil {
		l.counts = make(map[netip.AddrPort]int)
	}
	l.total++
	l.counts[hostKey]++
	l.counts[portKey]++
	return true
}

// release ends a handshake for which tryAcquire returned true.
func (l *handshakeLimiter) release(addr net.Addr) {
	hostKey, portKey := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.total--
	for _, key := range []netip.AddrPort{hostKey, portKey} {
		if l.counts[key]--; l.counts[key] <= 0 {
			delete(l.counts, key)
		}
	}
}

// mustVerifyAddress reports whether a client must prove that it owns addr before its handshake can proceed.
func (l *handshakeLimiter) mustVerifyAddress(addr net.Addr) bool {
	hostKey, _ := limiterKeys(addr)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.total > verifyAddressThreshold || l.counts[hostKey] > verifyAddressThresholdPerHost
}
