package frame

import (
	"time"

	"weir/internal/record/takeover"
)

// slowCallWatch finds the calls that a process has had for takeover.SlowCall or longer. It compares IDs, so that a quick call
// need not read the clock. Protected by session.mu.
type slowCallWatch struct {
	timer    *time.Timer // calls checkForSlowCall; nil while the process has no calls
	newestID uint64      // of the calls that the process had at the last check
	slowID   uint64      // of the call that was last found to be slow
	slowTime time.Duration
}

// watchCallsLocked schedules the next check. The window must not be empty.
func (s *session) watchCallsLocked() {
	s.watch.newestID = s.window.calls[len(s.window.calls)-1].id
	s.watch.timer = time.AfterFunc(takeover.SlowCall, s.checkForSlowCall)
}

// checkForSlowCall reports the oldest call to the inlet, if the process already had it at the previous check.
func (s *session) checkForSlowCall() {
	s.mu.Lock()
	w := &s.watch
	if w.timer = nil; len(s.window.calls) == 0 {
		s.mu.Unlock()
		return
	}
	oldest := s.window.calls[0]
	isSlow := oldest.id <= w.newestID && !s.isEmitting
	s.watchCallsLocked()
	if !isSlow {
		s.mu.Unlock()
		return
	}
	if w.slowID != oldest.id {
		w.slowID, w.slowTime = oldest.id, 0
	}
	w.slowTime += takeover.SlowCall
	lines, took := int(oldest.record().LineCount()), w.slowTime
	if s.cfg.Batched {
		lines = len(s.window.calls)
	}
	s.mu.Unlock()
	takeover.ReportSlowCall(oldest.Context(), lines, took)
}
