package breaker

import "time"

// A few failures in a row do not open the breaker. At the end of the input, or in an ordered role, an outage causes no
// more than that, because there are no other records to fail. This file decides when such failures need further evidence.

const (
	// MaxUnprovenFailures is how many failures in a row are blamed if no check is possible and no other record is available.
	// With 0, every bad record would stop an ordered role. Two bad records may well be adjacent.
	MaxUnprovenFailures = 2
	// overtakenGrace is how long further records must fail if the only evidence against them is a concurrent success. It
	// should outlast the restart of a service.
	overtakenGrace = 30 * time.Second
	// fewFailuresGrace is how long a few unproven records fail before they open the breaker. In that time the suspects use
	// up their attempts, which may unblock good records with the same keys.
	fewFailuresGrace = 8 * time.Second
	// smallInputRecords is the size of an input from which one check is a negligible cost.
	smallInputRecords = 100
)

// furthestOutcome is the outcome of the record that is furthest along in the input, among those that have had a call.
type furthestOutcome struct {
	id        ID
	succeeded bool
	endedAt   time.Time
}

// observe records an outcome. Records of different sources have no order, so a new source takes over.
func (o *furthestOutcome) observe(id ID, succeeded bool, now time.Time) {
	if id.Source != o.id.Source || id.Gen != o.id.Gen || id.Seq > o.id.Seq || id == o.id || id.Seq == o.id.Seq && !succeeded {
		*o = furthestOutcome{id, succeeded, now}
	}
}

// failsAmongSuccesses reports whether a later record has succeeded, and the neighbors of this one have not failed. An outage
// does not select records like that. In a small input, all calls may start before the first fails, so none makes a suspect.
func (b *Breaker) failsAmongSuccesses(id ID) bool {
	if b.records[id].firstStartedAt.After(b.furthest.endedAt) { // The record has waited for its key, perhaps into an outage.
		return false
	}
	previous, next := id, id
	previous.Seq--
	next.Seq++
	_, previousFailed := b.records[previous]
	_, nextFailed := b.records[next]
	return b.furthest.id.Seq < smallInputRecords && b.furthest.succeeded && !b.isReordered && !previousFailed && !nextFailed
}

// LacksEvidence reports whether the next failure of a record would be its last, although nothing shows that the service
// works. The caller should then make a check first. A block is bisected instead, unless that has failed to settle it.
func (b *Breaker) LacksEvidence(id ID, isLastAttempt, isBlock bool) bool {
	h, known := b.records[id]
	if !known || b.isOpen || h.onlySkipped || h.class > Unavailable || h.refunds > 0 || b.isExcused(h.failedAt) || isBlock && h.holds == 0 {
		return false
	}
	hasEvidence := !b.lastSuccessStart.Before(h.firstFailedAt)
	return (isLastAttempt || h.class == Rejected) && !hasEvidence && !b.failsAmongSuccesses(id)
}

// ExpectsSkipped reports whether the breaker has closed so recently that skipped records may still be on their way back.
func (b *Breaker) ExpectsSkipped(now time.Time) bool { return now.Sub(b.episode.closedAt) < SkipDelay }

// mayBlameIsolated reports whether one of a few failed records may be blamed although it is no suspect.
func (b *Breaker) mayBlameIsolated(f Failure, now time.Time) bool {
	switch {
	case b.cfg.ServesJobs, b.failsAmongSuccesses(f.ID):
		return true
	case f.CanCheck:
		return false
	}
	return b.isWithinUnprovenLimit() || now.Sub(b.streak[0]) >= overtakenGrace
}

// isWithinUnprovenLimit reports whether the records and lines that have failed since the last success are few enough.
func (b *Breaker) isWithinUnprovenLimit() bool {
	return len(b.streak)+b.lines.count <= b.unprovenLimit()
}

// unprovenLimit returns how many failures in a row may be blamed without any evidence. Before the first success the limit
// is higher, so that a small input of bad records ends as dead letters.
func (b *Breaker) unprovenLimit() int {
	switch {
	case b.ResumesOutage():
		return 0
	case b.HasSucceeded():
		return MaxUnprovenFailures
	}
	return MaxIsolatedFailures
}

// wasOvertaken reports whether the furthest record has succeeded, and so has a call that started during a record's first one.
func (b *Breaker) wasOvertaken(h recordHistory) bool {
	return b.furthest.succeeded && !b.isReordered && !b.lastSuccessStart.Before(h.firstStartedAt)
}

// RecordSucceeded records which record a successful call belonged to.
func (b *Breaker) RecordSucceeded(id ID, now time.Time) {
	b.furthest.observe(id, true, now)
	if id.mayFollow(b.furthestSuccess) {
		b.furthestSuccess = id
	}
}

// mayFollow reports false if a record is known to precede another in the input.
func (id ID) mayFollow(other ID) bool {
	return id.Source != other.Source || id.Gen != other.Gen || id.Seq >= other.Seq
}
