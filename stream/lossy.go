package stream

import (
	"slices"
	"sync/atomic"

	"weir/stream/wire"
	"weir/topology"
)

// How an outlet sends on a lossy edge. No emitter waits for it, and no input waits for its acks. A record that no link takes waits with
// some others; where there are too many, one is dropped. A record whose link ends is dropped too. One that a handler refused goes on as
// on any edge.

const (
	// lossyWaitMax is how many records of a lossy edge may wait for a link, and how many that came back. They bridge the time until a new
	// link has credit.
	lossyWaitMax = 256
	// lossyShare is the part of the outlet's memory that all lossy edges may pin, so that stopped ones leave the others room.
	lossyShare = 4
)

// lossyEdge is what an outlet knows of a lossy edge. The outlet's mu guards it.
type lossyEdge struct {
	drops    topology.Lossy
	t        tree  // stands for the inputs of all records, which do not wait
	bytes    int64 // pinned by records that wait for a link
	full     bool  // there was no room for the last record, or is none for the next, and no link has changed since
	oldest   int   // the index of the record that has waited longest, while it is full
	replaced bool  // some records that wait are not decoded
	dropped  uint64
}

// setLossy makes an edge that opens lossy, or not. If the edge was otherwise before, nothing is in flight on it.
func (e *outEdge) setLossy(drops topology.Lossy) {
	switch {
	case drops == "":
		e.lossy = nil
	case e.lossy == nil || e.lossy.drops != drops:
		e.lossy = &lossyEdge{drops: drops, t: tree{left: 1}} // left never reaches 0
	}
}

// dropAll drops all records of a lossy edge that are not acked. So a stopped branch does not keep its edge from ending.
func (o *Outlet) dropAll(e *outEdge) {
	o.lose(e, e.held())
	for _, u := range slices.Concat(e.unassigned, e.nacked, e.retries) {
		o.pin(-int64(cap(u.c.buf)))
	}
	e.unassigned, e.nacked, e.retries = nil, nil, nil
	l := e.lossy
	l.bytes, l.full, l.oldest, l.replaced = 0, false, 0, false
	for _, s := range e.senders {
		for s.win.records > 0 {
			s.cancel(s.win.base)
		}
	}
}

// lose counts records as dropped, which were noted before.
func (o *Outlet) lose(e *outEdge, n int) {
	atomic.AddInt32(&e.lossy.t.left, -int32(n))
	o.dropped(e, n)
}

// dropped counts records as dropped. It is short enough to be inlined.
func (o *Outlet) dropped(e *outEdge, n int) {
	e.lossy.dropped += uint64(n)
	if o.cfg.Hooks != nil {
		o.watchDropped(e, n)
	}
}

// emitLossy hands an item to the lossy edges of its port. It reports false where there is none.
func (o *Outlet) emitLossy(it *item, need int) (sent bool) {
	for _, e := range o.lossy {
		if e.edge.Port != it.port {
			continue
		}
		sent = true
		l := e.lossy
		if l.full && (l.drops == topology.LossyNewest || l.replace(e, &it.rec, need)) { // each record of a stopped branch comes here
			e.records++
			o.dropped(e, 1)
			continue
		}
		e.note(&it.rec, &l.t)
		if s := o.best(e, need); s != nil {
			o.place(s, &it.rec, parent{t: &l.t}, need)
		} else {
			o.holdLossy(e, &it.rec, need)
		}
	}
	return sent
}

// holdLossy keeps a record until a link takes it. Where there is no room, it drops the record, or those that have waited longest.
func (o *Outlet) holdLossy(e *outEdge, r *wire.Record, need int) {
	l := e.lossy
	l.sort(e)
	fits := func() bool { return len(e.unassigned) < lossyWaitMax && o.lossyFits(e, int64(wire.BatchPrefix+need)) }
	for l.drops == topology.LossyOldest && len(e.unassigned) > 0 && !fits() {
		size := int64(cap(e.unassigned[0].c.buf))
		o.pin(-size)
		l.shift(e, size)
		o.lose(e, 1)
	}
	if !fits() {
		l.full = true
		o.lose(e, 1)
		return
	}
	u := o.keepCopy(r, parent{t: &l.t})
	u.fresh = true
	l.bytes += int64(cap(u.c.buf))
	e.unassigned = append(e.unassigned, u)
	l.full = len(e.unassigned) == lossyWaitMax
}

// replace puts a record in the place of the one that has waited longest, and into its buffer. It reports false where the buffer is too small.
func (l *lossyEdge) replace(e *outEdge, r *wire.Record, need int) bool {
	if len(e.unassigned) < lossyWaitMax {
		return false
	}
	u := &e.unassigned[l.oldest]
	if cap(u.c.buf) < wire.BatchPrefix+need {
		return false
	}
	u.c.rewrite(r)
	l.replaced = true
	l.oldest = (l.oldest + 1) % lossyWaitMax
	return true
}

// sort puts the records that wait back into their order, and decodes those that have replaced others.
func (l *lossyEdge) sort(e *outEdge) {
	if !l.replaced {
		return
	}
	e.unassigned = slices.Concat(e.unassigned[l.oldest:], e.unassigned[:l.oldest])
	l.oldest, l.replaced = 0, false
	for i := range e.unassigned {
		if u := &e.unassigned[i]; u.c.found == 0 {
			u.c.find(0, &u.rec)
		}
	}
}

// shift takes the record out that has waited longest, which pinned so many bytes.
func (l *lossyEdge) shift(e *outEdge, bytes int64) {
	l.bytes -= bytes
	e.unassigned[0] = unassigned{} // it pins no buffer
	e.unassigned = e.unassigned[1:]
}

// adoptLossy gives waiting records to links, as far as these can take them.
func (o *Outlet) adoptLossy(e *outEdge) {
	e.lossy.full = false
	e.lossy.sort(e)
	for len(e.unassigned) > 0 {
		size := int64(cap(e.unassigned[0].c.buf))
		if !o.adoptOne(e, &e.unassigned[0]) {
			return
		}
		e.lossy.shift(e, size)
	}
}

// lossyFits reports whether a lossy edge may pin size bytes more for what is on its links or waits for one.
func (o *Outlet) lossyFits(e *outEdge, size int64) bool {
	pinned := e.lossy.bytes + size
	for _, s := range e.senders {
		pinned += s.pinned
	}
	return pinned <= o.lossyBytesMax() && o.room(size)
}

// lossyBytesMax is how many bytes a lossy edge may pin.
func (o *Outlet) lossyBytesMax() int64 { return o.cfg.Share / lossyShare / int64(max(len(o.lossy), 1)) }

// losesNacked reports whether an edge drops a record that a handler refused, since too many of them wait.
func (o *Outlet) losesNacked(e *outEdge, code wire.Code) bool {
	if e.lossy == nil || code == wire.CodeStop {
		return false
	}
	pinned := int64(0)
	for _, u := range slices.Concat(e.nacked, e.retries) {
		pinned += int64(cap(u.c.buf))
	}
	return e.kept() >= lossyWaitMax || pinned >= o.lossyBytesMax()
}

// loseLink drops the records of a link that has ended.
func (o *Outlet) loseLink(s *Sender) {
	s.e.inflight -= s.win.records
	o.lose(s.e, s.win.records)
	o.charge(s, -s.pinned)
	o.adopt(s.e)
	o.wake()
}
