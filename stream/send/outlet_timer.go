package send

import "time"

// scanInterval is how often an outlet scans its parked records, which are those that wait for other records at a
// downstream merge or ordered role.
const scanInterval = time.Second

// outletTimer is the single timer that an outlet uses for all delayed work: retries, health probes, resending records
// that may have crashed a node, and periodic scans. It remembers only the earliest time that was scheduled since it last
// fired. The onFire callback must therefore schedule the timer again for any work that is not due yet. Protected by
// Outlet.mu.
type outletTimer struct {
	onFire func()
	timer  *time.Timer // nil until first use
	fireAt time.Time   // zero while the timer is not running
	scanAt time.Time   // time of the next scan; zero if there is nothing to scan
}

// schedule makes the timer fire at due. It does nothing if due is zero, or if the timer will fire earlier anyway.
func (t *outletTimer) schedule(due, now time.Time) {
	switch {
	case due.IsZero() || !t.fireAt.IsZero() && !due.Before(t.fireAt):
		return
	case t.timer == nil:
		t.timer = time.AfterFunc(due.Sub(now), t.onFire) // the callback never blocks
	default:
		t.timer.Reset(due.Sub(now))
	}
	t.fireAt = due
}

// scheduleScan requests a call of scanEdge for each edge, unless one is already scheduled.
func (t *outletTimer) scheduleScan(now time.Time) {
	if t.scanAt.IsZero() {
		t.scanAt = now.Add(scanInterval)
		t.schedule(t.scanAt, now)
	}
}

// markFired records that the timer has fired, and reports whether a scan is due.
func (t *outletTimer) markFired(now time.Time) (scanDue bool) {
	t.fireAt = time.Time{}
	if t.scanAt.IsZero() || now.Before(t.scanAt) {
		t.schedule(t.scanAt, now)
		return false
	}
	t.scanAt = time.Time{}
	return true
}

func (t *outletTimer) stop() {
	if t.timer != nil {
		t.timer.Stop()
	}
}

// onTimer is the callback of the outlet's timer. It scans the edges if a scan is due, reevaluates the health of the
// downstream nodes, and sends the records whose retry time has come.
func (o *Outlet) onTimer() {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	// Do not scan after Close. A scan may create tombstones, the placeholder records for a merge or an ordered role, and
	// nothing would free their memory anymore.
	if o.timer.markFired(now) && !o.closed {
		for _, e := range o.edges {
			e.scanEdge(now)
		}
	}
	for _, e := range o.edges {
		e.health.evaluateNodes(now)
		e.flushDueMarks(now)
		e.plain.releaseDueRetries(now)
		e.resume() // assign queued records to links
	}
}

// scanEdge drops the remaining records of a lossy edge that was closed, because the graph no longer has it.
//
// It also calls scanParked, which releases parked records that would otherwise wait forever, and sends any CANCEL frame
// that is due. Such a frame lists the records whose acks are no longer awaited. Its size is limited, so another one must
// follow if the last was truncated.
func (e *outboundEdge) scanEdge(now time.Time) {
	if e.closed && e.lossy != nil && e.unackedCount() > 0 {
		e.lossy.dropAll()
	}
	for _, s := range e.senders {
		if s.link.Parked() > 0 || s.cancel.isTruncated {
			s.scanParked()
			e.outlet.timer.scheduleScan(now)
		}
	}
}
