package fault

import "time"

// Cut is a network fault that drops every packet to which it is applied.
//
// Like all types in this file, it implements Fault. The simulated network calls a fault's apply method for each packet,
// with a packetDecision that describes the packet. The method records there whether it is lost, delayed or duplicated.
type Cut struct{}

func (Cut) apply(p *packetDecision) { p.lost = true }

// networkPartition drops packets between groups of ports. In this file, a port is a node's named UDP socket on the
// simulated network.
type networkPartition struct {
	groupOfPort map[string]int // by port name: the index of its group
}

// NewPartition returns a fault that drops all packets between the groups. A port in no group is not affected.
func NewPartition(groups [][]string) Fault {
	p := networkPartition{groupOfPort: make(map[string]int)}
	for i, names := range groups {
		for _, name := range names {
			p.groupOfPort[name] = i
		}
	}
	return p
}

func (p networkPartition) apply(d *packetDecision) {
	a, fromKnown := p.groupOfPort[d.from]
	b, toKnown := p.groupOfPort[d.to]
	d.lost = fromKnown && toKnown && a != b
}

// Loss drops a fraction of all packets, each independently of the others.
type Loss struct {
	Share float64 // the fraction, from 0 to 1
}

// p.random returns a number in [0, 1) that depends only on the packet and the given label. Each fault uses a different
// label, so that their decisions about a packet are independent.
func (l Loss) apply(p *packetDecision) { p.lost = p.random("loss") < l.Share }

// burstLoss drops packets in bursts. Each direction between two ports is in either a good or a bad state, and drops all
// packets while it is bad (Gilbert, Capacity of a Burst-Noise Channel, 1960).
type burstLoss struct {
	lossRate   float64
	meanLength float64 // of a burst, in packets
	bad        map[portPair]bool
}

// NewBurst returns a fault that drops the fraction lossRate of all packets, in bursts of meanLength packets on average.
func NewBurst(lossRate, meanLength float64) Fault {
	return &burstLoss{lossRate: lossRate, meanLength: meanLength, bad: make(map[portPair]bool)}
}

func (b *burstLoss) apply(p *packetDecision) {
	path := portPair{p.from, p.to}
	flipChance := 1 / b.meanLength // the probability that a bad path becomes good
	if !b.bad[path] {              // a good path turns bad just often enough to lose the given fraction
		flipChance *= b.lossRate / (1 - b.lossRate)
	}
	if p.random("burst") < flipChance {
		b.bad[path] = !b.bad[path]
	}
	p.lost = b.bad[path]
}

// Delay delays each packet by at least Base, and by up to Jitter more.
type Delay struct {
	Base, Jitter time.Duration
}

func (d Delay) apply(p *packetDecision) {
	p.delay += d.Base + time.Duration(p.random("jitter")*float64(d.Jitter))
}

// duplicateDelay is how long after a packet its duplicate arrives. Other packets arrive in between.
const duplicateDelay = 3 * time.Millisecond

// Duplicate delivers the fraction Share of all packets twice.
type Duplicate struct {
	Share float64 // the fraction, from 0 to 1
}

func (d Duplicate) apply(p *packetDecision) {
	if p.random("duplicate") < d.Share {
		p.copies = 2
	}
}

// Reorder delays the fraction Share of all packets, so that later ones overtake them.
type Reorder struct {
	Share float64       // the fraction, from 0 to 1
	By    time.Duration // a packet is delayed by up to this much
}

func (r Reorder) apply(p *packetDecision) {
	if p.random("reorder") < r.Share {
		p.delay += time.Duration(p.random("reorder by") * float64(r.By))
		p.unordered = true // later packets do not wait for this one
	}
}

// bandwidthLimit limits the total rate at which each port sends. Packets wait in a queue, and a packet that finds the
// queue full is dropped.
type bandwidthLimit struct {
	bytesPerSecond float64
	queueBytes     int
	busyUntil      map[string]time.Duration // by port: when it will have sent its queue
}

// NewBandwidth returns a fault that limits the send rate of each port separately.
func NewBandwidth(bytesPerSecond float64, queueBytes int) Fault {
	return &bandwidthLimit{bytesPerSecond, queueBytes, make(map[string]time.Duration)}
}

func (b *bandwidthLimit) apply(p *packetDecision) {
	start := max(b.busyUntil[p.from], p.sentAt)
	if (start-p.sentAt).Seconds()*b.bytesPerSecond+float64(p.bytes) > float64(b.queueBytes) {
		p.lost = true
		return
	}
	end := start + time.Duration(float64(p.bytes)/b.bytesPerSecond*float64(time.Second))
	b.busyUntil[p.from] = end
	p.delay += end - p.sentAt
}

// MTU drops packets above a size, without notifying the sender.
type MTU struct {
	Bytes int // the largest size that passes, including the IP and UDP headers
}

func (m MTU) apply(p *packetDecision) { p.lost = p.bytes > m.Bytes }
