package frame

import (
	"slices"

	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// call is a record that a process has been sent, and has not finally responded to.
type call struct {
	pool.Task   // has only this record
	id          uint64
	cost        int            // bytes that it counts against pool.MaxInFlightBytes
	stdinOffset int64          // position of its first byte in the input of its process
	files       *attachedFiles // nil unless the function works on files
	batchID     uint64         // in a role with batches: the id of the first call of its batch
	isAlone     bool           // likewise: its batch has no other record
	isPinned    bool           // its runner may not give it back
	callOutput
	callTimes
}

// callOutput describes what the process has printed for a call.
type callOutput struct {
	hasOutput  bool  // something may have been emitted, so no other process can take the call over
	rejection  error // why the role will reject an output; see pool.Health.Screen
	isWithheld bool  // its outputs are dropped, because another process will take the call over
}

// callTimes has the times from which a call's deadline follows, as values of window.now.
type callTimes struct {
	// respondedAt is the last response to this call, or to an older one that was complete while this was the next.
	respondedAt int64
	startedAt   int64 // when its deadline last restarted
	isRetry     bool  // its record has failed before, so it may well hang by itself
	wasExtended bool  // its deadline last restarted because an older call was overdue
	overdueAt   int64 // 0 unless it has missed its deadline
}

func (c *call) record() *stream.Record { return &c.Records[0] }

// window holds the calls of one process, and keeps their deadlines. It is pure: its clock advances only by tick.
//
// Each call has one deadline, which restarts whenever the process responds to that call or to an older one. Calls may thus
// queue inside the process for any time, as long as those before them make progress. They may also be queued behind a call
// that hangs, so when one is overdue, the younger first attempts get one more deadline. That happens only once between
// responses, or calls that hang side by side would fail one after another.
type window struct {
	calls   []call // oldest first
	storage []call // the array of which calls is a part
	cost    int    // of all calls
	now     int64  // in ticks
	overdue int    // calls that have missed their deadline
}

func (w *window) add(added []call) {
	if count := len(w.calls); count+len(added) > cap(w.calls) { // Reuse the space of the removed calls.
		if needed := count + len(added); 2*needed > len(w.storage) {
			w.storage = make([]call, 4*needed)
		}
		w.calls = append(w.storage[:0], w.calls...)
		clear(w.storage[count:])
	}
	for i := range added {
		added[i].startedAt = w.now
		w.cost += added[i].cost
	}
	w.calls = append(w.calls, added...)
}

// find returns the index of the call with an ID, or -1.
func (w *window) find(id uint64) int {
	for i := range w.calls {
		if w.calls[i].id == id {
			return i
		}
	}
	return -1
}

// recordResponse restarts the deadlines from the call at index i on, unless that call is overdue.
func (w *window) recordResponse(i int) {
	if c := &w.calls[i]; c.overdueAt == 0 {
		c.respondedAt = w.now
	}
}

func (w *window) remove(i int) {
	c := &w.calls[i]
	if i+1 < len(w.calls) {
		w.calls[i+1].respondedAt = max(w.calls[i+1].respondedAt, c.respondedAt)
	}
	if w.cost -= c.cost; c.overdueAt != 0 {
		w.overdue--
	}
	copy(w.calls[1:], w.calls[:i]) // i is usually 0, so moving the later calls would cost more.
	w.calls[0] = call{}
	w.calls = w.calls[1:]
}

// removeOldest is recordResponse and remove for the first count calls, which have just had their final responses.
// None may be overdue.
func (w *window) removeOldest(count int) {
	for i := range w.calls[:count] {
		w.cost -= w.calls[i].cost
	}
	clear(w.calls[:count])
	if w.calls = w.calls[count:]; count > 0 && len(w.calls) > 0 {
		w.calls[0].respondedAt = w.now
	}
}

// tick advances the clock, and returns the IDs of the calls that have now missed their deadline. A deadline may have started
// just before a tick, so it is missed up to one tick late, and never early.
func (w *window) tick() (missed []uint64) {
	w.now++
	var lastResponseAt int64
	for i := range w.calls {
		c := &w.calls[i]
		if lastResponseAt = max(lastResponseAt, c.respondedAt); lastResponseAt > c.startedAt {
			c.startedAt, c.wasExtended = lastResponseAt, false
		}
		switch {
		case c.overdueAt != 0:
		case len(missed) > 0 && !c.wasExtended && !c.isRetry:
			c.startedAt, c.wasExtended = w.now, true
		case w.now-c.startedAt > proc.TicksPerDeadline:
			c.overdueAt, missed = w.now, append(missed, c.id)
			w.overdue++
		}
	}
	return missed
}

// longestOverdue returns for how many ticks a call has been overdue.
func (w *window) longestOverdue() (ticks int64) {
	for i := range w.calls {
		if at := w.calls[i].overdueAt; at != 0 {
			ticks = max(ticks, w.now-at)
		}
	}
	return ticks
}

// fits reports whether the window has space for records of that cost.
func (w *window) fits(cost int) bool { return w.cost == 0 || w.cost+cost <= pool.MaxInFlightBytes }

// unread returns how many calls lie entirely beyond the first bytesRead bytes of the input.
func (w *window) unread(bytesRead int64) (count int) {
	for i := range slices.Backward(w.calls) {
		if w.calls[i].stdinOffset < bytesRead {
			break
		}
		count++
	}
	return count
}
