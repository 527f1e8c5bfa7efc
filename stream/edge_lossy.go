package stream

import (
	"context"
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

// lossyEdge picks links as a plain edge does, but drops records instead of waiting. Each record that it takes is in the end either
// acked or counted in dropped. The outlet's mu guards it.
type lossyEdge struct {
	e        *outEdge
	drops    topology.Lossy
	t        tree  // stands for the inputs of all records, which do not wait
	bytes    int64 // pinned by records that wait for a link
	full     bool  // there was no room for the last record, or is none for the next, and no link has changed since
	oldest   int   // the index of the record that has waited longest, while it is full
	replaced bool  // some records that wait are not decoded
	dropped  uint64
}

// lossyEdges is the open lossy edges of an outlet. They get an item after the other edges of its port.
type lossyEdges []*lossyEdge

// offer hands an item to the lossy edges of its port. It reports false where there is none.
func (ls lossyEdges) offer(it *item) (sent bool) {
	for _, l := range ls {
		if l.e.edge.Port == it.port {
			r := l.e.copyOf(it.rec)
			l.take(&r)
			sent = true
		}
	}
	return sent
}

func (l *lossyEdge) emitRecord(_ context.Context, r wire.Record, _ parent) (bool, error) {
	l.take(&r)
	return true, nil
}

func (l *lossyEdge) reserveRoom(int, bool) bool          { return true }
func (l *lossyEdge) offerRecord(r wire.Record, _ parent) { l.take(&r) }

// take puts a record on a link, keeps it for one, or drops it. Its input does not wait for it.
func (l *lossyEdge) take(r *wire.Record) {
	if l.full && (l.drops == topology.LossyNewest || l.replace(r)) { // each record of a stopped branch comes here
		l.e.records++
		l.count(1)
		return
	}
	need := wire.RecordBytes(r)
	l.e.note(r, &l.t)
	if s := l.e.plain.best(need); s != nil {
		s.place(r, parent{t: &l.t}, need)
	} else {
		l.hold(r, need)
	}
}

// senderEnded drops the link's records.
func (l *lossyEdge) senderEnded(s *Sender, _ bool) {
	l.e.inflight -= s.win.records
	l.lose(s.win.records)
	s.charge(-s.pinned)
}

// dropAll drops all records of a lossy edge that are not acked. So a stopped branch does not keep its edge from ending.
func (l *lossyEdge) dropAll() {
	e, p := l.e, &l.e.plain
	l.lose(e.held())
	for _, u := range slices.Concat(p.unassigned, p.nacked, p.retries) {
		l.e.o.pin(-int64(cap(u.c.buf)))
	}
	p.unassigned, p.nacked, p.retries = nil, nil, nil
	l.bytes, l.full, l.oldest, l.replaced = 0, false, 0, false
	for _, s := range e.senders {
		for s.win.records > 0 {
			s.cancel(s.win.base)
		}
	}
}

// lose counts records as dropped, which were noted before.
func (l *lossyEdge) lose(n int) {
	atomic.AddInt32(&l.t.left, -int32(n))
	l.count(n)
}

// count counts records as dropped. It is short enough to be inlined.
func (l *lossyEdge) count(n int) {
	l.dropped += uint64(n)
	if l.e.o.cfg.Hooks != nil {
		l.watchDropped(n)
	}
}

// hold keeps a record until a link takes it. Where there is no room, it drops the record, or those that have waited longest.
func (l *lossyEdge) hold(r *wire.Record, need int) {
	p := &l.e.plain
	l.sort()
	fits := func() bool { return len(p.unassigned) < lossyWaitMax && l.mayPin(int64(wire.BatchPrefix+need)) }
	for l.drops == topology.LossyOldest && len(p.unassigned) > 0 && !fits() {
		size := int64(cap(p.unassigned[0].c.buf))
		l.e.o.pin(-size)
		l.shift(size)
		l.lose(1)
	}
	if !fits() {
		l.full = true
		l.lose(1)
		return
	}
	u := l.e.o.keepCopy(r, parent{t: &l.t})
	l.bytes += int64(cap(u.c.buf))
	p.unassigned = append(p.unassigned, u)
	l.full = len(p.unassigned) == lossyWaitMax
}

// replace puts a record in the place of the one that has waited longest, and into its buffer. It reports false where the buffer is too small.
func (l *lossyEdge) replace(r *wire.Record) bool {
	p := &l.e.plain
	if len(p.unassigned) < lossyWaitMax {
		return false
	}
	u := &p.unassigned[l.oldest]
	if cap(u.c.buf) < wire.BatchPrefix+wire.RecordBytes(r) {
		return false
	}
	u.c.rewrite(r)
	l.replaced = true
	l.oldest = (l.oldest + 1) % lossyWaitMax
	return true
}

// sort puts the records that wait back into their order, and decodes those that have replaced others.
func (l *lossyEdge) sort() {
	p := &l.e.plain
	if !l.replaced {
		return
	}
	p.unassigned = slices.Concat(p.unassigned[l.oldest:], p.unassigned[:l.oldest])
	l.oldest, l.replaced = 0, false
	for i := range p.unassigned {
		if u := &p.unassigned[i]; u.c.found == 0 {
			u.c.find(0, &u.rec)
		}
	}
}

// shift takes the record out that has waited longest, which pinned so many bytes.
func (l *lossyEdge) shift(bytes int64) {
	p := &l.e.plain
	l.bytes -= bytes
	p.unassigned[0] = unassigned{} // it pins no buffer
	p.unassigned = p.unassigned[1:]
}

func (l *lossyEdge) sendWaiting() {
	p := &l.e.plain
	l.full = false
	l.sort()
	for len(p.unassigned) > 0 {
		size := int64(cap(p.unassigned[0].c.buf))
		if !p.sendOne(&p.unassigned[0]) {
			break
		}
		l.shift(size)
	}
	p.sendNacked()
}

// mayPin reports whether a lossy edge may pin size bytes more for what is on its links or waits for one.
func (l *lossyEdge) mayPin(size int64) bool {
	pinned := l.bytes + size
	for _, s := range l.e.senders {
		pinned += s.pinned
	}
	return pinned <= l.bytesMax() && l.e.o.room(size)
}

// bytesMax is how many bytes a lossy edge may pin.
func (l *lossyEdge) bytesMax() int64 {
	return l.e.o.cfg.Share / lossyShare / int64(max(len(l.e.o.lossy), 1))
}

// losesNacked reports whether an edge drops a record that a handler refused, since too many of them wait.
func (l *lossyEdge) losesNacked(code wire.Code) bool {
	if code == wire.CodeStop {
		return false
	}
	pinned := int64(0)
	for _, u := range slices.Concat(l.e.plain.nacked, l.e.plain.retries) {
		pinned += int64(cap(u.c.buf))
	}
	return l.e.kept() >= lossyWaitMax || pinned >= l.bytesMax()
}
