package stream

import (
	"context"

	"weir/stream/wire"
)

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
	in.pool.idle += n
}
