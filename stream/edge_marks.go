package stream

import (
	"cmp"
	"time"

	"weir/internal/base/wait"
)

// Each node forwards each new low-water and high-water mark on all its links. Between two roles of ten nodes, one mark
// would thus cost a hundred packets, every few milliseconds. On a wide edge, marks therefore travel with the next batch:
//
//   - A low-water mark leaves immediately on one link, so it still reaches a sink without delay.
//   - A link that writes nothing else gets its marks after maxMarkDelay.
//
// A late mark only makes a node retain state for longer. No record overtakes a mark, because a link writes its marks first.

const (
	// maxEagerMarkLinks is the number of links up to which an edge sends each mark immediately on all of them.
	maxEagerMarkLinks = 3
	// maxMarkDelay is how long a mark may wait for a batch.
	maxMarkDelay = 500 * time.Millisecond
)

// scheduleMarks is called after a mark has been queued on all links of the edge.
func (e *outboundEdge) scheduleMarks(needsOneLink bool) {
	// Merges and ordered roles, whose edges are keyed, may be waiting for a mark. A tap's last marks end its run.
	isAwaited := e.keyed != nil || e.outlet.sources.ended > 0
	if isAwaited || len(e.senders) <= maxEagerMarkLinks {
		e.flushMarks()
		return
	}
	if needsOneLink { // Prefer the link that is writing batches anyway.
		wait.Notify(cmp.Or(e.plain.run.link, e.senders[e.plain.nextIndex%len(e.senders)]).wakeWriter)
	}
	if e.marksDueAt.IsZero() {
		now := time.Now()
		e.marksDueAt = now.Add(maxMarkDelay)
		e.outlet.timer.schedule(e.marksDueAt, now)
	}
}

// flushDueMarks is called whenever the outlet's timer fires.
func (e *outboundEdge) flushDueMarks(now time.Time) {
	if now.Before(e.marksDueAt) {
		e.outlet.timer.schedule(e.marksDueAt, now)
	} else {
		e.flushMarks()
	}
}

func (e *outboundEdge) flushMarks() {
	e.marksDueAt = time.Time{}
	for _, s := range e.senders {
		if len(s.pendingLowWaters)+len(s.pendingHighWaters) > 0 {
			wait.Notify(s.wakeWriter)
		}
	}
}

// flushMarks makes all links write their queued marks. It acquires o.mu.
func (o *Outlet) flushMarks() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		e.flushMarks()
	}
}
