package stream

import (
	"math/bits"

	"weir/stream/wire"
)

// ringMax is how many places the rings of an order have together. A record without a place is a group.
const ringMax = 1 << 17

// cursor is how far the records of a generation were handed on in order.
type cursor struct {
	genID
	next uint64 // the root that comes next
	ring []part // the records that are all that came of their roots, by seq; without a tree: there is none
	held int    // records in it
}

// root returns the ID of the group that has the records of a root.
func (q *cursor) root(seq uint64) groupID { return groupID{genID: q.genID, seq: seq} }

// at returns the place in the ring for a root; nil: it is too far ahead, or has had its turn.
func (g *gatherer) at(q *cursor, seq uint64) *part {
	if last := g.ring; last != q && q.ring == nil {
		if last != nil && last.held == 0 {
			q.ring, last.ring = last.ring, nil // short sources that follow each other share one ring
		}
		g.ring = q
	}
	if n := seq - q.next; n >= uint64(len(q.ring)) {
		old, size := q.ring, max(64, 1<<bits.Len64(min(n, ringMax)))
		if g.places+size-len(old) > ringMax {
			return nil
		}
		g.places += size - len(old)
		q.ring = make([]part, size)
		for i := range uint64(len(old)) {
			if p := &old[(q.next+i)&uint64(len(old)-1)]; p.t != nil {
				q.ring[p.rec.Seq&uint64(len(q.ring)-1)] = *p
			}
		}
	}
	return &q.ring[seq&uint64(len(q.ring)-1)]
}

// direct puts a block's next record right into the batch, if all before it are there. It reports false if it did not.
func (g *gatherer) direct(bl *block) bool {
	r := &bl.rec
	if !g.out.takes(r) {
		return false
	}
	q := g.cursor(r)
	if r.Seq != q.next || r.Trail == nil || !trail(r.Trail).steps().alone() || g.groups[q.root(r.Seq)] != nil ||
		q.held > 0 && g.at(q, r.Seq).t != nil {
		return false
	}
	g.out.handNow(r, bl.take(), nil, nil) // Inlet.takeFrom gives the batch the block
	q.next++
	g.advance(q)
	return true
}

// queue hands a record on when all before it were.
func (g *gatherer) queue(p *part) {
	q := g.cursor(&p.rec)
	if p.rec.Trail == nil {
		g.give(p) // nothing that comes now is before it
		return
	}
	id := q.root(p.rec.Seq)
	x := g.groups[id]
	switch {
	case x != nil && x.given:
		p.release()
		x.addLate(p.t)
		return
	case x == nil && p.rec.Seq < q.next && (p.steps.alone() || p.rec.Seq < g.marks.next(q.genID)):
		g.give(p) // it came before: a sink drops it
		return
	}
	done := trail(p.rec.Trail).tombstone() == tombstoneDone
	if place := g.at(q, p.rec.Seq); place != nil && x == nil {
		if place.t == nil && !done && p.steps.alone() {
			*place = *p
			q.held++
			g.advance(q)
			return
		}
		if place.t != nil {
			g.group(id).add(place)
			*place = part{}
			q.held--
		}
	}
	x = g.group(id)
	x.over = x.over || done
	x.add(p)
	g.handIfWhole(id, x)
}

// cursor returns how far the generation of a record is.
func (g *gatherer) cursor(r *wire.Record) *cursor {
	id := genID{r.Source, r.Gen}
	if g.last == nil || g.last.genID != id {
		if g.sources[id] == nil {
			g.sources[id] = &cursor{genID: id, next: g.marks.next(id)}
		}
		g.last = g.sources[id]
	}
	return g.last
}

// forgetCursors takes the rings from the generations of which nothing is here. It forgets those that are pushed out.
func (g *gatherer) forgetCursors() {
	if len(g.sources) <= 1 {
		return
	}
	used := make(map[genID]bool)
	for id := range g.groups {
		used[id.genID] = true
	}
	for id, q := range g.sources {
		if q == g.last || q.held > 0 || used[id] {
			continue
		}
		g.places -= len(q.ring)
		q.ring = nil
		if g.pushedOut(id) {
			delete(g.sources, id)
		}
	}
}

// advance hands on the roots that are whole, up to the first that is not.
func (g *gatherer) advance(q *cursor) {
	for ; ; q.next++ {
		if q.held > 0 {
			if p := g.at(q, q.next); p.t != nil {
				g.give(p)
				*p = part{}
				q.held--
				continue
			}
		}
		if len(g.groups) == 0 {
			return
		}
		id := q.root(q.next)
		x := g.groups[id]
		if x == nil || !x.whole() {
			return
		}
		g.giveRoot(id, x)
	}
}

// giveRoot hands on what came of a root.
func (g *gatherer) giveRoot(id groupID, x *group) {
	x.seal()
	switch n := len(x.parts); {
	case x.over:
		x.close()
		delete(g.groups, id)
	case n == 1 && len(x.late) == 0:
		g.give(&x.parts[0])
		delete(g.groups, id)
	default:
		x.left.Store(int32(n))
		var trees []tree
		for i, p := range x.parts {
			if len(trees) == 0 {
				trees = x.slabs.get(min(n-i, slabMax), x, uint64(i)).trees[:min(n-i, slabMax)]
			}
			g.out.lineUp(waiting{rec: p.rec, t: &trees[0], bl: p.bl})
			trees = trees[1:]
		}
	}
}

// skip goes on behind the roots that are acked. It acks what waits of them.
func (g *gatherer) skip(m wire.LowWater) {
	q := g.sources[genID{m.Source, m.Gen}]
	if q == nil || m.Next <= q.next {
		return
	}
	for i := range q.ring {
		if p := &q.ring[i]; p.t != nil && p.rec.Seq < m.Next {
			g.group(q.root(p.rec.Seq)).add(p)
			*p = part{}
			q.held--
		}
	}
	g.forget()
	q.next = m.Next
	g.advance(q)
}
