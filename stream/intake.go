package stream

import (
	"time"

	"weir/stream/wire"
)

// intake is the way in which an inlet takes records from its queue into batches. There are three: plainIntake, slots for keyed edges
// (slots.go), and gatherIntake for a merge or an order (gather_intake.go). An inlet that does not gather begins with plainIntake. Since
// an edge may get a key at any time, it changes to slots with the first keyed record, for good.
//
// The caller has the inlet's mu, except for retry.
type intake interface {
	// fill fills an empty batch, from the inlet's queue and from what waits in the intake.
	fill(b *Batch, now time.Time)
	// admit takes the peeked record of a block, into b or to wait. It reports false if it leaves the record for another batch.
	admit(bl *block, b *Batch) bool
	// retry gives record i of b, which the handler has refused, another attempt.
	retry(b *Batch, i int, n wire.Nack)
}

// plainIntake takes records as they come. A refused record goes back to its sender.
type plainIntake struct{}

func (plainIntake) fill(b *Batch, now time.Time) { b.in.takeQueued(b, now) }

func (plainIntake) admit(bl *block, b *Batch) bool {
	if bl.rec.Keyed {
		b.in.intake = &b.in.slots
		return b.in.slots.admit(bl, b)
	}
	return b.addNext(bl)
}

func (plainIntake) retry(b *Batch, i int, n wire.Nack) {
	r, _ := b.trees[i].link()
	r.nack(n)
}

// hasRoom reports whether the batch is below its limits.
func (b *Batch) hasRoom() bool { return len(b.Records) < b.recordsMax && b.bytes < b.bytesMax }

// otherSource reports whether a record must stay out of a sink's batch, which is of one source.
func (b *Batch) otherSource(r *wire.Record) bool {
	return b.in.cfg.Serial && len(b.Records) > 0 && r.Source != b.Records[0].ID.Source
}

// addNext takes the peeked record of a block, unless it may not be together with those that the batch has. A record that has failed is
// alone, and suspects are only with suspects of their block.
func (b *Batch) addNext(bl *block) bool {
	r := &bl.rec
	if trail(r.Trail).tombstone() != 0 {
		b.tombstones = append(b.tombstones, tombstone{*r, bl.take()})
		return true
	}
	lone := r.Attempt > 1 || b.in.cfg.once()
	if len(b.Records) > 0 && (lone || b.lone || r.Suspect != b.suspects || b.suspects && len(b.blocks) > 0 || b.otherSource(r)) {
		return false
	}
	b.lone, b.suspects = lone, r.Suspect
	b.add(r, bl.take())
	return true
}
