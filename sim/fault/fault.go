// Package fault, which programs that use weir do not need, simulates what nodes run on, and breaks it: a UDP network that loses, delays and
// repeats packets, and disks that lose writes when the power is cut.
//
// It knows nothing of scenarios. Network.Run is its only goroutine; the caller starts it and ends it.
package fault

import (
	"slices"
	"time"

	"weir/sim/draw"
)

// fate says what happens to one packet. The faults in force change it one after the other, the oldest first.
type fate struct {
	// given
	from, to string // names of ports
	bytes    int    // with IP and UDP headers
	now      time.Duration
	key      uint64 // hash of the seed, the pair of ports and the packet's number; all draws use it

	// decided
	lost      bool
	delay     time.Duration // until it arrives
	overtakes bool          // it may arrive before packets that were sent earlier
	copies    int           // how often it arrives
}

// draw returns the packet's random number from [0, 1) for one decision.
func (f *fate) draw(decision string) float64 { return draw.Unit(draw.Mix(f.key, draw.Hash(decision))) }

// Fault is one thing that a network does to packets. The network calls apply under its lock, packet by packet,
// and never for a packet that an older fault has lost.
type Fault interface {
	apply(*fate)
}

// Scope says which packets a fault concerns: those from any port of From to any port of To. A nil list
// means all ports.
type Scope struct {
	From, To []string
	Both     bool // also the packets in the other direction
}

func (s Scope) covers(from, to string) bool {
	return s.oneWay(from, to) || s.Both && s.oneWay(to, from)
}

func (s Scope) oneWay(from, to string) bool {
	return (s.From == nil || slices.Contains(s.From, from)) && (s.To == nil || slices.Contains(s.To, to))
}

// faultInForce is a fault that acts now.
type faultInForce struct {
	Fault
	Scope
}

// Impose starts a fault. The returned function ends it.
func (n *Network) Impose(f Fault, s Scope) (lift func()) {
	x := &faultInForce{f, s}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, x)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.faults = slices.DeleteFunc(n.faults, func(y *faultInForce) bool { return y == x })
	}
}
