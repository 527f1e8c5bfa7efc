package stream

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
)

// Each handler loop of an inlet takes a batch, gives it to the handler, and acks it: take → Handler.Handle → finish.

// oversee looks at the queue once; the caller has mu. When the queue is worth another handler loop, or has waited for
// patience because the loops take long, it wakes or starts one. Then it waits for the next occasion.
func (in *Inlet) oversee(ctx context.Context) {
	since, some := in.waiting()
	in.overseen = !in.halted() && some && in.pool.spare()
	if !in.overseen {
		in.more.Wait()
		return
	}
	wait := patience - time.Since(since)
	if wait <= 0 || in.long() {
		wait = patience
		if in.pool.idle > 0 {
			in.work.Signal()
		} else {
			in.pool.loops++
			in.pool.idle++
			in.group.Add(1)
			go in.handlerLoop(ctx) // ended by closed, or as surplus
		}
	}
	timer := in.after(wait, in.more.Signal) // without mu it could come before Wait
	in.more.Wait()
	timer.Stop()
}

// halted reports whether the inlet takes nothing for now.
func (in *Inlet) halted() bool {
	return in.allowed() <= 0 || in.paused || in.holds() || in.rate.rests || in.holdsBack() || in.slots.trials.batch != nil || in.share.sated() ||
		in.linger.on
}

// waiting reports whether there are records to take, and since when.
func (in *Inlet) waiting() (since time.Time, some bool) {
	switch {
	case len(in.slots.ready) > 0:
		return in.slots.since, true
	case len(in.queue) > 0:
		return in.queue[0].at, true
	}
	return since, false
}

// long reports whether the queue is worth another handler loop.
func (in *Inlet) long() bool {
	left := len(in.slots.ready)
	for _, bl := range in.queue {
		left += bl.left
	}
	return in.pool.worthLoop(left)
}

// handlerLoop takes records and gives them to the handler, over and over.
func (in *Inlet) handlerLoop(ctx context.Context) {
	stuck := false
	defer func() {
		if !stuck { // else it counts no more
			in.group.Done()
		}
	}()
	b := &Batch{in: in, outlet: in.cfg.Outlet}
	for in.take(b) {
		in.passTombstones(ctx, b)
		if b.Len() == 0 {
			b.release()
			continue // what came was broken, or of an older claim
		}
		for i := range b.Records {
			r := &b.Records[i]
			r.ID.Sum = xxh3.Hash(r.Body)
		}
		if err := b.refusal(); err != nil { // then it has one record
			in.finish(ctx, b, Poison(err), 0)
			continue
		}
		if b.call.halted {
			in.finish(ctx, b, errHalted, 0)
			continue
		}
		if b.suspects && !in.awaitCleared(b) {
			continue
		}
		b.began = time.Now()
		err, ok := in.watched(ctx, b)
		if stuck = !ok; stuck {
			in.returned(b)
			return
		}
		if err == errOvertaken {
			in.overtaken(b)
			continue
		}
		took := time.Since(b.began)
		b.held = in.holdFailure(ctx, b, err)
		switch {
		case err == nil:
			err = b.flush(ctx) // its wait for credit is not the handler's work
		case b.Len() == 1 && handledPartly(err):
			b.mu.Lock()
			b.shares[0].withhold()
			b.mu.Unlock()
			err = cmp.Or(b.flush(ctx), err)
		}
		in.finish(ctx, b, err, took)
		if b.held {
			in.endLoop()
			return
		}
	}
}

// take waits for records and puts as many into b as one call of the handler gets. It reports false when the loop must end.
func (in *Inlet) take(b *Batch) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.closed {
		_, some := in.waiting()
		if !in.halted() && some && (in.pool.busy < in.cfg.Capacity || in.cfg.Serial) {
			break
		}
		if !in.halted() && !some && in.pool.busy == 0 {
			in.starved()
		}
		if in.pool.removeSurplus(len(b.emitters)) {
			return false
		}
		in.work.Wait()
	}
	if in.closed {
		return false
	}
	b.reset()
	now := time.Now()
	b.recordsMax, b.bytesMax = in.pool.portion(min(in.rate.most(), in.share.most(), max(in.allowed(), 1)))
	in.intake.fill(b, now)
	b.intake = in.intake
	if len(b.Records) > 0 {
		in.pool.idle--
		in.pool.busy += len(b.Records)
		in.pool.bytes += uint64(b.bytes)
		in.pool.measure(now)
		in.beginCall(b)
		if !b.call.halted {
			in.rate.spend(b, now)
		}
		in.share.taken(b, now)
		in.beginLinger(b, now)
	}
	switch {
	case !in.long():
	case in.pool.idle > 0:
		in.work.Signal()
	default:
		in.more.Signal()
	}
	return true
}

// takeQueued gives the records of the queue to the intake, until b has no room for the next one.
func (in *Inlet) takeQueued(b *Batch, now time.Time) {
	for len(in.queue) > 0 && b.hasRoom() {
		if !in.takeFrom(in.queue[0], b, now) {
			return
		}
	}
}

// takeFrom gives records of a block to the intake, and grants their credit anew. It reports false when the rest of the block belongs
// into another batch.
func (in *Inlet) takeFrom(bl *block, b *Batch, now time.Time) bool {
	taken := uint64(0)
	more := true
	for bl.left > 0 && b.hasRoom() {
		if err := bl.peek(); err != nil {
			bl.r.fail(err)
			bl.left = 0
			break
		}
		in.blames.recall(&bl.rec)
		in.givenUp.recall(&bl.rec)
		if bl.rec.Claim != 0 && !in.claims.current(bl) {
			in.claims.bar(bl)
		} else if more = in.intake.admit(bl, b); !more {
			break
		}
		taken++
	}
	r := bl.r
	if taken > 0 {
		if in.cfg.Hooks.Has(BugLostCredit) {
			in.credit.total = max(in.credit.total, 1) - 1
		}
		if in.gather != nil {
			r.handled(r.taken, r.taken+taken) // this frees the sender's window for the records that these wait for
		}
		r.limit = in.credit.take(r.taken, r.limit, taken)
		r.taken += taken
		r.watch(EventTaken)
		r.grant()
		b.blocks = append(b.blocks, bl)
		bl.refs.Add(1)
		in.credit.waited(now.Sub(bl.at), in.pool.last, now)
	}
	if bl.left == 0 {
		r.spent = r.spent || taken > 0 && bl.batch.Spent
		in.queue = append(in.queue[:0], in.queue[1:]...)
		r.ahead -= cap(bl.c.buf)
		bl.c.stashed.evict()
		bl.release(in.cfg.Budget) // its buffer may be another's from here on
		wait.Notify(r.room)
	}
	return more
}

// finish settles the batch that a handler had, and notes how long the handler took.
func (in *Inlet) finish(ctx context.Context, b *Batch, err error, took time.Duration) {
	made := b.close(err)
	handled, later := in.settle(ctx, b)
	calling := took - b.call.lookup
	lines := b.calledLines(calling)
	b.release()
	in.mu.Lock()
	in.pool.idle++
	if handled == b.Len() {
		in.measure(b, lines, calling)
	}
	called := max(handled-b.call.replayed, 0) // The journal's speed would give the next calls large batches.
	in.pool.learn(called, calling)            // Its lookups would keep batches so small that a cheap role never looks cheap.
	in.pool.learnSize(handled, made)
	in.share.finished(b, called, took)
	if handled > 0 {
		in.slots.backoff.reset()
	}
	in.retire(b)
	say, flush := in.waits.note(later), in.flushLater
	in.mu.Unlock()
	if flush {
		in.flush()
	}
	if say && !errors.Is(later, context.Canceled) { // else the role ends
		in.cfg.Log.Warn("role tries again", "role", in.cfg.Role, "err", later)
	}
}

// retire notes that no handler has the records of a batch any more; the caller has mu.
func (in *Inlet) retire(b *Batch) {
	in.pool.busy -= len(b.Records)
	in.slots.release(b)
	if in.slots.trials.batch == b {
		in.slots.trials.end()
		in.more.Signal()
	}
	in.pool.measure(time.Now())
	in.share.answer(true)
	in.work.Signal()
}

// passTombstones hands on the tombstones of a batch, and acks them when they are acked there.
func (in *Inlet) passTombstones(ctx context.Context, b *Batch) {
	if len(b.tombstones) == 0 {
		return
	}
	in.addIdle(-1)
	defer in.addIdle(1)
	acks := ackBatch{slabs: &in.cfg.Budget.slabs}
	defer acks.flush()
	for i := range b.tombstones {
		v := &b.tombstones[i]
		if o := b.outlet; o.gathered() {
			it := item{rec: v.rec, parent: parent{t: v.t}}
			it.rec.Path = childPath(v.rec.Path, o.path, 0, true)
			it.rec.Keyed, it.rec.Slot, it.rec.Lane, it.rec.Attempt = false, 0, 0, 1
			it.at = place{of: v.rec.Trail, none: true, tombstone: trail(v.rec.Trail).tombstone(), last: true}
			if err := o.emit(ctx, []item{it}); err != nil {
				return // the role ends: the senders keep them
			}
		}
		r, seq := v.t.link()
		if !acks.done(v.t) {
			r.handled(seq, seq+1)
		}
	}
}

// addIdle counts a handler loop that has nothing to do, or with -1 one that has.
func (in *Inlet) addIdle(n int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pool.idle += n
}
