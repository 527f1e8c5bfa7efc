package node

import (
	"sync"
	"time"
)

// idleModeDelay is how long a node must hold no records before it enters idle mode.
const idleModeDelay = 2 * time.Second

// idleTracker decides whether a node is in idle mode, in which it sends no heartbeats to the peers of its links, and so
// uses less CPU.
//
// Heartbeats exist to detect a dead peer quickly, so that the records sent to it can be redelivered. A node that holds
// no records has nothing to redeliver. If an idle node does send a record to a dead peer, the record stays unacked in
// memory, so the next call of update ends idle mode and heartbeats resume. An idleTracker is safe for concurrent use.
type idleTracker struct {
	mu         sync.Mutex
	lastBusyAt time.Time     // the last time that the node was seen to hold records
	idleEnded  chan struct{} // closed when idle mode ends; nil while the node is not idle
}

// update stores whether the node currently holds records, and reports whether it is in idle mode.
func (t *idleTracker) update(now time.Time, hasRecords bool) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case hasRecords || t.lastBusyAt.IsZero():
		if t.idleEnded != nil {
			close(t.idleEnded)
		}
		t.lastBusyAt, t.idleEnded = now, nil
	case t.idleEnded == nil && now.Sub(t.lastBusyAt) >= idleModeDelay:
		t.idleEnded = make(chan struct{})
	}
	return t.idleEnded != nil
}

// idleEndedChan returns a channel that is closed when idle mode ends, or nil if the node is not idle.
func (t *idleTracker) idleEndedChan() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.idleEnded
}
