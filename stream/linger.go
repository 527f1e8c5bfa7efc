package stream

import "time"

// How a sink takes a quick, steady flow in fewer Writes. Each ends in an fsync, which costs as much as a hundred records do.

const (
	// lingerGap is the mean time between records below which a flow is quick. A slower one is never delayed.
	lingerGap = 250 * time.Microsecond
	// lingerLeast is the least number of records that make a flow.
	lingerLeast = 4
	// lingerRecords and lingerBytes are enough for a Write. They are a small part of a sender's window.
	lingerRecords = windowRecords / 4
	lingerBytes   = windowBytes / 8
)

// linger holds the next Write of a sink back. The inlet's mu guards it.
type linger struct {
	on      bool
	began   time.Time // The last Write began then.
	timer   *time.Timer
	records int // So many wait in the queue,
	bytes   int // in buffers of this size.
}

// beginLinger notes that the sink has got a batch. The caller has mu.
func (in *Inlet) beginLinger(b *Batch, now time.Time) {
	if in.cfg.Linger == 0 {
		return
	}
	l := &in.linger
	quick := b.Len() >= lingerLeast && now.Sub(l.began) <= time.Duration(b.Len())*lingerGap
	*l = linger{on: quick && len(in.slots.ready) == 0, began: now, timer: l.timer}
	for _, bl := range in.queue {
		l.add(bl)
	}
	switch {
	case !l.on:
	case l.timer != nil:
		l.timer.Reset(in.cfg.Linger)
	default:
		l.timer = in.after(in.cfg.Linger, func() {
			l.on = false
			in.work.Signal()
			in.more.Signal()
		})
	}
}

// add notes a block that waits.
func (l *linger) add(bl *block) {
	l.records += bl.left
	l.bytes += cap(bl.c.buf)
	l.on = l.on && l.records < lingerRecords && l.bytes < lingerBytes
}
