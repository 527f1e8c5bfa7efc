package frame

// This file decides how many records a process may be sent. Slow work waits in the pool, where any process can take it, so a
// pipe gets a record only when it is empty, unless the process is quick.

import (
	"time"

	"weir/internal/worker/pool"
)

// measureSpace returns how much of pending, which may be nil, may be written now.
func (s *session) measureSpace(pending *pool.Task) pool.Space {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, minCost := pool.SpaceForAll(pending), s.minCost()
	switch {
	case s.cfg.Batched && (len(s.window.calls) == 0 || s.takesSecondBatchLocked(pending)):
		return all
	case s.cfg.Batched, !s.window.fits(minCost), s.isDrainingLocked():
		return pool.Space{}
	}
	count := s.pipeSpaceLocked(all.Records)
	if count == 0 && s.IsSequential() {
		return pool.Space{}
	}
	if count == 0 || s.hasItsShareLocked() {
		return pool.Space{NeedsPolling: true}
	}
	cost := 0
	for i := 0; pending != nil && i < count; i++ {
		cost += s.cost(&pending.Records[i], minCost)
	}
	if !s.window.fits(cost) { // Filling the window record by record would take a write for each.
		return pool.Space{}
	}
	return pool.Space{Records: count}
}

// takesSecondBatchLocked reports whether pending, which may be nil, may be written while the process has calls. A batch of one record
// never shares a process, because a crash would then fail a record that may be innocent.
// The key memory is checked between calls, so it excludes a second batch too.
func (s *session) takesSecondBatchLocked(pending *pool.Task) bool {
	oldest, newest := &s.window.calls[0], &s.window.calls[len(s.window.calls)-1]
	if !s.ReadsAhead() || oldest.batchID != newest.batchID || oldest.isAlone || s.isDrainingLocked() {
		return false
	}
	return pending == nil || len(pending.Records) > 1 && s.cfg.MaxMemory == 0
}

// hasItsShareLocked reports whether the remaining records must be left to processes that are still starting. A program
// that reads ahead of its work would otherwise take all of a short input.
func (s *session) hasItsShareLocked() bool {
	return s.startingProcesses.Load() > 0 && len(s.window.calls)*s.cfg.Procs > s.Pool.SubmittedRecords()
}

// pipeSpaceLocked returns how many of the wanted records the pipe of the process may take.
func (s *session) pipeSpaceLocked(wanted int) int {
	limit, inFlight := 1, len(s.window.calls)
	// The size of a function's process after its first call decides whether the role's memory applies to it.
	if s.cfg.Runner != nil && s.cfg.MaxMemory > 0 && !s.health.HasCompletedTask() {
		return min(wanted, max(1-inFlight, 0))
	}
	if s.threads() > 1 {
		return min(wanted, s.threads()-inFlight)
	}
	// A program reads all that is in its pipe. With a single attempt, a crash would make dead letters of all of it.
	mayPipeline := s.cfg.Attempts > 1
	if mayPipeline {
		limit = max(limit, s.completions.count(time.Since(s.conn.StartedAt)))
	}
	if inFlight == 0 || inFlight+wanted <= limit {
		return min(wanted, limit)
	}
	if s.IsSequential() {
		return max(limit-inFlight, 0)
	}
	unread := s.window.unread(s.conn.WatchedStdin.BytesRead())
	if mayPipeline && !s.isEmitting { // While an output waits for credit, finished records still seem to be in progress.
		limit = max(limit, (inFlight-unread)/concurrentRecordsPerUnread)
	}
	return max(min(wanted, limit-unread), 0)
}

// concurrentRecordsPerUnread lets a program that works on many records have one more in its pipe for each such number
// of them. A large window then fills after a few polls.
const concurrentRecordsPerUnread = 4

// completionPeriod sets how much work may wait in a pipe: what the process has completed in the current and the previous
// period. That bridges the time until weir is scheduled again, and is too short to delay a stop.
const completionPeriod = 16 * time.Millisecond

// recentCompletions counts the records that a process has completed lately. Its methods take the age of the process.
type recentCompletions struct {
	period            int64 // number of the current period
	current, previous int
}

func (c *recentCompletions) add(age time.Duration, records int) {
	c.advance(age)
	c.current += records
}

func (c *recentCompletions) count(age time.Duration) int {
	c.advance(age)
	return c.current + c.previous
}

func (c *recentCompletions) advance(age time.Duration) {
	switch period := int64(age / completionPeriod); period {
	case c.period:
	case c.period + 1:
		*c = recentCompletions{period: period, previous: c.current}
	default:
		*c = recentCompletions{period: period}
	}
}
