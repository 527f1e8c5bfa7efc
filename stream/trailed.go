package stream

import (
	"context"
	"slices"
	"time"

	"github.com/zeebo/xxh3"

	"weir/stream/wire"
)

// How a role sends where roles ahead gather. The outputs of a record leave together, when its handler has returned: only then is it
// known how many there are, and an attempt that failed leaves none behind. Where there are none, or none for one of the ways, a void
// goes instead. The copies of an output leave at one moment, when all their edges can take them. So no change of the graph comes between them.

// place says where an output comes among those of its parent. The zero value is that of an output which no role ahead waits for.
type place struct {
	of       trail // of the parent; nil: it has none
	note     trail // the steps of its note
	root     bool  // the output is a root, and has no parent
	none     bool  // there is no output: only voids go
	void     byte  // what goes by ways to which the output does not go
	n        int   // from 0
	last     bool
	family   *family // nil: the parent has no other output, and its ways need not know of each other
	onlyWays bool    // the edges without trails have their copies already
}

// family is what the outputs of one parent have in common.
type family struct {
	ports    []string             // at which they leave
	shape    uint64               // a hash of them all, in their order
	siblings map[string]*siblings // by Trail.For
	of       trail                // of the parent, where there are several ways and others wait for it; else nil
	told     time.Time            // when tellBeside last sent voids, or first looked
	wait     time.Duration        // from then until it does so again
}

func newFamily() *family { return &family{siblings: make(map[string]*siblings)} }

// add notes the next output.
func (f *family) add(it *item) {
	f.shape = xxh3.HashSeed(it.rec.Body, xxh3.HashStringSeed(it.port, f.shape))
	if !slices.Contains(f.ports, it.port) {
		f.ports = append(f.ports, it.port)
	}
}

// elsewhere is the body of a void that only fills a place: its output went another way, and other outputs of the parent go this one. No
// role has this name.
const elsewhere = "."

// fan is the copies of an output. Their trails are parts of one buffer.
type fan struct {
	copies []copyOf
	trails trail
}

// copyOf is an output on its way to one edge.
type copyOf struct {
	e        *outEdge
	link     *Sender // takes it; nil: the edge has a key
	trail    trail
	void     []byte // the body of a void; nil: the copy is a record
	siblings *siblings
}

// ways is what an outlet knows of the ways to roles that gather.
type ways struct {
	count int
	ports []string // that have edges of them
	cut   bool     // one of these edges may make a record of each line
}

// findWays notes the ways of the open edges; the caller has mu.
func (o *Outlet) findWays() {
	w := new(ways)
	for _, e := range o.open {
		if e.trail.Way > 0 && !slices.Contains(w.ports, e.edge.Port) {
			w.ports = append(w.ports, e.edge.Port)
		}
		w.cut = w.cut || e.trail.Way > 0 && e.keyed != nil && e.keyed.key.OfLines()
		w.count = max(w.count, e.trail.Way)
	}
	o.ways.Store(w)
}

// gathered reports whether roles ahead gather. The outlet may be nil.
func (o *Outlet) gathered() bool { return o != nil && o.ways.Load().count > 0 }

// awaitShare waits until the outlet pins no more than its share, and no node ahead is overdrawn. A tap reads on only then: where roles
// ahead gather, an edge takes records beyond the memory, since they may be those that others wait for.
func (o *Outlet) awaitShare(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	awaited := func(e *outEdge) bool { return e.inflight > 0 && e.lossy == nil }
	for o.pinned > o.cfg.Share && slices.ContainsFunc(o.edges, awaited) || o.overdrawnAheadLocked() {
		if err := o.wait(ctx, 0, o.cfg.Budget.freed()); err != nil {
			return err
		}
	}
	return nil
}

// overdrawn reports whether this node, or one ahead, holds more than its memory of records that wait for others. The outlet may be nil.
func (o *Outlet) overdrawn() bool {
	if !o.gathered() {
		return false
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	parks := func(e *outEdge) bool { return e.parked > 0 }
	return o.cfg.Budget.Held() > o.cfg.Budget.max && slices.ContainsFunc(o.edges, parks) || o.overdrawnAheadLocked()
}

// overdrawnAheadLocked counts only links with records in flight. So a tap whose records are all acked always reads on.
func (o *Outlet) overdrawnAheadLocked() bool {
	for _, e := range o.edges {
		for _, s := range e.senders {
			if s.overdrawn && s.win.records > 0 && e.lossy == nil {
				return true
			}
		}
	}
	return false
}

// emitTrailed hands on an output, and the voids that go with it. It waits until all their edges can take them.
func (o *Outlet) emitTrailed(ctx context.Context, it *item) error {
	for {
		freed := o.cfg.Budget.freed()
		busy, err := o.offerTrailed(it)
		if busy == nil {
			return err
		}
		busy.waiting++
		err = o.wait(ctx, wire.RecordBytes(&it.rec), freed)
		busy.waiting--
		if err != nil {
			return err
		}
	}
}

// offerTrailed hands on all copies of an output. If an edge cannot take its copy now, it hands on none, and returns that edge.
func (o *Outlet) offerTrailed(it *item) (busy *outEdge, err error) {
	o.fanOut(&o.fan, it)
	if busy := o.offerCopies(o.fan.copies, it); busy != nil {
		return busy, nil
	}
	if !it.at.none && !it.at.onlyWays && !o.emitLossy(it, wire.RecordBytes(&it.rec)) && len(o.fan.copies) == 0 {
		return nil, o.noEdge(it.port)
	}
	return nil, nil
}

// offerCopies hands on all of these copies, or returns an edge that cannot take its copy now.
func (o *Outlet) offerCopies(copies []copyOf, it *item) (busy *outEdge) {
	for i := range copies {
		c := &copies[i]
		r := c.record(it)
		if need := wire.RecordBytes(&r); c.e.keyed == nil {
			if c.link = o.best(c.e, need); c.link == nil {
				return c.e
			}
		} else if len(c.e.senders) == 0 || !c.e.keyed.admits(o, need) {
			return c.e
		}
	}
	for i := range copies { // the second edge may go beyond the memory that both looked at
		c := &copies[i]
		out := item{rec: c.record(it), parent: parent{it.t, c.siblings}}
		if c.link != nil {
			o.push(c.link, &out, wire.RecordBytes(&out.rec))
		} else {
			o.offerKeyed(c.e, &out)
		}
	}
	return nil
}

// record returns the record that a copy is.
func (c *copyOf) record(it *item) wire.Record {
	r := it.rec
	r.Trail = c.trail
	if c.void != nil {
		r.Key, r.Header, r.At, r.Body = nil, nil, "", c.void
	}
	return r
}

// voidFor returns the body of the void that goes by a way instead of an item. It names the role that gave nothing.
func (o *Outlet) voidFor(way int, it *item) []byte {
	getsAnother := func(e *outEdge) bool { return e.trail.Way == way && slices.Contains(it.at.family.ports, e.edge.Port) }
	switch {
	case it.at.none && it.rec.Body != nil:
		return it.rec.Body
	case it.at.family != nil && slices.ContainsFunc(o.open, getsAnother):
		return []byte(elsewhere)
	}
	return []byte(o.cfg.Role)
}

// fanOut finds the copies of an item.
func (o *Outlet) fanOut(f *fan, it *item) {
	f.copies, f.trails = f.copies[:0], f.trails[:0]
	if at := &it.at; o.ways.Load().count > 1 && !at.of.steps().alone() && at.void%voidAbove != voidDone {
		if at.family == nil {
			at.family = newFamily()
		}
		at.family.of = append(at.family.of[:0], at.of...)
	}
	for way := 1; way <= o.ways.Load().count; way++ {
		from := len(f.copies)
		if !it.at.none {
			f.add(o, way, &it.port)
		}
		var void []byte
		if len(f.copies) == from {
			void = o.voidFor(way, it)
			f.add(o, way, nil)
		}
		if cs := f.copies[from:]; len(cs) > 0 && !f.trace(it, void, cs, o.shapeOf(cs)) {
			f.copies = f.copies[:from]
		}
	}
	if !it.at.none && !it.at.onlyWays { // with split, the edges of a port are all of one way, or of none
		f.add(o, 0, &it.port)
	}
}

// add adds a copy for each edge of a way, at one port or at all. With split, there is one.
func (f *fan) add(o *Outlet, way int, port *string) {
	for _, e := range o.open {
		if e.trail.Way != way || port != nil && e.edge.Port != *port || e.lossy != nil {
			continue
		}
		f.copies = append(f.copies, copyOf{e: e})
		if o.split() {
			return
		}
	}
}

// shapeOf returns a hash of the roles that get copies, and of their order.
func (o *Outlet) shapeOf(cs []copyOf) (hash uint64) {
	if len(cs) == 1 || o.cfg.Hooks.Has(BugNoShape) {
		return 0
	}
	for i := range cs {
		hash = xxh3.HashStringSeed(cs[i].e.edge.To, hash)
	}
	return hash
}

// trace gives the copies for one way their trails. It reports false for voids that nobody waits for.
func (f *fan) trace(it *item, void []byte, cs []copyOf, shape uint64) bool {
	at, edge := &it.at, cs[0].e.trail
	inside, what := edge.For != "" && at.of != nil, byte(0)
	if void != nil {
		if !inside {
			return false
		}
		if what = at.void; edge.Fork {
			what += voidAbove
		}
	}
	if !inside && !edge.Fork {
		return true
	}
	var together *siblings
	if inside && at.family != nil {
		if together = at.family.siblings[edge.For]; together == nil {
			together = &siblings{family: at.family}
			at.family.siblings[edge.For] = together
		}
	}
	if edge.Fork || together == nil && len(cs) > 1 {
		together = &siblings{fork: edge.Fork, outer: together}
	}
	var content uint64
	if len(cs) > 1 && !at.root { // a root is the same at each attempt
		content = xxh3.Hash(it.rec.Body)
	}
	for i := range cs {
		start, last := len(f.trails), i == len(cs)-1
		t := append(f.trails, what)
		if inside {
			t = append(t, at.of[1:]...)
			t[start] |= at.of[0] & trailOuter
			if at.n > 0 || !at.last {
				t = t.shape(at.family.shape)
			}
			if !at.root {
				t = append(t.step(at.n, at.last), at.note...)
			}
		}
		if edge.Fork {
			t = t.fork(it.rec.Path).shape(content)
		}
		if len(cs) > 1 {
			t = t.shape(shape^content).step(i, last)
		}
		f.trails = t
		cs[i].trail, cs[i].void, cs[i].siblings = t[start:len(t):len(t)], void, together
	}
	return true
}
