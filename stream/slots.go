package stream

import (
	"slices"
	"time"

	"weir/internal/wait"
	"weir/stream/wire"
	"weir/topology"
)

// How an inlet handles the records of keyed edges: of each lane one at a time, in the order in which they came. Records of other
// lanes go on meanwhile (lanes.go). A refused record is tried again here, before the next one of its lane.

const (
	// linkWaitsMax is how many bytes of one link may wait for their slots before the link is read no further: enough that one slow
	// key holds up no other for long.
	linkWaitsMax = 1 << 20
	// waitingBytes is what a waiting record costs besides its body.
	waitingBytes = 256
)

// slots is whose turn it is. The inlet's mu guards it.
type slots struct {
	all     [topology.Slots]inSlot
	ready   []uint8   // the slots of which a record may be taken now, first come first served
	since   time.Time // when ready was last empty
	backoff edgePause // of records that are to be tried later
}

// waiting is a record that waits for its slot.
type waiting struct {
	r   *Receiver   // nil: it stays when its link ends
	rec wire.Record // its slices are its own, or parts of bl
	t   *tree
	due time.Time // it is not taken before
	bl  *block
	g   *group // the record is this
}

func newWaiting(r *Receiver, rec wire.Record, t *tree) waiting {
	rec.Body, rec.Key, rec.Trail = slices.Clone(rec.Body), slices.Clone(rec.Key), slices.Clone(rec.Trail)
	return waiting{r: r, rec: rec, t: t}
}

func (w *waiting) bytes() int {
	if w.g != nil {
		return w.g.bytes
	}
	return len(w.rec.Body) + len(w.rec.Key) + waitingBytes
}

// mayTake reports whether a record that just came may go to a handler.
func (in *Inlet) mayTake(r *wire.Record) bool {
	sl := &in.slots.all[r.Slot]
	return (sl.busy|sl.lined)&lanesOf(r.Lane) == 0
}

// begin notes that a batch has a record. A sink may have many of a lane, since it writes them in their order.
func (in *Inlet) begin(r *wire.Record, b *Batch) {
	if !in.cfg.Serial {
		sl := &in.slots.all[r.Slot]
		sl.by, sl.busy = b, sl.busy|lanesOf(r.Lane)
	}
}

// once reports whether a record has one attempt: then none may fail for another.
func (in *Inlet) once() bool { return in.cfg.Attempts == 1 && !in.cfg.Serial }

// lineUp has the peeked record of a block wait for its slot; the caller has mu.
func (in *Inlet) lineUp(bl *block) {
	in.cfg.Hooks.Sometimes("a record waits for another one of its slot")
	w := newWaiting(bl.r, bl.rec, bl.take())
	in.slots.all[w.rec.Slot].join(w)
	in.countLine(&w, 1)
	in.turn(w.rec.Slot) // its lane may have no other record any more
}

// countLine notes that a record joins a line, or leaves it with sign -1.
func (in *Inlet) countLine(w *waiting, sign int) {
	if w.r != nil {
		w.r.inLines += sign * w.bytes()
		wait.Raise(w.r.room)
		return
	}
	was := in.gather.full()
	in.gather.ready += sign * w.bytes()
	if was && !in.gather.full() {
		for _, r := range in.links {
			wait.Raise(r.room)
		}
	}
}

// takeReady moves records of ready slots into b; the caller has mu.
func (in *Inlet) takeReady(b *Batch, records, bytes int) {
	q := &in.slots
	for len(q.ready) > 0 && len(b.Records) < records && b.bytes < bytes && !b.lone {
		slot := q.ready[0]
		sl := &q.all[slot]
		i, _ := sl.next()
		w := sl.line[i]
		lone := w.rec.Attempt > 1 || w.rec.Suspect || in.once() || w.g != nil && w.g.refusal != nil
		if len(b.Records) > 0 && (lone || in.cfg.Serial && w.rec.Source != b.Records[0].ID.Source) {
			return
		}
		b.lone, b.suspects = lone, w.rec.Suspect
		if b.addWaiting(&w); trail(w.rec.Trail).void() == 0 {
			in.begin(&w.rec, b)
		}
		sl.leave(i)
		in.countLine(&w, -1)
		if in.cfg.Serial && len(sl.line) > 0 && sl.line[0].due.IsZero() {
			continue
		}
		q.ready, sl.ready = slices.Delete(q.ready, 0, 1), false
		in.turn(slot)
	}
}

// turn makes a slot ready if one of its records may be taken, or when that is due; the caller has mu.
func (in *Inlet) turn(slot uint8) {
	q := &in.slots
	sl := &q.all[slot]
	if sl.ready {
		return
	}
	i, due := sl.next()
	if !due.IsZero() && !due.Equal(sl.alarm) {
		sl.alarm = due
		time.AfterFunc(time.Until(due), func() { // it does not wait for anything
			in.mu.Lock()
			defer in.mu.Unlock()
			in.turn(slot)
		})
	}
	if i < 0 {
		return
	}
	if len(q.ready) == 0 {
		q.since = time.Now()
	}
	q.ready, sl.ready = append(q.ready, slot), true
	in.work.Signal()
	in.more.Signal()
}

// unready takes a slot out of those that are ready, since its line has another first record.
func (in *Inlet) unready(slot uint8) {
	if sl := &in.slots.all[slot]; sl.ready {
		sl.ready = false
		in.slots.ready = slices.DeleteFunc(in.slots.ready, func(other uint8) bool { return other == slot })
	}
}

// giveTurns frees the slots of a batch that was settled; the caller has mu. Those of its records that are to be tried again are first in
// their lines, unless their link has ended: then the sender has them.
func (in *Inlet) giveTurns(b *Batch) {
	if !b.keyed {
		return
	}
	for _, w := range slices.Backward(b.again) {
		if w.r == nil || !w.r.gone {
			sl := &in.slots.all[w.rec.Slot]
			sl.line, sl.lined = slices.Insert(sl.line, 0, w), sl.lined|lanesOf(w.rec.Lane)
			in.countLine(&w, 1)
			in.unready(w.rec.Slot)
		}
	}
	clear(b.again)
	b.again = b.again[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		if e.keyed {
			sl := &in.slots.all[e.slot]
			sl.by, sl.busy = nil, sl.busy&^lanesOf(e.lane)
			in.turn(e.slot)
		}
	}
}

// tryAgain keeps a refused record of a keyed edge for another attempt. It reports false for records of other edges: they go back.
func (in *Inlet) tryAgain(b *Batch, i int, n wire.Nack) bool {
	e, rec := b.emitters[i], &b.Records[i]
	if !e.keyed {
		return false
	}
	in.cfg.Hooks.Sometimes("a record of a keyed edge is tried again here")
	t := b.trees[i]
	r, _ := t.link()
	w := newWaiting(r, wire.Record{
		Source: rec.ID.Source, Gen: rec.ID.Gen, Claim: b.claims[i], Seq: rec.ID.Seq, Path: rec.ID.Path,
		Attempt: uint64(rec.Attempt), Keyed: true, Slot: e.slot, Lane: e.lane, Trail: e.trail, Key: rec.Key, Body: rec.Body, Header: rec.Header,
	}, t)
	if n.Code == wire.CodeRetry {
		in.mu.Lock()
		now := time.Now()
		w.due = now.Add(max(pauseOf(n), in.slots.backoff.retry(now)))
		in.mu.Unlock()
	} else if w.rec.Attempt++; n.After > 0 {
		w.due = time.Now().Add(pauseOf(n))
	}
	if in.gather != nil {
		w.r = nil // the records behind it stay too
	}
	if w.g = e.group; w.g != nil {
		w.g.hold()
	}
	b.again = append(b.again, w)
	return true
}

// backsOff says that a record holds up its slot until its next attempt; "": none does.
func (q *slots) backsOff() string {
	now := time.Now()
	for i := range q.all {
		if line := q.all[i].line; len(line) > 0 && line[0].rec.Attempt > 1 && line[0].due.After(now) {
			return "a record has failed, and those behind it wait for its next attempt"
		}
	}
	return ""
}

// leaveLines drops what waits of a link that ended; the caller has mu.
func (in *Inlet) leaveLines(r *Receiver) {
	if r.inLines == 0 {
		return
	}
	r.inLines = 0
	for i := range in.slots.all {
		slot := uint8(i)
		in.slots.all[i].drop(r)
		in.unready(slot)
		in.turn(slot)
	}
}
