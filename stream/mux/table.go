package mux

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/topology"
)

// place is where a connection belongs: the index-th of a class to a node. One connection has it,
// whoever dialled.
type place struct {
	id    topology.NodeID
	class class
	index uint32
}

// target is what is dialled: a place whose node may be unknown, at an address.
type target struct {
	id    topology.NodeID // "": any node of the cluster
	addr  string          // host:port
	class class
	index uint32
}

// dial is one under way; c and err are set before done is closed.
type dial struct {
	done chan struct{}
	met  chan struct{} // It is closed when a connection has the place, perhaps one that the peer has dialled.
	c    *conn
	err  error
}

// table holds the connections that are up, and the dials under way.
type table struct {
	self topology.NodeID

	mu     sync.Mutex
	live   map[place]*conn    // those that new streams use
	all    map[*conn]struct{} // live, and those that drain
	dials  map[target]*dial
	closed bool
}

func newTable(self topology.NodeID) *table {
	return &table{
		self:  self,
		live:  make(map[place]*conn),
		all:   make(map[*conn]struct{}),
		dials: make(map[target]*dial),
	}
}

// find returns the live connection for a target, or nil.
func (t *table) find(to target) *conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.findLocked(to)
}

func (t *table) findLocked(to target) *conn {
	if to.id != "" {
		if c := t.live[place{to.id, to.class, to.index}]; c != nil && !c.gone() {
			return c
		}
		return nil
	}
	for p, c := range t.live {
		if p.class == to.class && p.index == to.index && (c.peer.Addr == to.addr || c.dialled == to.addr) && !c.gone() {
			return c
		}
	}
	return nil
}

// begin returns a live connection, or the dial to wait for and whether the caller must carry it out.
func (t *table) begin(to target) (c *conn, d *dial, mine bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.findLocked(to); c != nil {
		return c, nil, false
	}
	if d := t.dials[to]; d != nil {
		return nil, d, false
	}
	d = &dial{done: make(chan struct{}), met: make(chan struct{})}
	t.dials[to] = d
	return nil, d, true
}

// end tells those who wait how a dial went.
func (t *table) end(to target, d *dial, c *conn, err error) {
	t.mu.Lock()
	delete(t.dials, to)
	t.mu.Unlock()
	d.c, d.err = c, err
	close(d.done)
}

// add gives c its place. It returns the connections to earlier starts of the node, which the caller closes at once, and the
// connection that lost the place, which the caller drains: the old one, or c.
func (t *table) add(c *conn) (closing []*conn, draining *conn, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return nil, nil, ErrClosed
	}
	if n := len(t.ofLocked(c.peer.ID, c.peer.Boot)); n >= connsMax {
		return nil, nil, fmt.Errorf("%w: %d connections to one node", ErrProtocol, n+1)
	}
	for other := range t.all {
		switch {
		case other.peer.ID != c.peer.ID || other.gone():
		case other.peer.Boot > c.peer.Boot:
			return nil, nil, ErrOldBoot
		case other.peer.Boot < c.peer.Boot:
			closing = append(closing, other)
		}
	}
	for to, d := range t.dials {
		if (place{to.id, to.class, to.index}) == c.place && !wait.Poll(d.met) {
			close(d.met)
		}
	}
	old := t.live[c.place]
	if old == nil || old.gone() {
		t.live[c.place], t.all[c] = c, struct{}{}
		return closing, nil, nil
	}
	switch outcomeOf(t.self < c.place.id, old.origin(), c.origin()) {
	case supersede:
		t.live[c.place], t.all[c] = c, struct{}{}
		return closing, nil, nil
	case replace:
		t.live[c.place], t.all[c] = c, struct{}{}
		return nil, old, nil
	case retire:
		t.all[c] = struct{}{}
		return nil, c, nil
	}
	return nil, nil, ErrOldBoot
}

// remove forgets a connection that is gone.
func (t *table) remove(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.all, c)
	if t.live[c.place] == c {
		delete(t.live, c.place)
	}
}

// unseat takes a connection's place from it, so that new streams use another.
func (t *table) unseat(c *conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.live[c.place] == c {
		delete(t.live, c.place)
	}
}

// of returns every connection to a node's start, 0: to any start, drained ones too.
func (t *table) of(id topology.NodeID, boot uint64) []*conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ofLocked(id, boot)
}

func (t *table) ofLocked(id topology.NodeID, boot uint64) []*conn {
	var cs []*conn
	for c := range t.all {
		if c.peer.ID == id && (c.peer.Boot == boot || boot == 0) {
			cs = append(cs, c)
		}
	}
	return cs
}

func (t *table) peers() []Peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	byID := make(map[topology.NodeID]Peer)
	for _, c := range t.live {
		if p, seen := byID[c.peer.ID]; !c.gone() && (!seen || p.Epoch < c.peer.Epoch) {
			byID[c.peer.ID] = c.peer
		}
	}
	return slices.AppendSeq(make([]Peer, 0, len(byID)), maps.Values(byID))
}

// every returns all connections, drained ones too.
func (t *table) every() []*conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.all))
}

// ofLinks returns the connections that carry links.
func (t *table) ofLinks() (conns []*conn) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for c := range t.all {
		if c.place.class == classData {
			conns = append(conns, c)
		}
	}
	return conns
}

// close takes no more connections; those that are there end with Run.
func (t *table) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
}

// origin is what decides between two connections of one place.
type origin struct {
	boot   uint64 // of the peer
	ours   bool   // dialled by us
	serial uint64 // of the dial, counted by the dialler
}

// outcome is what becomes of two connections that have one place.
type outcome int

const (
	supersede outcome = iota // the new one stays, the old peer is no more
	replace                  // the new one stays, the old one drains
	retire                   // the old one stays, the new one drains
	refuse                   // the new one is of a peer that is no more
)

// outcomeOf decides between two connections of one place. It is pure, and both ends come to the same outcome, whatever
// the order in which they saw the connections. A later start of the peer wins. Of two connections dialled from both sides,
// the one dialled by the lower node id wins. Of two dialled from one side, the later one wins. weAreLower says that our id
// is the lower one.
func outcomeOf(weAreLower bool, old, new origin) outcome {
	switch {
	case new.boot > old.boot:
		return supersede
	case new.boot < old.boot:
		return refuse
	case new.ours != old.ours && new.ours == weAreLower:
		return replace
	case new.ours != old.ours:
		return retire
	case new.serial > old.serial:
		return replace
	}
	return retire
}
