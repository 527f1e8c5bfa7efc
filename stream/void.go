package stream

import (
	"context"

	"weir/stream/wire"
)

// aside takes a block's next record if no handler gets it from there: its source has a newer claim, the role gathers, or it is a void. The
// caller has mu.
func (in *Inlet) aside(bl *block, b *Batch) bool {
	switch {
	case bl.rec.Claim != 0 && !in.current(bl):
		in.bar(bl)
	case in.gather != nil:
		in.gather.take(bl)
	case trail(bl.rec.Trail).void() != 0:
		b.voids = append(b.voids, void{bl.rec, bl.take()})
	default:
		return false
	}
	return true
}

// void says that no record comes to a place. No handler gets it.
type void struct {
	rec wire.Record
	t   *tree
}

// passVoids hands on the voids of a batch, and acks them when they are acked there.
func (in *Inlet) passVoids(ctx context.Context, b *Batch) {
	if len(b.voids) == 0 {
		return
	}
	in.addIdle(-1)
	defer in.addIdle(1)
	acks := ackBatch{slabs: &in.cfg.Budget.slabs}
	defer acks.flush()
	for i := range b.voids {
		v := &b.voids[i]
		if o := b.outlet; o.gathered() {
			it := item{rec: v.rec, parent: parent{t: v.t}}
			it.rec.Path = childPath(v.rec.Path, o.path, 0, true)
			it.rec.Keyed, it.rec.Slot, it.rec.Lane, it.rec.Attempt = false, 0, 0, 1
			it.at = place{of: v.rec.Trail, none: true, void: trail(v.rec.Trail).void(), last: true}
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
	in.idle += n
}

// refusal returns why the record of a batch is a dead letter that no handler gets; nil: it is none.
func (in *Inlet) refusal(b *Batch) error {
	switch {
	case b.Records[0].Attempt > in.cfg.Attempts:
		return errCondemned
	case b.emitters[0].group != nil:
		return b.emitters[0].group.refusal
	}
	return nil
}
