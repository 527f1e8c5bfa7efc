// Package fault simulates the hardware that nodes run on, and injects faults into it. It provides a UDP network that
// loses, delays and duplicates packets, and disks that lose unsynced writes when the power is cut.
//
// The package knows nothing of scenarios, and starts no goroutines. The caller runs Network.Run to deliver packets.
// Programs that use weir do not need this package.
package fault

import (
	"slices"
	"time"

	"weir/internal/base/draw"
)

// packetDecision describes what the network does with one packet. The active faults modify it in turn, oldest first.
//
// In this package a port is a named UDP socket on the simulated network, and not the output of a role.
type packetDecision struct {
	// Inputs, which the network sets.
	from, to string        // port names
	bytes    int           // size, including the IP and UDP headers
	sentAt   time.Duration // measured from the creation of the network
	// randomSeed determines all random choices about the packet. It is a hash of the simulation's seed, the two ports, and
	// the number of packets sent between them so far.
	randomSeed uint64

	// Results, which the faults set.
	lost      bool
	delay     time.Duration // until the packet arrives
	unordered bool          // the packet is exempt from the FIFO order between its two ports
	copies    int           // how many times the packet arrives
}

// random returns a pseudo-random number in [0, 1) that depends only on the packet and on purpose. purpose names the
// choice that is being made, so that different choices about one packet are independent.
func (d *packetDecision) random(purpose string) float64 {
	// Hash the seed together with purpose, and scale that hash to [0, 1).
	return draw.Unit(draw.Mix(d.randomSeed, draw.Hash(purpose)))
}

// Fault is a network fault, such as loss or delay. The network calls apply under its lock for each packet in the
// fault's scope, except for packets that an older fault has already dropped.
type Fault interface {
	apply(*packetDecision)
}

// Scope selects the packets that a fault affects: those from any port in From to any port in To. A nil list means all
// ports.
type Scope struct {
	From, To []string
	Both     bool // also select the packets in the opposite direction
}

func (s Scope) covers(from, to string) bool {
	return s.coversDirection(from, to) || s.Both && s.coversDirection(to, from)
}

func (s Scope) coversDirection(from, to string) bool {
	return (s.From == nil || slices.Contains(s.From, from)) && (s.To == nil || slices.Contains(s.To, to))
}

// activeFault is a fault that is currently injected, with its scope.
type activeFault struct {
	Fault
	Scope
}

// Impose injects a fault into the packets in a scope. The returned function removes it.
func (n *Network) Impose(f Fault, s Scope) (remove func()) {
	added := &activeFault{f, s}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, added)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.faults = slices.DeleteFunc(n.faults, func(other *activeFault) bool { return other == added })
	}
}
