package breaker

import "time"

// A Failure describes a failed call for one record.
type Failure struct {
	ID        ID
	Err       error
	StartedAt time.Time
	// Attempt is the record's attempt, from 1, and Attempts is how many the role allows.
	Attempt, Attempts int
	IsBlock           bool // the record has several lines, of which one may have made it fail
	IsGrouped         bool // the call had further records, which have failed with this one
	IsProbe           bool
	CanCheck          bool // the caller has a successful call that it may repeat
	// IsManyLines is set if blame would make dead letters of more than MaxIsolatedFailures lines, which were not tried alone.
	IsManyLines bool
	// HasTriedAllLines is set if a sink has bisected the entire block, whose failed lines now wait for a success.
	HasTriedAllLines bool
	InFlight         int // how many other records are in calls
}

// An Action says what happens to a failed record.
type Action int

const (
	// Proceed treats the error as if there were no breaker.
	Proceed Action = iota
	// Count retries the record, and uses one of its attempts.
	Count
	// Hold retries the record without using an attempt.
	Hold
	// Blame makes the record a dead letter.
	Blame
	// Stop stops the run.
	Stop
)

// A Decision is the result of Breaker.Fail.
type Decision struct {
	Action Action
	Delay  time.Duration // before the retry; with Count, 0 means the role's backoff
	Reason error         // why the run stops
}

// Fail records a failed call, and decides what happens to its record.
func (b *Breaker) Fail(f Failure, now time.Time) Decision {
	class, pause := Classify(f.Err)
	if until := now.Add(pause); pause > 0 && until.After(b.pausedUntil) {
		b.pausedUntil = until
	}
	if b.advanceWitness(f.ID, now); class == Final {
		delete(b.records, f.ID)
		return Decision{}
	}
	b.furthest.observe(f.ID, false, now)
	b.isReordered = b.isReordered || !class.canBlame()
	b.successesInRow, b.episode.skipsPassed = 0, 0
	if f.IsProbe {
		b.episode.failedProbes++
		b.episode.probeFailed = true
	}
	if b.isOpen && (b.episode.isOutage || b.episode.failedProbes >= outageProbes && len(b.streak) > MaxIsolatedFailures && !b.episode.checkIgnored) {
		b.episode.isOutage, b.excusedUntil = true, now
	}
	if class != Widespread { // Otherwise the block has the class of its lines.
		b.lastClass = class
	}
	var d Decision
	if class != Throttled {
		d = b.decide(f, class, now)
	}
	if d.Action == Blame {
		b.stall = stallTimer{}
		return d
	}
	b.stall.record(f.StartedAt, pause, now)
	if reason := b.stopReason(f, class, pause, now); reason != nil && d.Action != Count {
		return Decision{Action: Stop, Reason: reason}
	}
	return d
}

// evidence is what is known about a record at one of its failures.
type evidence struct {
	recordHistory
	isSuspect       bool // a call that started after the record's first failure has succeeded
	hasFailedBefore bool // since the last outage
	// isQuiet means that no further record has joined the streak since this one last failed, so waiting would show nothing.
	isQuiet bool
}

// decide updates the streak and the record's history, and opens the breaker if necessary.
func (b *Breaker) decide(f Failure, class Class, now time.Time) (d Decision) {
	ev := b.recordFailure(f, class, now)
	isLast := f.Attempt >= f.Attempts || class == Rejected && (f.Attempt > 1 || ev.hasFailedBefore)
	tolerance := b.streakLimit(now)
	// If a few percent of the lines are bad, every block fails until its last attempt bisects it.
	// Likewise, one bad line makes a program retry all records of its group.
	if f.IsBlock && !f.IsManyLines && !isLast && (class == Failed || class == Denied) || f.IsGrouped && class == Transient && !b.cfg.IsEndpoint {
		tolerance = maxTolerance
	}
	waited := now.Sub(ev.firstFailedAt)
	grace, isFew := b.isolatedGrace(class)
	isFew = isFew && (!f.IsManyLines || b.cfg.ServesJobs)
	isIsolated := isFew && (f.CanCheck || b.cfg.ServesJobs || b.isWithinUnprovenLimit() || b.wasOvertaken(ev.recordHistory))
	needsEvidence := class.canBlame() && !isIsolated && (!isFew || waited >= fewFailuresGrace) && (isLast || class == Unavailable)
	switch {
	case f.HasTriedAllLines && b.witness.isChosen:
	case class == Widespread:
		b.open(now)
	case ev.isSuspect, ev.isPresumed:
	// Only a failure without other calls in flight can stop the run, and calls that wait for a process may never cease.
	case !b.stall.since.IsZero() && now.Sub(b.stall.since) >= StallLimit:
		b.open(now)
	// The retries of a sink have no growing delay, so even a few records would keep the endpoint busy.
	case b.cfg.IsSink && class == Transient && len(b.streak) > 1 && waited >= fewFailuresGrace:
		b.open(now)
	// Failures are often faster than successes, so the streak must also outnumber the calls that may yet succeed.
	case len(b.streak) > max(tolerance, f.InFlight), needsEvidence && ev.hasFailedBefore && ev.isQuiet && f.InFlight == 0:
		b.open(now)
	}
	// With Retry-After, each further call would pause the role again.
	mayBeOverload := class == Unavailable && b.sawOverload && ev.lastAttemptHolds < unavailableRetries && !b.pausedUntil.After(now)
	isProven := ev.isSuspect && waited >= b.suspectGrace(class) && !mayBeOverload ||
		isIsolated && ev.isQuiet && waited >= grace && b.mayBlameIsolated(f, now)
	switch {
	case class == Widespread, b.isOpen && (f.IsProbe || f.StartedAt.After(b.episode.openedAt) || isLast || class > Denied):
		d = Decision{Action: Hold, Delay: SkipDelay}
	case class == Transient:
	case ev.refunds > 0 || class == Unavailable && !ev.isSuspect || isLast && !isProven:
		d = Decision{Action: Hold, Delay: doubled(minHoldDelay, ev.holds, maxHoldDelay)}
		ev.refunds = max(ev.refunds-1, 0)
		if ev.holds++; isLast {
			ev.lastAttemptHolds++
		}
	case isLast:
		delete(b.records, f.ID)
		return Decision{Action: Blame}
	default:
		if d.Action = Count; class == Rejected {
			d.Delay = minHoldDelay
		}
		ev.attemptsUsed++
	}
	b.remember(f.ID, ev.recordHistory)
	return d
}

// recordFailure adds a record to the streak, unless it is a suspect or already there, and returns its updated history.
func (b *Breaker) recordFailure(f Failure, class Class, now time.Time) evidence {
	h, known := b.records[f.ID]
	if h.onlySkipped && !h.failedAt.After(b.skipsVoidUntil) {
		h, known = recordHistory{}, false
	}
	hasSucceededSince := known && !h.onlySkipped && !b.lastSuccessStart.Before(h.firstFailedAt)
	isInStreak := known && !h.onlySkipped && !h.isPresumed && !hasSucceededSince
	isExcused := known && b.isExcused(h.failedAt)
	ev := evidence{hasFailedBefore: known && !h.onlySkipped && !isExcused}
	switch {
	case isExcused:
		ev.refunds = h.refunds + h.attemptsUsed
	case known && h.class != b.lastClass:
		ev.hasFailedBefore, ev.refunds, ev.isQuiet = false, h.refunds, true
	case known:
		ev.recordHistory = h
		ev.isSuspect, ev.isPresumed = hasSucceededSince, h.onlySkipped && !b.isOpen
		ev.isQuiet = len(b.streak) == 0 || !b.streak[len(b.streak)-1].After(h.failedAt)
	default: // Any earlier attempts were on other nodes. A Rejected record comes from there too soon to tell much.
		ev.isQuiet = class != Rejected || len(b.streak) == 0
	}
	if !ev.isSuspect && !ev.isPresumed && !isInStreak && len(b.streak) < maxTrackedRecords {
		b.streak = append(b.streak, now)
	}
	if !ev.hasFailedBefore {
		ev.firstFailedAt, ev.firstStartedAt = now, f.StartedAt
	}
	ev.hasUntriedLines = b.cfg.IsSink && f.IsBlock && !f.HasTriedAllLines && class.canBlame()
	ev.failedAt, ev.onlySkipped, ev.class = now, false, b.lastClass
	return ev
}

// isolatedGrace reports whether the streak is short enough to blame a failure of this class without a later success, and
// how long the record must have been failing.
func (b *Breaker) isolatedGrace(class Class) (grace time.Duration, ok bool) {
	switch {
	case len(b.streak) > MaxIsolatedFailures || class > Denied:
		return 0, false
	case class == Denied && !b.HasSucceeded(): // A wrong URL or password is far more likely than several unknown records.
		return 2 * deniedGrace, len(b.streak) == 1
	case class == Denied:
		return deniedGrace, true
	case class == Failed && b.cfg.IsSink:
		return sinkIsolatedGrace, true
	}
	return 0, true
}

// suspectGrace returns how long a suspect must have been failing before it is blamed.
func (b *Breaker) suspectGrace(class Class) time.Duration {
	if b.cfg.IsSink && (class == Failed || class == Unavailable) {
		return sinkGrace
	}
	return 0
}
