package stream

import "time"

// lookEvery is how often an outlet scans the records that wait at a role that gathers.
const lookEvery = time.Second

// alarm is the one timer of an outlet. It rings at the earliest time that was set since it last rang, and forgets the later ones:
// ring sets those again. The outlet's mu guards it.
type alarm struct {
	ring   func()
	timer  *time.Timer // It is nil until the first use.
	due    time.Time   // It is zero while the timer is not set.
	scanAt time.Time   // It is zero while there is nothing to scan.
}

// set has the alarm ring at due, unless it rings before, or due is zero.
func (a *alarm) set(due, now time.Time) {
	switch {
	case due.IsZero() || !a.due.IsZero() && !due.Before(a.due):
		return
	case a.timer == nil:
		a.timer = time.AfterFunc(due.Sub(now), a.ring) // it does not wait for anything
	default:
		a.timer.Reset(due.Sub(now))
	}
	a.due = due
}

// scanLater asks for a scan of the records that may wait for others, and of the lossy edges that have closed.
func (a *alarm) scanLater(now time.Time) {
	if a.scanAt.IsZero() {
		a.scanAt = now.Add(lookEvery)
		a.set(a.scanAt, now)
	}
}

// rang notes that the alarm rang, and reports whether a scan is due.
func (a *alarm) rang(now time.Time) (scan bool) {
	a.due = time.Time{}
	if a.scanAt.IsZero() || now.Before(a.scanAt) {
		a.set(a.scanAt, now)
		return false
	}
	a.scanAt = time.Time{}
	return true
}

func (a *alarm) stop() {
	if a.timer != nil {
		a.timer.Stop()
	}
}

// ring scans the edges if that is due, and sends the records whose time has come.
func (o *Outlet) ring() {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if o.alarm.rang(now) && !o.closed { // once it is closed, nothing would free a tombstone
		for _, e := range o.edges {
			e.scan(now)
		}
	}
	for _, e := range o.edges {
		e.health.review(now)
		e.plain.releaseRetries(now)
		e.resume()
	}
}

// scan drops what a closed lossy edge still has, and scans the links whose records may wait for others.
func (e *outEdge) scan(now time.Time) {
	if e.closed && e.lossy != nil && e.held() > 0 {
		e.lossy.dropAll()
	}
	for _, s := range e.senders {
		if s.win.parked > 0 || s.cancelCut {
			s.scan()
			e.o.alarm.scanLater(now)
		}
	}
}
