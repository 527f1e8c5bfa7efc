// Package breaker protects records from a service that fails, and the service from the records. A service is a program
// or an HTTP endpoint.
//
// A Breaker decides whether a failed call is the fault of its record or of the service, and limits the calls during an
// outage. A Throttle adapts the rate and the concurrency of requests to an endpoint. Both are pure state machines: the
// caller provides the clock and the lock. DESIGN.md explains the rules.
package breaker

import (
	"math"
	"slices"
	"time"
)

const (
	// MaxIsolatedFailures is how many records may fail in a row before the service is suspected.
	MaxIsolatedFailures = 8
	// maxTolerance caps the streak at which the breaker opens. That length starts at MaxIsolatedFailures, and doubles after
	// each false alarm. It starts over after toleranceResetSuccesses successes in a row.
	maxTolerance            = 256
	toleranceResetSuccesses = 64
	// maxTrackedRecords limits the records whose failures a Breaker remembers. It equals the number of unacked records that
	// the senders of four nodes can hold.
	maxTrackedRecords = 1 << 14

	// The delay between two probes doubles from minProbeDelay to maxProbeDelay.
	minProbeDelay = 100 * time.Millisecond
	maxProbeDelay = 5 * time.Second
	// The first probe skips minSkip records. Each of the next skipGrowths probes skips four times as many, which leads to
	// maxSkip: as many as a sender retains.
	minSkip     = 16
	skipGrowths = 4
	maxSkip     = minSkip << (2 * skipGrowths)
	// probesBeforeCheck is how many probes must fail before a check is made although further records could be probed. By
	// then the probes have reached maxSkip.
	probesBeforeCheck = 5
	// outageProbes is how many failed probes establish an outage if no check is possible. They take about ten seconds.
	outageProbes = 8

	// A record that failed without using an attempt waits minHoldDelay, and twice as long after each further such failure,
	// up to maxHoldDelay.
	minHoldDelay = 100 * time.Millisecond
	maxHoldDelay = 2 * time.Second
	// SkipDelay is how long a record stays away if the open breaker has skipped it, or has seen it fail.
	SkipDelay = time.Second

	// unavailableRetries is how many further calls an Unavailable suspect gets after its attempts, once the service has
	// failed a good record like that. An overloaded service does so at random.
	unavailableRetries = 4
	// deniedGrace is how long a Denied record must keep failing to be blamed without a later success.
	deniedGrace = 8 * time.Second
	// A sink's requests have an idempotency key and are cheap to repeat, so a Failed or Unavailable record is blamed only
	// after sinkGrace, which should outlast a brief failure of one of several servers behind an address. Without a later
	// success, a Failed record is blamed after sinkIsolatedGrace.
	sinkGrace         = 10 * time.Second
	sinkIsolatedGrace = time.Minute
)

// A Policy says what a role does during an outage.
type Policy int

const (
	// Wait keeps the records waiting for as long as the outage lasts.
	Wait Policy = iota
	// StopWhenStalled is for batch runs. It stops the run once the outage has lasted for the stall limit.
	StopWhenStalled
	// Ignore disables the breaker.
	Ignore
)

// Config describes the role that a Breaker protects.
type Config struct {
	Policy Policy
	Service
	IsSink bool
	// NoChecks forbids checks, the calls that repeat an earlier one only to see whether the service works.
	NoChecks bool
	// ServesJobs is set if a client waits for each record, and can retry one that has failed.
	ServesJobs bool
	// StatePath is the path for OpenStateFile, or "".
	StatePath string
}

// Service describes what a handler calls.
type Service struct {
	IsEndpoint bool
	// KeepsState is set for a long-running program, which may keep a total for each key, for example.
	KeepsState bool
	// Caches is set if the handler may succeed without a call. It then reports its calls through Guard.Called.
	Caches bool
}

// Caller is implemented by a handler whose role needs a breaker.
type Caller interface {
	// CalledService describes the handler's service. ok is false if there is none.
	CalledService() (s Service, ok bool)
}

// ServiceOf returns the service of a handler, if the handler is a Caller and has one.
func ServiceOf(handler any) (s Service, ok bool) {
	if c, isCaller := handler.(Caller); isCaller {
		return c.CalledService()
	}
	return s, false
}

// An ID identifies a record across its retries.
type ID struct{ Source, Gen, Seq, Path uint64 }

// A Breaker is the circuit breaker of one role on one node.
//
// An outage and a bad record can produce the same error, so the Breaker compares the outcomes of different records:
//
//  1. A failed record joins the streak. A call that starts later and succeeds ends the streak, and makes its records
//     suspects: they have failed although the service works.
//  2. A long streak opens the breaker. The role then makes one call at a time, a probe, and failures use no attempts.
//  3. Probes skip more and more records, to get past a stretch of bad ones. If that does not help, the caller makes a
//     check: it repeats a call that succeeded before. A caller that must not do so saves a record instead (witness.go).
//  4. Any success closes the breaker. If a check has failed in the meantime, there was an outage, and no record is a suspect
//     because of it.
//
// A record is blamed only while the breaker is closed, and only if it is a suspect or one of a few in the streak (evidence.go).
type Breaker struct {
	cfg     Config
	records map[ID]recordHistory
	// streak has the times at which records failed for the first time since lastSuccessStart, in ascending order.
	// Suspects are left out.
	streak           []time.Time
	lines            lineStreak
	witness          witness
	carried          map[ID]Class // the suspects that pass from run to run
	startedInOutage  bool         // see savedState.InOutage
	furthest         furthestOutcome
	furthestSuccess  ID
	isReordered      bool      // records have been postponed, so calls no longer follow the order of the input
	lastSuccessStart time.Time // the latest start of a call that succeeded; zero if none has
	successesInRow   int
	checkWaitedAt    time.Time // when a check last closed the breaker after the delay of trustsCheck
	sawOverload      bool      // a record has succeeded after an Unavailable failure
	lastClass        Class     // of the latest failure of a record or a line
	tolerance        int       // the longest streak that leaves the breaker closed
	pausedUntil      time.Time
	stall            stallTimer

	isOpen  bool
	episode episode // the current or the last period in which the breaker was open
	// Failures up to excusedUntil were caused by an outage. Records that were skipped up to skipsVoidUntil are no suspects.
	excusedUntil, skipsVoidUntil time.Time
}

// An episode is a period in which the breaker is open.
type episode struct {
	startedAt          time.Time // the first failure of the streak that opened the breaker
	openedAt, closedAt time.Time
	isOutage           bool
	checkIgnored       bool // a check has passed, but too early to close the breaker
	checkFailed        bool

	probing      bool // a probe is in flight
	probeFailed  bool // the latest probe has failed
	failedProbes int
	nextProbeAt  time.Time
	searches     int  // failed probes that were chosen by their distance
	skipped      int  // how many records have been skipped since the last probe
	probedRetry  bool // the last probe was chosen because it had used an attempt
	probedLast   bool // no record was waiting after the last probe
	skipsPassed  int  // how many skipped records have succeeded in a row since the breaker closed
}

// recordHistory is what a Breaker remembers about a record that has failed, or has been skipped.
type recordHistory struct {
	firstFailedAt, failedAt time.Time
	firstStartedAt          time.Time // of the call that failed at firstFailedAt
	hasUntriedLines         bool      // the record is a sink's block that has yet to be bisected
	onlySkipped             bool      // the record has had no call; failedAt is when it was skipped
	class                   Class     // A failure of another class has another cause, so it starts a new history.
	isPresumed              bool      // The record was skipped before its latest failure, which is therefore not part of the streak.
	attemptsUsed            int
	refunds                 int // attempts that were used in an outage, and that further failures therefore get for free
	holds                   int // failures that used no attempt
	lastAttemptHolds        int // those of them that were on the last attempt
}

// New returns a closed Breaker.
func New(cfg Config) *Breaker {
	return &Breaker{carried: make(map[ID]Class), cfg: cfg, records: make(map[ID]recordHistory), tolerance: MaxIsolatedFailures}
}

// IsOpen reports whether calls are limited to probes.
func (b *Breaker) IsOpen() bool { return b.isOpen }

// HasSucceeded reports whether any call has succeeded.
func (b *Breaker) HasSucceeded() bool { return !b.lastSuccessStart.IsZero() }

// SucceededSince reports whether a call that started after a failure has succeeded, and no outage explains the failure.
func (b *Breaker) SucceededSince(failedAt time.Time) bool {
	return !b.isExcused(failedAt) && !b.lastSuccessStart.Before(failedAt)
}

// isExcused reports whether an outage has been established since a failure.
func (b *Breaker) isExcused(failedAt time.Time) bool { return !failedAt.After(b.excusedUntil) }

// PausedUntil returns the end of the latest pause that the service has asked for.
func (b *Breaker) PausedUntil() time.Time { return b.pausedUntil }

// NextProbe returns when an open breaker allows its next probe. ok is false while a probe is in flight.
func (b *Breaker) NextProbe() (at time.Time, ok bool) {
	return b.episode.nextProbeAt, !b.episode.probing
}

// StartProbe offers a record as the probe that is due, and reports whether it is taken. If so, the caller must make the
// call and then call EndProbe. Otherwise the record is skipped, and should be offered again after SkipDelay. hasMore
// says that other records are waiting, and isRetry that this one has used an attempt.
func (b *Breaker) StartProbe(id ID, isRetry, hasMore bool, now time.Time) bool {
	e := &b.episode
	// Some services fail the first attempt of every record, so every other probe may be a retry.
	isEarly := hasMore && e.skipped < probeDistance(e.searches, len(b.records))
	if isEarly && (!isRetry || e.probedRetry) {
		e.skipped++
		// The records between two probes are presumed to fail like them. Otherwise a stretch of bad records would open
		// the breaker again when it comes back.
		if _, known := b.records[id]; !known {
			b.remember(id, recordHistory{failedAt: now, onlySkipped: true, class: b.lastClass})
		}
		return false
	}
	e.probing, e.probeFailed, e.probedRetry, e.probedLast = true, false, isEarly, !hasMore
	return true
}

// probeDistance returns how many records to skip, after the given number of failed searches. Once the distance has
// reached its limit, every other probe samples the records that are known to wait. Multiples of the golden ratio spread
// these samples evenly, however few records there are.
func probeDistance(searches, waiting int) int {
	if searches <= skipGrowths || searches%2 == 0 {
		return minSkip << (2 * min(searches, skipGrowths))
	}
	_, fraction := math.Modf(float64(searches/2) * math.Phi)
	return int(fraction * float64(min(waiting, maxSkip)))
}

// EndProbe allows the next probe. That is due immediately unless this one has failed: a probe that was served from a
// cache, for example, shows nothing.
func (b *Breaker) EndProbe(now time.Time) {
	e := &b.episode
	if e.probing = false; !e.probeFailed || !b.isOpen {
		return
	}
	maxDelay := maxProbeDelay
	if b.stopsEarly() { // The probes have little time to find a good record.
		maxDelay = SkipDelay
	}
	e.nextProbeAt = now.Add(doubled(minProbeDelay, e.failedProbes-1, maxDelay))
	if !e.probedRetry {
		e.searches++
	}
	e.skipped = 0
}

// Succeed records a successful call, which closes the breaker.
func (b *Breaker) Succeed(startedAt, now time.Time) {
	b.stall = stallTimer{}
	if startedAt.After(b.lastSuccessStart) {
		b.lastSuccessStart = startedAt
	}
	if b.successesInRow++; b.successesInRow == toleranceResetSuccesses {
		b.tolerance = MaxIsolatedFailures
	}
	// A slow call may complete long after the service has broken, so it is evidence only about earlier failures.
	b.streak = slices.DeleteFunc(b.streak, func(failedAt time.Time) bool { return !failedAt.After(startedAt) })
	b.lines.succeed(startedAt)
	if !b.isOpen || len(b.streak) > b.tolerance {
		return
	}
	b.isOpen, b.episode.closedAt = false, now
	if b.episode.isOutage {
		b.excusedUntil = now
	} else {
		b.raiseTolerance()
	}
}

// Forget drops the history of a record that has been handled.
func (b *Breaker) Forget(id ID, now time.Time) {
	b.advanceWitness(id, now)
	b.DropSuspect(id)
	h, known := b.records[id]
	if !known {
		return
	}
	delete(b.records, id)
	b.sawOverload = b.sawOverload || h.class == Unavailable && !h.onlySkipped
	switch e := &b.episode; {
	case b.isOpen || h.failedAt.Before(e.startedAt) || h.failedAt.After(e.closedAt):
	case h.onlySkipped:
		if e.skipsPassed++; e.skipsPassed > MaxIsolatedFailures { // The stretch of bad records is over.
			b.skipsVoidUntil = e.closedAt
		}
	case e.failedProbes > 0 && e.closedAt.After(b.excusedUntil): // The record was good, so there was a short outage.
		b.excusedUntil = e.closedAt
	}
}

func (b *Breaker) open(now time.Time) {
	if b.isOpen {
		return
	}
	b.isOpen, b.isReordered = true, true
	b.episode = episode{startedAt: now, openedAt: now, probing: b.episode.probing}
	if len(b.streak) > 0 {
		b.episode.startedAt = b.streak[0]
	}
}

func (b *Breaker) raiseTolerance() { b.tolerance = min(2*b.tolerance, maxTolerance) }

// remember stores the history of a record. If there are too many, it evicts an arbitrary one.
func (b *Breaker) remember(id ID, h recordHistory) {
	if _, known := b.records[id]; !known && len(b.records) == maxTrackedRecords {
		for other := range b.records {
			delete(b.records, other)
			break
		}
	}
	b.records[id] = h
}

// doubled returns d after doubling it the given number of times, but at most limit.
func doubled(d time.Duration, times int, limit time.Duration) time.Duration {
	for ; times > 0 && d < limit; times-- {
		d *= 2
	}
	return min(d, limit)
}
