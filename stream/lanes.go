package stream

import (
	"slices"
	"time"
)

// Keys that fall into one slot have one node, but need not wait for each other there. A record with a single key has a lane in its slot,
// and waits only for earlier records of that lane. Any other record has all lanes.

// lanes is a set of the lanes of a slot, with a bit for each.
type lanes uint64

// lanesOf returns the lanes that a record takes.
func lanesOf(lane uint8) lanes {
	if lane == 0 {
		return ^lanes(0)
	}
	return 1 << lane
}

// inSlot is the records of a slot at the receiver.
type inSlot struct {
	line  []waiting
	lined lanes     // those of the records in line, and maybe some that have none left: next takes these out
	busy  lanes     // those of the records that handlers have; none at a sink
	by    *Batch    // took a record last; nil: a handler has returned since
	ready bool      // it is in slots.ready, so next finds a record
	alarm time.Time // when the last timer looks at it
}

// join puts a record at the end of the line.
func (sl *inSlot) join(w waiting) {
	sl.line, sl.lined = append(sl.line, w), sl.lined|lanesOf(w.rec.Lane)
}

// next returns the index of the first record that may be taken now. If there is none, it returns -1, and when the first one is due that
// waits only for its time.
func (sl *inSlot) next() (i int, due time.Time) {
	var before lanes
	for i := range sl.line {
		if sl.lined&^(before|sl.busy) == 0 {
			return -1, due // the rest of a long line waits as well
		}
		w := &sl.line[i]
		switch own := lanesOf(w.rec.Lane); {
		case own&(before|sl.busy) != 0:
		case w.due.IsZero() || !w.due.After(time.Now()):
			return i, time.Time{}
		case due.IsZero() || w.due.Before(due):
			due = w.due
		}
		before |= lanesOf(w.rec.Lane)
	}
	sl.lined = before
	return -1, due
}

// leave takes a record out of the line.
func (sl *inSlot) leave(i int) {
	if i > 0 || len(sl.line) == 1 { // of one record, the next one takes the place
		sl.line = slices.Delete(sl.line, i, i+1)
	} else {
		sl.line[0] = waiting{} // it pins no buffers
		sl.line = sl.line[1:]
	}
	if len(sl.line) == 0 {
		sl.lined = 0
	}
}

// drop takes the records of a link out of the line.
func (sl *inSlot) drop(r *Receiver) {
	if sl.line = slices.DeleteFunc(sl.line, func(w waiting) bool { return w.r == r }); len(sl.line) == 0 {
		sl.lined = 0
	}
}
