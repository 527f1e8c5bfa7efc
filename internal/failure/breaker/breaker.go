// Package breaker protects records from a service that fails, and the service from the records. A service is a program
// or an HTTP endpoint.
//
// A Breaker decides whether a failed call uses one of its record's attempts, and limits the calls during an outage. A
// Throttle adapts the rate and the concurrency of requests to an endpoint. Both are pure state machines: the caller
// provides the clock and the lock. DESIGN.md gives the reasons.
package breaker

import (
	"errors"
	"time"
)

const (
	// WaitDelay is how long a record stays away if the open breaker has skipped it, or has seen it fail.
	WaitDelay = time.Second
	// maxTrackedRecords limits the records whose history a Breaker keeps. It equals the number of unacked records that the
	// senders of four nodes can hold.
	maxTrackedRecords = 1 << 14
)

// An ID identifies a record across its retries.
type ID struct{ Source, Gen, Seq, Path uint64 }

// precedes reports whether a record is known to come before another in the input.
func (id ID) precedes(other ID) bool {
	return id.Source == other.Source && id.Gen == other.Gen && id.Seq < other.Seq
}

// A Breaker is the circuit breaker of one role on one node. It implements the five rules of the manual:
//
//  1. Each failure has a Class (class.go).
//  2. The breaker opens when more than Limits.After records have failed for the first time, with no success between them.
//  3. While it is open, the role makes one call at a time, a probe, and failures use no attempts. Probes skip ahead
//     (probe.go). Any success closes the breaker. The skipped records cannot open it again until an earlier one of them
//     has succeeded. A call that must not be repeated freely still uses an attempt (see alwaysUsesAttempt).
//  4. Once every remaining record of a batch run has been tried, those records use their attempts. A record that has
//     failed, alone or with others, has been tried once any later record has succeeded.
//  5. A batch run stops if its records wait, and all calls have failed for Limits.Timeout (stall.go).
type Breaker struct {
	cfg       Config
	maxStreak int
	records   map[ID]*history // the unfinished records that have failed, or were skipped
	// neverRepeats is set for a role with a single attempt, unless Limits.After asks for the usual rules. Only
	// ErrUncertain counts under rule 2 then.
	neverRepeats bool
	// skippedBelow makes the records before it exempt too. A successful probe has passed them, but another node may have had them
	// at the time.
	skippedBelow ID
	// furthestSuccess has, by ID.Source, the last record in input order that has succeeded.
	furthestSuccess map[uint64]ID

	streak       int // first failures since the last success
	hasSucceeded bool
	isAllTried   bool // rule 4 applies
	search       search
	stall        stallTimer
	pausedUntil  time.Time
}

// history is what a Breaker knows about an unfinished record.
type history struct {
	hasFailed bool // a failure of the entire record has counted under rule 2
	isTried   bool // that failure concerned nothing that could still be split
	isExempt  bool // the record was skipped, and cannot open the breaker

	// hasAnyFailure also covers a failure of one of the record's lines or of its group, and a crash of its program that
	// another record has caused.
	hasAnyFailure bool

	// The remaining fields are set once a handler has tried single lines of the record. Lines are numbered from 1.
	triedLines   map[int]bool // the lines that have failed, or have been a probe
	lastInOrder  int          // the furthest line that the handler has reached by itself
	hasDeadLines bool         // in the record's current call
}

// New returns a closed Breaker for a role with that many attempts.
func New(cfg Config, attempts int) *Breaker {
	return &Breaker{
		cfg: cfg, maxStreak: cfg.Limits.maxStreak(), neverRepeats: attempts == 1 && cfg.Limits.After == 0,
		records: make(map[ID]*history), furthestSuccess: make(map[uint64]ID),
	}
}

// IsOpen reports whether calls are limited to probes.
func (b *Breaker) IsOpen() bool { return b.streak > b.maxStreak && !b.isAllTried || b.stall.isOverdue }

// PausedUntil returns the end of the latest pause that the service has asked for.
func (b *Breaker) PausedUntil() time.Time { return b.pausedUntil }

func (b *Breaker) isBatch() bool { return b.cfg.Policy == StopWhenStalled }

// WatchesInput reports whether rule 4 depends on the input at present. The caller must then keep calling SetAllTried.
func (b *Breaker) WatchesInput() bool { return b.isBatch() && b.streak > b.maxStreak }

// SetAllTried records whether the input has ended, and every remaining record has been tried.
func (b *Breaker) SetAllTried(isAllTried bool) { b.isAllTried = isAllTried }

// A Failure describes a failed call.
type Failure struct {
	ID   ID
	Line int // the line of the record that has failed by itself, from 1; 0 means the entire record
	Err  error
	// CanSplit is set if the call had several lines or records, which will be tried separately if it keeps failing.
	CanSplit      bool
	IsLastAttempt bool
	IsReplay      bool // the record has been a dead letter, so this is not its first failure
	StartedAt     time.Time
	InFlight      int           // how many other records are in calls
	Describe      func() string // identifies the record in a message
}

// An Action says what happens to a failed record.
type Action int

const (
	// Proceed treats the error as if there were no breaker.
	Proceed Action = iota
	// UseAttempt retries the record after the role's backoff, and uses one of its attempts.
	UseAttempt
	// Hold retries the record after Decision.Delay, without using an attempt.
	Hold
	// Stop stops the run.
	Stop
)

// A Decision is the result of Breaker.Fail.
type Decision struct {
	Action Action
	Delay  time.Duration // for Hold
	Reason error         // for Stop
}

// Fail records a failed call, and decides what happens to its record.
func (b *Breaker) Fail(f Failure, now time.Time) Decision {
	class, pause := Classify(f.Err)
	if until := now.Add(pause); pause > 0 && until.After(b.pausedUntil) {
		b.pausedUntil = until
	}
	h := b.historyOf(f.ID)
	h.hasAnyFailure = true
	if class == Neutral || class == Bad && f.Line == 0 {
		return Decision{}
	}
	// One bad line fails its entire block, and one bad record its group. Such a failure only leads to their being split.
	counts := !f.CanSplit || class == Unavailable
	isFirst := counts && h.recordFailure(f)
	if class == Bad {
		h.hasDeadLines = true
		return Decision{}
	}
	isExempt := h.isExempt || f.ID.precedes(b.skippedBelow) || f.IsReplay
	mayOpen := !b.neverRepeats || errors.Is(f.Err, ErrUncertain)
	if isFirst && mayOpen && !isExempt {
		b.streak++
	}
	b.search.recordFailure(f.ID)
	b.stall.record(f.StartedAt, pause, now)
	d := b.decide(f, class, counts, pause, now)
	h.hasDeadLines = f.Line > 0 && d.Action == Proceed
	return d
}

// decide chooses the action for a failure that has been recorded.
func (b *Breaker) decide(f Failure, class Class, counts bool, pause time.Duration, now time.Time) Decision {
	isHeld := counts && b.IsOpen()
	if isHeld && b.alwaysUsesAttempt(f, class) {
		// A run that stopped at this record would repeat its call when resumed, so the next probe stops the run instead.
		b.stall.pendingStop = b.checkTimeout(f, class, pause, now)
		b.search.costsAttempts = b.stall.pendingStop == nil
		isHeld = false
	}
	if class == Unavailable || isHeld {
		if reason := b.checkTimeout(f, class, pause, now); reason != nil {
			return Decision{Action: Stop, Reason: reason}
		}
	}
	switch {
	case isHeld:
		return Decision{Action: Hold, Delay: WaitDelay}
	case class == Failed && !f.IsLastAttempt:
		return Decision{Action: UseAttempt}
	}
	return Decision{}
}

// alwaysUsesAttempt reports whether a failure uses an attempt even while the breaker is open.
func (b *Breaker) alwaysUsesAttempt(f Failure, class Class) bool {
	return class == Failed && (b.neverRepeats || errors.Is(f.Err, ErrUncertain))
}

// recordFailure records a failure of the record or of one of its lines, and reports whether it is the first.
func (h *history) recordFailure(f Failure) (isFirst bool) {
	if f.Line == 0 {
		isFirst, h.hasFailed, h.isTried = !h.hasFailed, true, h.isTried || !f.CanSplit
		return isFirst
	}
	if h.triedLines[f.Line] {
		return false
	}
	if h.triedLines == nil {
		h.triedLines = make(map[int]bool)
	}
	h.triedLines[f.Line], h.lastInOrder = true, max(h.lastInOrder, f.Line)
	return true
}

// Succeed records a successful call for a record or for a part of it, which closes the breaker.
func (b *Breaker) Succeed(id ID) {
	// A call that started before the breaker opened says nothing about the records that were skipped since.
	if b.search.isProbe(id) {
		for skipped := range b.search.skipped {
			b.historyOf(skipped).isExempt = true
		}
		if !id.precedes(b.skippedBelow) {
			b.skippedBelow = id
		}
	}
	if len(b.furthestSuccess) == maxTrackedRecords { // Most of these sources have ended.
		clear(b.furthestSuccess)
	}
	if !id.precedes(b.furthestSuccess[id.Source]) {
		b.furthestSuccess[id.Source] = id
	}
	b.hasSucceeded, b.stall = true, stallTimer{}
	// Each slow call from before the outage would close the breaker again, and cost further records their attempts.
	if b.search.costsAttempts && b.IsOpen() && !b.search.isProbe(id) {
		return
	}
	b.streak = 0
	b.search = search{isProbing: b.search.isProbing, probe: b.search.probe}
}

// Finish drops the history of a record that its handler has completed. It reports whether all its lines have passed.
func (b *Breaker) Finish(id ID) (isClean bool) {
	var h *history
	if len(b.records)+len(b.search.skipped) > 0 { // Both are usually empty, and the lookups would then be most of the cost.
		h = b.records[id]
		b.Drop(id)
	}
	// The stretch of bad records ends here, if there was one. The earlier ones stay exempt, in whatever order they return.
	if h != nil && h.isExempt && !h.hasDeadLines {
		for other, history := range b.records {
			history.isExempt = history.isExempt && other.precedes(id)
		}
	}
	if id.precedes(b.skippedBelow) && (h == nil || h.isExempt && !h.hasDeadLines) {
		b.skippedBelow = id
	}
	return h == nil || !h.hasDeadLines
}

// Drop drops the history of a record that has become a dead letter.
func (b *Breaker) Drop(id ID) {
	delete(b.records, id)
	delete(b.search.skipped, id)
}

// historyOf returns the history of a record, which it creates if necessary. If there are too many, it evicts an arbitrary
// one, because records that finish on other nodes leave theirs behind.
func (b *Breaker) historyOf(id ID) *history {
	if h := b.records[id]; h != nil {
		return h
	}
	if len(b.records) == maxTrackedRecords {
		for other := range b.records {
			delete(b.records, other)
			break
		}
	}
	b.records[id] = new(history)
	return b.records[id]
}
