package fault

import (
	"cmp"
	"container/heap"
	"context"
	"math"
	"net"
	"net/netip"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/sim/draw"
)

const (
	// grain is the tick of the network's clock. All packets of one tick are delivered together, which halves
	// the cost of virtual time. It is far below the latency of any link.
	grain = 50 * time.Microsecond
	// receiveBytes is the size of a socket's receive buffer; what does not fit is lost. It is a Linux machine
	// with net.core.rmem_max of 4 MiB; quic-go asks for 7 MiB.
	receiveBytes = 4 << 20
	// ipBytes is what IPv4 and UDP put before each packet, in bytes.
	ipBytes = 28
)

// Network carries packets between the ports of one simulated network. What happens to a packet is decided
// when it is sent, by the faults in force. It depends on the seed, the pair of ports and the packet's
// number: fate of the k-th packet a -> b = hash(seed, a, b, k).
//
// Run delivers the packets. Ports may be used concurrently, and closed while others send to them.
type Network struct {
	seed  uint64
	start time.Time
	wake  chan struct{} // a flag: a packet is due before the one that Run waits for

	mu     sync.Mutex
	ports  map[netip.AddrPort]*Port
	paths  map[pair]*path
	faults []*faultInForce
	queue  packetHeap
	next   time.Duration
	spare  []*packet // delivered, to be used again
	sent   uint64    // packets
	fate   fate      // of the packet that is being sent; a local variable would escape to the heap
}

// Packets returns how many packets were sent so far.
func (n *Network) Packets() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent
}

// pair is a direction between two ports, by their names.
type pair struct{ from, to string }

// path is what the network remembers about a pair.
type path struct {
	key    uint64        // hash of seed, from and to
	sent   uint64        // the k of the next packet
	newest time.Duration // when the last packet in order is due
}

type packet struct {
	due      time.Duration
	from, to *Port
	k        uint64
	b        []byte
}

// NewNetwork makes a network without faults; its clock starts now.
func NewNetwork(seed uint64) *Network {
	return &Network{
		seed: seed, start: time.Now(), wake: make(chan struct{}, 1),
		ports: make(map[netip.AddrPort]*Port), paths: make(map[pair]*path),
		next: math.MaxInt64,
	}
}

// Now returns the time on the network's clock.
func (n *Network) Now() time.Duration { return time.Since(n.start) }

// Run delivers packets until ctx is done.
func (n *Network) Run(ctx context.Context) error {
	for {
		// Each wait has a new timer. When a timer that was reset comes due, Go scans the timers of all nodes.
		var due <-chan time.Time
		if next := n.deliver(); next < math.MaxInt64 {
			due = time.After(next - n.Now())
		}
		select {
		case <-due:
		case <-n.wake:
		case <-ctx.Done():
			return nil
		}
	}
}

// deliver delivers all packets that are due. It returns when the next one is due.
func (n *Network) deliver() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := n.Now()
	for len(n.queue) > 0 && n.queue[0].due <= now {
		n.arrive(heap.Pop(&n.queue).(*packet))
	}
	n.next = math.MaxInt64
	if len(n.queue) > 0 {
		n.next = n.queue[0].due
	}
	return n.next
}

// arrive puts a packet into its port's receive buffer. It is lost if the buffer is full.
func (n *Network) arrive(p *packet) {
	to := n.ports[p.to.at] // who listens there now
	if to.dead || to.inBytes+len(p.b) > receiveBytes {
		n.spare = append(n.spare, p)
		return
	}
	to.in = append(to.in, p)
	to.inBytes += len(p.b)
	if !to.frozen {
		wait.Notify(to.ready)
	}
}

// send decides what happens to a packet.
func (n *Network) send(from *Port, b []byte, addr netip.AddrPort) {
	n.sent++
	to := n.ports[addr]
	if to == nil {
		return
	}
	way := n.path(from.name, to.name)
	f := &n.fate
	*f = fate{
		from: from.name, to: to.name, bytes: len(b) + ipBytes, now: n.Now(),
		key: draw.Mix(way.key, way.sent), copies: 1,
	}
	k := way.sent
	way.sent++
	for _, x := range n.faults {
		if x.covers(from.name, to.name) {
			x.apply(f)
		}
		if f.lost {
			return
		}
	}
	due := f.now + f.delay
	if !f.overtakes { // jitter does not change the order of a path's packets
		due = max(due, way.newest)
		way.newest = due
	}
	for i := range f.copies {
		n.push(n.packet(due+time.Duration(i)*duplicateApart, from, to, k, b))
	}
}

func (n *Network) path(from, to string) *path {
	way := n.paths[pair{from, to}]
	if way == nil {
		way = &path{key: draw.Mix(draw.Mix(n.seed, draw.Hash(from)), draw.Hash(to))}
		n.paths[pair{from, to}] = way
	}
	return way
}

// packet makes a packet with a copy of b, because the sender reuses b.
func (n *Network) packet(due time.Duration, from, to *Port, k uint64, b []byte) *packet {
	var p *packet
	if last := len(n.spare) - 1; last >= 0 {
		p, n.spare = n.spare[last], n.spare[:last]
	} else {
		p = &packet{b: make([]byte, 0, 1500)} // bytes: an Ethernet frame
	}
	due = (due + grain - 1).Truncate(grain)
	p.due, p.from, p.to, p.k, p.b = due, from, to, k, append(p.b[:0], b...)
	return p
}

// before orders packets, also those that are due at the same time, so that every run has the same order.
func (p *packet) before(q *packet) bool {
	if p.due != q.due {
		return p.due < q.due
	}
	return cmp.Or(cmp.Compare(p.to.name, q.to.name), cmp.Compare(p.from.name, q.from.name), cmp.Compare(p.k, q.k)) < 0
}

func (n *Network) push(p *packet) {
	heap.Push(&n.queue, p)
	if p.due < n.next {
		n.next = p.due
		wait.Notify(n.wake)
	}
}

// packetHeap is a heap.Interface whose first packet is due next.
type packetHeap []*packet

func (h packetHeap) Len() int           { return len(h) }
func (h packetHeap) Less(i, j int) bool { return h[i].before(h[j]) }
func (h packetHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *packetHeap) Push(p any)        { *h = append(*h, p.(*packet)) }

func (h *packetHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}

// Listen binds addr for the node of that name. An older port with the same address is dead from then on.
func (n *Network) Listen(name string, addr netip.AddrPort) *Port {
	n.mu.Lock()
	defer n.mu.Unlock()
	if old := n.ports[addr]; old != nil {
		old.dead = true
	}
	p := &Port{
		net: n, name: name, at: addr, addr: net.UDPAddrFromAddrPort(addr),
		ready: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	n.ports[addr] = p
	return p
}
