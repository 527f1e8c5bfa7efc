package fault

import "time"

// Cut loses all packets of its scope.
type Cut struct{}

func (Cut) apply(f *fate) { f.lost = true }

// partition loses packets between groups of ports.
type partition struct {
	group map[string]int
}

// NewPartition returns a fault that loses all packets between the groups. A port in no group is not affected.
func NewPartition(groups [][]string) Fault {
	p := partition{group: make(map[string]int)}
	for i, names := range groups {
		for _, name := range names {
			p.group[name] = i
		}
	}
	return p
}

func (p partition) apply(f *fate) {
	a, named := p.group[f.from]
	b, too := p.group[f.to]
	f.lost = named && too && a != b
}

// Loss loses a share of all packets, independently of each other.
type Loss struct {
	Share float64 // 0 to 1
}

func (l Loss) apply(f *fate) { f.lost = f.draw("loss") < l.Share }

// burst loses packets in runs. A path is either good or bad, and a bad one loses all packets
// (Gilbert, Capacity of a Burst-Noise Channel, 1960).
type burst struct {
	share  float64
	length float64 // packets
	bad    map[pair]bool
}

// NewBurst returns a fault that loses a share of all packets, in runs of length packets on average.
func NewBurst(share, length float64) Fault {
	return &burst{share: share, length: length, bad: make(map[pair]bool)}
}

func (b *burst) apply(f *fate) {
	way := pair{f.from, f.to}
	turn := 1 / b.length // the chance that a bad path becomes good
	if !b.bad[way] {     // the chance that a good path becomes bad, so that the given share of packets is lost
		turn *= b.share / (1 - b.share)
	}
	if f.draw("burst") < turn {
		b.bad[way] = !b.bad[way]
	}
	f.lost = b.bad[way]
}

// Delay makes packets take time: at least Base, and up to Jitter more.
type Delay struct {
	Base, Jitter time.Duration
}

func (d Delay) apply(f *fate) {
	f.delay += d.Base + time.Duration(f.draw("jitter")*float64(d.Jitter))
}

// duplicateApart is how long after a packet its copy arrives. Other packets arrive in between.
const duplicateApart = 3 * time.Millisecond

// Duplicate delivers a share of all packets twice.
type Duplicate struct {
	Share float64
}

func (d Duplicate) apply(f *fate) {
	if f.draw("duplicate") < d.Share {
		f.copies = 2
	}
}

// Reorder delays a share of all packets, so that later ones overtake them.
type Reorder struct {
	Share float64
	By    time.Duration // at most
}

func (r Reorder) apply(f *fate) {
	if f.draw("reorder") < r.Share {
		f.delay += time.Duration(f.draw("reorder by") * float64(r.By))
		f.overtakes = true // packets behind it do not wait for it
	}
}

// bandwidth limits what a port sends to all others together. Packets wait in a queue; a packet that finds the
// queue full is lost.
type bandwidth struct {
	bytesPerSecond float64
	queueBytes     int
	free           map[string]time.Duration // when a port's line will be free
}

// NewBandwidth returns a fault that limits the rate of each port on its own.
func NewBandwidth(bytesPerSecond float64, queueBytes int) Fault {
	return &bandwidth{bytesPerSecond, queueBytes, make(map[string]time.Duration)}
}

func (b *bandwidth) apply(f *fate) {
	start := max(b.free[f.from], f.now)
	if (start-f.now).Seconds()*b.bytesPerSecond+float64(f.bytes) > float64(b.queueBytes) {
		f.lost = true
		return
	}
	end := start + time.Duration(float64(f.bytes)/b.bytesPerSecond*float64(time.Second))
	b.free[f.from] = end
	f.delay += end - f.now
}

// MTU loses packets above a size. The sender is not told.
type MTU struct {
	Bytes int // with IP and UDP headers
}

func (m MTU) apply(f *fate) { f.lost = f.bytes > m.Bytes }
