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

	"weir/internal/base/draw"
	"weir/internal/base/wait"
)

const (
	// tickInterval is the resolution of the network's clock, and is far below the latency of any link. All packets of one
	// tick are delivered together. Virtual time thus advances in fewer steps, which halves the cost of simulating it.
	tickInterval = 50 * time.Microsecond
	// receiveBufferBytes is the size of a socket's receive buffer. Packets that do not fit are dropped. The value
	// models a Linux machine with a net.core.rmem_max of 4 MiB; quic-go asks for 7 MiB.
	receiveBufferBytes = 4 << 20
	// headerBytes is the size of the IPv4 and UDP headers of a packet.
	headerBytes = 28
)

// Network is a simulated UDP network that carries packets between its ports, which are the sockets of the nodes.
//
//  1. When a packet is sent, the active faults decide whether it is dropped, delayed or duplicated.
//  2. The packet waits in a queue that is ordered by arrival time.
//  3. Run moves it to the receive buffer of its destination when it is due.
//
// The random choices for the k-th packet from a to b derive from hash(seed, a, b, k), so they do not depend on the
// traffic between other ports. Ports may be used concurrently, and may be closed while others send to them.
type Network struct {
	seed  uint64
	start time.Time
	wake  chan struct{} // tells Run that a packet is due earlier than the one it waits for

	// mu protects the fields below, and the mutable state of all ports.
	mu       sync.Mutex
	ports    map[netip.AddrPort]*Port
	paths    map[portPair]*pathState
	faults   []*activeFault // oldest first
	queue    packetHeap     // packets in transit
	nextDue  time.Duration  // when Run wakes next, or math.MaxInt64
	freeList []*packet      // packets to be reused
	sent     uint64         // number of packets sent
	decision packetDecision // scratch space for send; a local variable would escape to the heap

	gateways     map[string][]*gateway             // by port name: its firewalls and NATs, oldest first
	privateAddrs map[netip.AddrPort]netip.AddrPort // by each public address that a NAT has assigned
}

// Packets returns the number of packets sent so far.
func (n *Network) Packets() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent
}

// portPair identifies one direction between two ports, by their names.
type portPair struct{ from, to string }

// pathState is the state of one direction between two ports.
type pathState struct {
	randomSeed uint64        // hash of the seed and the two port names
	sent       uint64        // number of packets sent, which is the seq of the next one
	lastDue    time.Duration // arrival time of the last packet that keeps FIFO order
}

// packet is a datagram in transit or in a receive buffer.
type packet struct {
	due      time.Duration // arrival time, on the network's clock
	from, to *Port
	seq      uint64 // its number among the packets between these two ports
	data     []byte

	source      *net.UDPAddr   // the sender's address, after any NAT
	destination netip.AddrPort // the address to which the packet was sent, which may be that of a NAT
}

// NewNetwork returns a network without faults, whose clock starts now.
func NewNetwork(seed uint64) *Network {
	return &Network{
		seed: seed, start: time.Now(), wake: make(chan struct{}, 1),
		ports: make(map[netip.AddrPort]*Port), paths: make(map[portPair]*pathState),
		gateways: make(map[string][]*gateway), privateAddrs: make(map[netip.AddrPort]netip.AddrPort),
		nextDue: math.MaxInt64,
	}
}

// Now returns the time on the network's clock.
func (n *Network) Now() time.Duration { return time.Since(n.start) }

// Run delivers packets until ctx is done.
func (n *Network) Run(ctx context.Context) error {
	for {
		// Each wait uses a new timer. Resetting one timer would cost more: when a timer that was reset comes due, the Go runtime
		// scans all its other timers, which here include those of every simulated node.
		var due <-chan time.Time
		if next := n.deliverDue(); next < math.MaxInt64 {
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

// deliverDue delivers all packets that are due. It returns when the next one is due, or math.MaxInt64 if there is none.
func (n *Network) deliverDue() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := n.Now()
	for len(n.queue) > 0 && n.queue[0].due <= now {
		n.deliverPacket(heap.Pop(&n.queue).(*packet))
	}
	n.nextDue = math.MaxInt64
	if len(n.queue) > 0 {
		n.nextDue = n.queue[0].due
	}
	return n.nextDue
}

// deliverPacket puts a packet into the receive buffer of its destination. It drops the packet if the buffer is full,
// if a firewall rejects it, or if the port is dead, which means that it was closed, its node crashed, or another port
// replaced it. The caller must hold n.mu.
func (n *Network) deliverPacket(p *packet) {
	to := n.ports[p.to.addrPort] // a restarted node may have bound the address since the packet was sent
	isFull := to.inboxBytes+len(p.data) > receiveBufferBytes
	if to.dead || isFull || !n.admits(to, p) {
		n.freeList = append(n.freeList, p)
		return
	}
	to.inbox = append(to.inbox, p)
	to.inboxBytes += len(p.data)
	// A frozen port belongs to a node that a fault has paused. It buffers packets, but wakes no reader.
	if !to.frozen {
		wait.Notify(to.wakeReader) // wake a blocked ReadFrom
	}
}

// send applies the active faults to a packet, and queues it unless it is dropped. The caller must hold n.mu.
func (n *Network) send(from *Port, b []byte, addr netip.AddrPort) {
	n.sent++
	source := n.trackOutgoing(from, addr)
	to := n.portAt(addr)
	if to == nil {
		return
	}
	path := n.pathOf(from.name, to.name)
	d := &n.decision
	*d = packetDecision{
		from: from.name, to: to.name, bytes: len(b) + headerBytes, sentAt: n.Now(),
		randomSeed: draw.Mix(path.randomSeed, path.sent), copies: 1, // Mix hashes two numbers into one
	}
	seq := path.sent
	path.sent++
	for _, f := range n.faults {
		if f.covers(from.name, to.name) {
			f.apply(d)
		}
		if d.lost {
			return
		}
	}
	due := d.sentAt + d.delay
	// Unless a fault reorders this packet on purpose, it must not overtake earlier ones, however its delay varies.
	if !d.unordered {
		due = max(due, path.lastDue)
		path.lastDue = due
	}
	for i := range d.copies {
		p := n.newPacket(due+time.Duration(i)*duplicateDelay, from, to, seq, b)
		p.source, p.destination = source, addr
		n.enqueue(p)
	}
}

func (n *Network) pathOf(from, to string) *pathState {
	path := n.paths[portPair{from, to}]
	if path == nil {
		path = &pathState{randomSeed: draw.Mix(draw.Mix(n.seed, draw.Hash(from)), draw.Hash(to))}
		n.paths[portPair{from, to}] = path
	}
	return path
}

// newPacket returns a packet with a copy of b, because the sender reuses b. It rounds due up to the next tick.
func (n *Network) newPacket(due time.Duration, from, to *Port, seq uint64, b []byte) *packet {
	var p *packet
	if last := len(n.freeList) - 1; last >= 0 {
		p, n.freeList = n.freeList[last], n.freeList[:last]
	} else {
		p = &packet{data: make([]byte, 0, 1500)} // the payload of an Ethernet frame
	}
	due = (due + tickInterval - 1).Truncate(tickInterval)
	p.due, p.from, p.to, p.seq, p.data = due, from, to, seq, append(p.data[:0], b...)
	return p
}

// before orders packets by arrival time. It breaks ties deterministically, so that every run has the same order.
func (p *packet) before(q *packet) bool {
	if p.due != q.due {
		return p.due < q.due
	}
	return cmp.Or(cmp.Compare(p.to.name, q.to.name), cmp.Compare(p.from.name, q.from.name), cmp.Compare(p.seq, q.seq)) < 0
}

// enqueue adds a packet to the queue, and wakes Run if the packet is the next one due.
func (n *Network) enqueue(p *packet) {
	heap.Push(&n.queue, p)
	if p.due < n.nextDue {
		n.nextDue = p.due
		wait.Notify(n.wake)
	}
}

// packetHeap implements heap.Interface, with the packet that is due next on top.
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

// Listen binds addr for the named node. An older port with the same address is dead from then on.
func (n *Network) Listen(name string, addr netip.AddrPort) *Port {
	n.mu.Lock()
	defer n.mu.Unlock()
	if old := n.ports[addr]; old != nil {
		old.dead = true
	}
	p := &Port{
		network: n, name: name, addrPort: addr, addr: net.UDPAddrFromAddrPort(addr),
		wakeReader: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	n.ports[addr] = p
	return p
}
