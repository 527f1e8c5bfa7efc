package stream

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"weir/stream/wire"
)

// How a role sends where roles ahead gather. The outputs of a record leave together, when its handler has returned: only then is it
// known how many there are, and an attempt that failed leaves none behind. Where there are none, or none for one of the ways, a void
// goes instead.

// place says where an output comes among those of its parent.
type place struct {
	counted bool  // the other fields are set
	of      trail // of the parent; nil: it has none
	root    bool  // the output is a root, and has no parent
	none    bool  // there is no output: only voids go
	void    byte  // what goes by ways to which the output does not go
	n       int   // from 0
	last    bool
	settled []bool // by way: an output of the parent is acked; nil: there is no other
	must    bool   // the copy that is sent goes also where its edge was closed
}

// fan is the copies of an output. Their trails are parts of one buffer.
type fan struct {
	copies []copyOf
	trails trail
}

var fans = sync.Pool{New: func() any { return new(fan) }}

// copyOf is an output on its way to one edge.
type copyOf struct {
	e       *outEdge
	way     int // of the edge: a change may take it away
	trail   trail
	void    bool
	must    bool // it goes by an edge that a change took away
	settled *bool
}

// ways is what an outlet knows of the ways to roles that gather.
type ways struct {
	count int
	ports []string // that have edges of them
}

// findWays notes the ways of the edges; the caller has mu.
func (o *Outlet) findWays() {
	w := new(ways)
	for _, e := range o.edges {
		if e.trail.Way > 0 && !slices.Contains(w.ports, e.edge.Port) {
			w.ports = append(w.ports, e.edge.Port)
		}
		w.count = max(w.count, e.trail.Way)
	}
	o.ways.Store(w)
}

// awaitShare waits until the outlet pins no more than its share, and no node ahead is overdrawn. A tap reads on only then: where roles
// ahead gather, an edge takes records beyond the memory, since they may be those that others wait for.
func (o *Outlet) awaitShare(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for o.pinned > o.cfg.Share && slices.ContainsFunc(o.edges, func(e *outEdge) bool { return e.inflight > 0 }) || o.overdrawnAheadLocked() {
		if err := o.wait(ctx, 0, o.cfg.Budget.freed()); err != nil {
			return err
		}
	}
	return nil
}

// overdrawn reports whether this node, or one ahead, holds more than its memory of records that wait for others. The outlet may be nil.
func (o *Outlet) overdrawn() bool {
	if o == nil || o.ways.Load().count == 0 {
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

// emitTrailed hands on an output, and the voids that go with it.
func (o *Outlet) emitTrailed(ctx context.Context, it *item) error {
	for it.at.of != nil && o.ways.Load().count == 0 { // the node before this one has heard of a change first
		o.cfg.Hooks.Sometimes("a record with a trail waits for the change that gave it one")
		if err := o.wait(ctx, 0, o.cfg.Budget.freed()); err != nil {
			return err
		}
	}
	f := fans.Get().(*fan)
	defer fans.Put(f)
	for {
		o.fanOut(f, it)
		if len(f.copies) > 0 {
			sent, err := o.emitCopies(ctx, f.copies, it)
			if err != nil {
				return err
			}
			if !sent { // its edge was closed before: others may have taken its place
				continue
			}
		}
		if !it.at.none && !o.emitLossy(it, wire.RecordBytes(&it.rec)) && len(f.copies) == 0 {
			return o.noEdge(it.port)
		}
		return nil
	}
}

// emitCopies hands on the copies of an output. It reports false where the edge of the first was closed before.
func (o *Outlet) emitCopies(ctx context.Context, copies []copyOf, it *item) (bool, error) {
	out := it.rec
	defer func() { it.rec = out }()
	for i, c := range copies {
		it.rec, it.settled, it.at.must = out, c.settled, c.must
		it.rec.Trail = c.trail
		if c.void && (!it.at.none || out.Body == nil) {
			it.rec.Body = []byte(o.cfg.Role)
		}
		if c.void {
			it.rec.Key, it.rec.Header = nil, nil
		}
		sent, err := o.emitCopy(ctx, c.e, it)
		if err == nil && !sent && i > 0 {
			err = o.emitInstead(ctx, c, it)
		} else if !sent {
			return false, err
		}
		if err != nil {
			return false, err
		}
	}
	return true, nil
}

// emitInstead hands on a void for a copy whose edge was closed, since the other copies name it. Any edge of the way leads there.
func (o *Outlet) emitInstead(ctx context.Context, gone copyOf, it *item) error {
	if gone.way == 0 {
		return nil
	}
	o.cfg.Hooks.Sometimes("a branch is gone before its copy of a record was sent")
	it.rec.Key, it.rec.Header, it.rec.Body = nil, nil, []byte(gone.e.edge.To)
	it.rec.Trail = trail(it.rec.Trail).become(voidGone)
	e := gone.e
	for _, other := range o.edges {
		if other.trail.Way == gone.way && !other.closed {
			e = other
		}
	}
	it.at.must = true
	_, err := o.emitCopy(ctx, e, it)
	return err
}

// emitCopy hands on an output on one edge. It reports false if the edge was closed before, unless the copy must go there.
func (o *Outlet) emitCopy(ctx context.Context, e *outEdge, it *item) (bool, error) {
	if e.keyed != nil {
		return o.emitKeyed(ctx, e, it)
	}
	need := wire.RecordBytes(&it.rec)
	s, err := o.awaitLink(ctx, e, need, it.at.must)
	if s == nil {
		return false, err
	}
	o.push(s, it, need)
	return true, nil
}

// fanOut finds the copies of an item.
func (o *Outlet) fanOut(f *fan, it *item) {
	f.copies, f.trails = f.copies[:0], f.trails[:0]
	// What is on its way to a merge that a change of the graph has cut off goes on by the old edges.
	old := it.at.of != nil && !it.at.root && !slices.ContainsFunc(o.edges, func(e *outEdge) bool { return e.trail.Way > 0 && !e.old() })
	for way := 1; way <= o.ways.Load().count; way++ {
		from := len(f.copies)
		if !it.at.none {
			f.add(o, way, old, &it.port)
		}
		void := len(f.copies) == from
		if void {
			f.add(o, way, old, nil)
		}
		if len(f.copies) > from && !f.trace(it, void, f.copies[from:]) {
			f.copies = f.copies[:from]
		}
	}
	if !old && !it.at.none && !(o.split() && len(f.copies) > 0) {
		f.add(o, 0, false, &it.port)
	}
}

// old reports whether a change took the edge or its trail away.
func (e *outEdge) old() bool { return e.closed || e.trail.Lost }

// add adds a copy for each edge of a way, at one port or at all. With split, there is one. What goes on by the old edges takes those
// that have lost their trail for what they were. To all else they have none.
func (f *fan) add(o *Outlet, way int, old bool, port *string) {
	for _, e := range o.edges {
		of, may := e.trail.Way, e.old() == old || o.cfg.Hooks.Has(BugOldEdges)
		if !old && e.trail.Lost {
			of, may = 0, !e.closed
		}
		if of != way || !may || port != nil && e.edge.Port != *port || e.lossy != nil {
			continue
		}
		f.copies = append(f.copies, copyOf{e: e, way: way, must: e.closed})
		if o.split() {
			return
		}
	}
}

// trace gives the copies for one way their trails. It reports false for voids that nobody waits for.
func (f *fan) trace(it *item, void bool, cs []copyOf) bool {
	at, edge := &it.at, cs[0].e.trail
	inside, what := edge.Inside && at.of != nil, byte(0)
	if void {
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
	var settled *bool
	switch {
	case inside && (len(cs) > 1 || !at.last || at.n > 0):
		if len(at.settled) < edge.Way {
			at.settled = make([]bool, edge.Way)
		}
		settled = &at.settled[edge.Way-1]
	case len(cs) > 1:
		settled = new(bool)
	}
	for i := range cs {
		start, last := len(f.trails), i == len(cs)-1
		t := append(f.trails, what)
		if inside {
			t = append(t, at.of[1:]...)
			t[start] |= at.of[0] & trailOuter
			if !at.root {
				t = t.step(at.n, at.last)
			}
		}
		if edge.Fork {
			t = t.fork(it.rec.Path).step(i, last)
		} else if len(cs) > 1 {
			t = t.step(i, last)
		}
		f.trails = t
		cs[i].trail, cs[i].void, cs[i].settled = t[start:len(t):len(t)], void, settled
	}
	return true
}

// keep keeps an output until the handler returns. The caller has the batch's mu.
func (e *emitter) keep(o *Out) error {
	most := int(e.b.outlet.cfg.Budget.max / gatherShare)
	if e.keptBytes += len(o.Body) + waitingBytes; e.keptBytes > most {
		return Poison(fmt.Errorf("amplification: its outputs have more than %d bytes, a fourth of the memory, before a merge or an order: %s",
			most, lessAmplified))
	}
	if e.has {
		e.kept = append(e.kept, e.held)
		e.buf = nil // the kept output has it
	}
	e.hold(o)
	return nil
}

// placed appends the outputs of a record, with their places, or a void.
func (e *emitter) placed(items []item) []item {
	if e.has {
		e.kept = append(e.kept, e.held)
	}
	ways := e.b.outlet.ways.Load()
	counts := func(o *Out) bool { return ways.count == 0 || slices.Contains(ways.ports, o.Port) }
	total := 0
	for i := range e.kept {
		if counts(&e.kept[i]) {
			total++
		}
	}
	var settled []bool
	if total > 1 {
		settled = make([]bool, ways.count)
	}
	n := 0
	for i := range e.kept {
		it := e.item(&e.kept[i], i, i == len(e.kept)-1)
		if counts(&e.kept[i]) {
			it.at = place{counted: true, of: e.trail, void: voidNothing, n: n, last: n == total-1, settled: settled}
			n++
		}
		items = append(items, it)
	}
	if total == 0 && e.trail != nil && !e.b.outlet.cfg.Hooks.Has(BugNoVoid) {
		it := e.item(&Out{}, 0, true)
		it.at = place{counted: true, of: e.trail, none: true, void: voidNothing, last: true}
		items = append(items, it)
	}
	return items
}
