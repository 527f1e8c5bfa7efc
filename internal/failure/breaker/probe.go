package breaker

import (
	"math"
	"time"
)

// A stretch of bad records opens the breaker just as an outage does. Probes in input order would need one backoff for each
// of those records, so the probes skip ahead:
//
//  1. Whenever a probe is due, the caller offers the waiting records one by one, and returns the skipped ones to their queue.
//  2. The first probe skips minSkip untried lines, and each further one four times as many, up to maxSkip.
//  3. From then on, every other probe samples the lines in between.
//  4. If there are too few lines, the skipped ones return after WaitDelay. That starts a new pass over the queue, which
//     takes the last of them.

const (
	// The delay between two probes doubles from minProbeDelay to maxProbeDelay.
	minProbeDelay = 100 * time.Millisecond
	maxProbeDelay = 2 * time.Second
	// maxCostlyProbeDelay replaces maxProbeDelay if each failed probe uses an attempt, and may make a dead letter.
	maxCostlyProbeDelay = 10 * time.Second
	// The distance grows skipGrowths times, from minSkip to maxSkip: as many records as a sender retains.
	minSkip     = 16
	skipGrowths = 4
	maxSkip     = minSkip << (2 * skipGrowths)
	// retryProbeInterval is how often a probe may be a record that has used an attempt. Some services fail the first attempt
	// of every record.
	retryProbeInterval = 4
)

// A search is the state of the probes since the last success.
type search struct {
	skipped      map[ID]bool // the records that were passed over with untried lines
	failedProbes int
	nextProbeAt  time.Time
	distantTries int // failed probes that were chosen by their distance
	reach        int // the most untried lines that one pass over the queue has seen

	costsAttempts bool // failures use attempts, so maxCostlyProbeDelay applies, and only a probe closes the breaker

	// These fields describe the choice of the next probe, or the probe in flight.
	passStartedAt time.Time // zero until a record is offered
	passed        int       // untried lines that were skipped in the current pass over the queue
	shortfall     int       // by how many lines the distance was reduced, because the queue had no more

	isProbing, probesLine, isRetry, hasFailed bool
	probe                                     ID
	probeLines                                int
}

func (s *search) isProbe(id ID) bool { return s.isProbing && s.probe == id }

func (s *search) recordFailure(id ID) { s.hasFailed = s.hasFailed || s.isProbe(id) }

// remainingDistance returns how many more untried lines the next probe should skip. Multiples of the golden ratio spread
// the samples evenly, however few lines there are.
func (s *search) remainingDistance() int {
	distance := minSkip << (2 * min(s.distantTries, skipGrowths))
	if s.distantTries > skipGrowths && s.distantTries%2 == 1 {
		_, fraction := math.Modf(float64(s.distantTries/2) * math.Phi)
		distance = int(fraction * float64(min(s.reach, maxSkip)))
	}
	return max(distance-s.shortfall-s.passed, 0)
}

// advancePass starts a new pass over the queue if one is due. It reports whether a pass has ended without an untried line.
func (s *search) advancePass(now time.Time) (isAllTried bool) {
	if s.passStartedAt.IsZero() {
		s.passStartedAt = now
	}
	if now.Sub(s.passStartedAt) < WaitDelay {
		return false
	}
	isAllTried = s.passed == 0
	s.shortfall += s.remainingDistance() + 1
	s.passStartedAt, s.passed = now, 0
	return isAllTried
}

// A Candidate is a waiting record that could be the next probe.
type Candidate struct {
	ID      ID
	Lines   int
	IsRetry bool // the record has used an attempt
	IsKeyed bool // its lines must be called in order
}

// A Choice is the result of Breaker.Offer.
type Choice int

const (
	// Skip returns the record to its queue, for WaitDelay.
	Skip Choice = iota
	// ProbeRecord makes the record's usual call.
	ProbeRecord
	// ProbeLine makes a call for the line of the record that NextProbeLine returns.
	ProbeLine
)

// IsProbe reports whether a record is the probe in flight.
func (b *Breaker) IsProbe(id ID) bool { return b.search.isProbe(id) }

// NextProbe returns when an open breaker allows its next probe. ok is false while a probe is in flight.
func (b *Breaker) NextProbe() (at time.Time, ok bool) {
	return b.search.nextProbeAt, !b.search.isProbing
}

// Offer offers a record as the probe that is due. Unless the result is Skip, the caller must make the call and then call
// EndProbe.
func (b *Breaker) Offer(c Candidate, now time.Time) Choice {
	if b.stall.pendingStop != nil {
		return Skip
	}
	s, untried := &b.search, b.untriedLines(c.ID, c.Lines)
	isAllTried := s.advancePass(now)
	s.reach = max(s.reach, s.passed+untried)
	s.isRetry = untried == 0 && c.IsRetry && s.failedProbes%retryProbeInterval == retryProbeInterval-1
	if untried > s.remainingDistance() || s.isRetry || isAllTried {
		h := b.records[c.ID]
		s.isProbing, s.probe, s.probeLines = true, c.ID, c.Lines
		if h == nil || h.triedLines == nil || untried == 0 {
			return ProbeRecord
		}
		s.recordSkip(c.ID) // The other lines of the block wait.
		if s.probesLine = !c.IsKeyed; s.probesLine {
			return ProbeLine
		}
		return ProbeRecord
	}
	if untried > 0 {
		s.recordSkip(c.ID)
		s.passed += untried
	}
	return Skip
}

func (s *search) recordSkip(id ID) {
	if s.skipped == nil || len(s.skipped) == maxTrackedRecords { // Most have then gone to other nodes.
		s.skipped = make(map[ID]bool)
	}
	s.skipped[id] = true
}

// IsTried reports whether a waiting record with that many lines has been tried, in the sense of rule 4.
func (b *Breaker) IsTried(id ID, lines int) bool {
	h := b.records[id]
	if h != nil && h.hasAnyFailure && id.precedes(b.furthestSuccess[id.Source]) {
		return true
	}
	return b.untriedLines(id, lines) == 0
}

func (b *Breaker) untriedLines(id ID, lines int) int {
	h := b.records[id]
	switch {
	case h == nil:
		return max(lines, 1)
	case h.isTried:
		return 0
	}
	untried := max(lines, 1) - h.lastInOrder
	for line := range h.triedLines {
		if line > h.lastInOrder {
			untried--
		}
	}
	return max(untried, 0)
}

// NextProbeLine returns the line, from 1, that the probe in flight should try. ok is false unless id is that probe, its
// Choice was ProbeLine, no call for it has ended yet, and an untried line is left. A line may need no call, so the
// caller asks until then.
func (b *Breaker) NextProbeLine(id ID) (line int, ok bool) {
	s, h := &b.search, b.records[id]
	if !s.isProbe(id) || !s.probesLine || s.hasFailed || h == nil || h.triedLines == nil {
		return 0, false
	}
	for next, toSkip := h.lastInOrder+1, s.remainingDistance(); next <= s.probeLines && toSkip >= 0; next++ {
		if !h.triedLines[next] {
			line = next
			toSkip--
		}
	}
	if line > 0 {
		h.triedLines[line] = true
	}
	return line, line > 0
}

// EndProbe allows the next probe. That is due immediately unless this one has failed: a probe that was served from a
// cache, for example, shows nothing.
func (b *Breaker) EndProbe(now time.Time) {
	s := &b.search
	if s.hasFailed {
		limit := maxProbeDelay
		if s.costsAttempts {
			limit = maxCostlyProbeDelay
		}
		s.nextProbeAt = now.Add(min(minProbeDelay<<min(s.failedProbes, 8), limit)) // 8 doublings exceed the limit
		if s.failedProbes++; !s.isRetry {
			s.distantTries++
		}
		s.passStartedAt, s.passed, s.shortfall = time.Time{}, 0, 0
	}
	s.isProbing, s.probesLine, s.hasFailed = false, false, false
}
