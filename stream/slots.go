package stream

import (
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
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

// slots is the intake for keyed edges: it knows whose turn it is. Handlers have at most one record of a lane, except at a sink, and a
// slot is in ready once at most. The inlet's mu guards it.
type slots struct {
	cfg   *InletConfig
	links map[linkKey]*Receiver // the inlet's
	after afterFunc
	wake  func() // a slot is ready

	all      [topology.Slots]inSlot
	ready    []uint8   // the slots of which a record may be taken now, first come first served
	since    time.Time // when ready was last empty
	backoff  edgePause // of records that are to be tried later
	gathered int       // bytes of the records in line that belong to no link
	trials   trials    // of a role that gathers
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

func (q *slots) fill(b *Batch, now time.Time) {
	q.takeReady(b)
	b.in.takeQueued(b, now)
}

func (q *slots) admit(bl *block, b *Batch) bool {
	r := &bl.rec
	switch sl := &q.all[r.Slot]; {
	case !r.Keyed || trail(r.Trail).tombstone() != 0:
		return b.addNext(bl)
	case q.savesLastAttempt(r, b.in): // This node has failed it before, on another link.
		q.lineUp(newWaiting(bl.r, *r, bl.take()))
	case (sl.busy|sl.lined)&lanesOf(r.Lane) == 0:
		if !b.addNext(bl) {
			return false
		}
		q.begin(r, b)
	case sl.by == b && q.cfg.HandlerLoops == 0:
		return false // it is free soon: handlers without a fixed number of loops get short batches
	default:
		q.cfg.Hooks.Sometimes("a record waits for another one of its slot")
		q.lineUp(newWaiting(bl.r, *r, bl.take()))
	}
	return true
}

// savesLastAttempt reports whether a record must wait with its last attempt, since this node may be to blame for the others.
func (q *slots) savesLastAttempt(r *wire.Record, in *Inlet) bool {
	return r.Attempt > 1 && r.Attempt == uint64(q.cfg.Attempts) && in.awaitsVerdict()
}

// retry keeps a record of a keyed edge here. Records of other edges go back.
func (q *slots) retry(b *Batch, i int, n wire.Nack) {
	if b.emitters[i].keyed {
		b.again = append(b.again, q.nextAttempt(b, i, n))
	} else {
		plainIntake{}.retry(b, i, n)
	}
}

// lineUp puts a record at the end of its slot's line.
func (q *slots) lineUp(w waiting) {
	q.all[w.rec.Slot].join(w)
	q.countLine(&w, 1)
	q.turn(w.rec.Slot) // its lane may have no other record any more
}

// full reports whether so much that was gathered waits for a handler that links are read no further.
func (q *slots) full() bool { return q.gathered >= sinkBytesMax }

// takesMore reports whether a link may be read further. Where the budget is spent, it may only if none of its records waits.
func (q *slots) takesMore(r *Receiver) bool {
	return !q.full() && (r.inLines == 0 || r.inLines < linkWaitsMax && !q.cfg.Budget.spent(r.room))
}

// begin notes that a batch has a record. A sink may have many of a lane, since it writes them in their order.
func (q *slots) begin(r *wire.Record, b *Batch) {
	if !q.cfg.Serial {
		sl := &q.all[r.Slot]
		sl.by, sl.busy = b, sl.busy|lanesOf(r.Lane)
	}
}

// countLine notes that a record joins a line, or leaves it with sign -1.
func (q *slots) countLine(w *waiting, sign int) {
	if w.r != nil {
		w.r.inLines += sign * w.bytes()
		q.cfg.Budget.pin(int64(sign * w.bytes()))
		q.cfg.Hooks.watchHeld(q.cfg.Budget)
		wait.Notify(w.r.room)
		return
	}
	was := q.full()
	q.gathered += sign * w.bytes()
	if was && !q.full() {
		for _, r := range q.links {
			wait.Notify(r.room)
		}
	}
}

// takeReady moves records of ready slots into b.
func (q *slots) takeReady(b *Batch) {
	for len(q.ready) > 0 && b.hasRoom() && !b.lone {
		slot := q.ready[0]
		sl := &q.all[slot]
		i, _ := sl.next()
		w := sl.line[i]
		if q.savesLastAttempt(&w.rec, b.in) {
			sl.line[i].due = time.Now().Add(reviewEvery)
			q.unready(slot)
			q.turn(slot)
			continue
		}
		b.in.givenUp.recall(&w.rec) // It may have waited behind its own earlier delivery.
		suspect := w.rec.Suspect && q.trials.spent < trialsTime
		lone := w.rec.Attempt > 1 || suspect || q.cfg.once() || w.g != nil && w.g.refusal != nil
		if len(b.Records) > 0 && (lone || b.otherSource(&w.rec)) {
			return
		}
		b.lone, b.suspects = lone, suspect
		if b.addWaiting(&w); trail(w.rec.Trail).tombstone() == 0 {
			q.begin(&w.rec, b)
		}
		sl.leave(i)
		q.countLine(&w, -1)
		if q.cfg.Serial && len(sl.line) > 0 && sl.line[0].due.IsZero() {
			continue
		}
		q.ready, sl.ready = slices.Delete(q.ready, 0, 1), false
		q.turn(slot)
	}
}

// turn makes a slot ready if one of its records may be taken, or when that is due.
func (q *slots) turn(slot uint8) {
	sl := &q.all[slot]
	if sl.ready {
		return
	}
	i, due := sl.next()
	if !due.IsZero() && !due.Equal(sl.alarm) {
		sl.alarm = due
		q.after(time.Until(due), func() { q.turn(slot) })
	}
	if i < 0 {
		return
	}
	if len(q.ready) == 0 {
		q.since = time.Now()
	}
	q.ready, sl.ready = append(q.ready, slot), true
	q.wake()
}

// unready takes a slot out of those that are ready, since its line has another first record.
func (q *slots) unready(slot uint8) {
	if sl := &q.all[slot]; sl.ready {
		sl.ready = false
		q.ready = slices.DeleteFunc(q.ready, func(other uint8) bool { return other == slot })
	}
}

// release frees the slots of a batch that was settled. Those of its records that are to be tried again are first in
// their lines, unless their link has ended: then the sender has them.
func (q *slots) release(b *Batch) {
	if !b.keyed {
		return
	}
	for _, w := range slices.Backward(b.again) {
		if w.r == nil || !w.r.gone {
			sl := &q.all[w.rec.Slot]
			sl.line, sl.lined = slices.Insert(sl.line, 0, w), sl.lined|lanesOf(w.rec.Lane)
			q.countLine(&w, 1)
			q.unready(w.rec.Slot)
		}
	}
	clear(b.again)
	b.again = b.again[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		if e.keyed {
			sl := &q.all[e.slot]
			sl.by, sl.busy = nil, sl.busy&^lanesOf(e.lane)
			q.turn(e.slot)
		}
	}
}

// nextAttempt returns a refused record as it waits for its next attempt. It takes the inlet's mu.
func (q *slots) nextAttempt(b *Batch, i int, n wire.Nack) waiting {
	e, rec := b.emitters[i], &b.Records[i]
	q.cfg.Hooks.Sometimes("a record of a keyed edge is tried again here")
	t := b.trees[i]
	r, _ := t.link()
	w := newWaiting(r, wire.Record{
		Source: rec.ID.Source, Gen: rec.ID.Gen, Claim: b.claims[i], Seq: rec.ID.Seq, Path: rec.ID.Path,
		Attempt: uint64(rec.Attempt), Keyed: true, Slot: e.slot, Lane: e.lane, Trail: e.trail, Key: rec.Key, Body: rec.Body, Header: rec.Header,
		Lineage: b.lineage(i),
	}, t)
	w.rec.Lineage.OutputsRedelivered = w.rec.Lineage.OutputsRedelivered || n.OutputsSent
	now := time.Now()
	switch {
	case n.Code == wire.CodeStop:
		w.due = now.Add(pauseOf(n))
	case n.Code == wire.CodeRetry && b.in.standing() == health.Ejected:
		w.due = now.Add(outPause)
	case n.Code == wire.CodeRetry:
		b.in.mu.Lock()
		w.due = now.Add(max(pauseOf(n), q.backoff.retry(now)))
		b.in.mu.Unlock()
	default:
		w.rec.Attempt++
		if n.After > 0 {
			w.due = now.Add(pauseOf(n))
		}
	}
	return w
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

// drop drops what waits of a link that ended.
func (q *slots) drop(r *Receiver) {
	if r.inLines == 0 {
		return
	}
	q.cfg.Budget.pin(-int64(r.inLines))
	r.inLines = 0
	for i := range q.all {
		slot := uint8(i)
		q.all[i].drop(r)
		q.unready(slot)
		q.turn(slot)
	}
}

// addWaiting takes a record out of the line. No handler gets a tombstone.
func (b *Batch) addWaiting(w *waiting) {
	if w.bl != nil {
		b.blocks = append(b.blocks, w.bl)
	}
	if trail(w.rec.Trail).tombstone() != 0 {
		b.tombstones = append(b.tombstones, tombstone{w.rec, w.t})
		return
	}
	b.add(&w.rec, w.t)
	if w.g != nil {
		b.addParts(w.g)
	}
}
