package breaker

import "time"

// A few failures in a row do not open the breaker. At the end of the input, or in an ordered role, an outage causes no
// more than that, because there are no other records to fail. This file decides when such failures need further evidence.

const (
	// Where no check is possible, minSuspiciousStreak failures in a row are blamed only after uncheckedGrace, which should
	// outlast the restart of a service. Two bad records may well be adjacent.
	minSuspiciousStreak = 3
	uncheckedGrace      = 30 * time.Second
)

// furthestOutcome is the outcome of the record that is furthest along in the input, among those that have had a call.
type furthestOutcome struct {
	id        ID
	succeeded bool
}

// observe records an outcome. Records of different sources have no order, so a new source takes over.
func (o *furthestOutcome) observe(id ID, succeeded bool) {
	if id.Source != o.id.Source || id.Gen != o.id.Gen || id.Seq > o.id.Seq || id == o.id || id.Seq == o.id.Seq && !succeeded {
		*o = furthestOutcome{id, succeeded}
	}
}

// failsAmongSuccesses reports whether a later record has succeeded, and the neighbors of this one have not failed. An outage
// does not select records like that. In a small input, all calls may start before the first fails, so none makes a suspect.
func (b *Breaker) failsAmongSuccesses(id ID) bool {
	previous, next := id, id
	previous.Seq--
	next.Seq++
	_, previousFailed := b.records[previous]
	_, nextFailed := b.records[next]
	return b.furthest.succeeded && !b.isReordered && !previousFailed && !nextFailed
}

// LacksEvidence reports whether the next failure of a record would be its last, although nothing shows that the service
// works. The caller should then make a check first. A block is bisected instead, unless that has failed to settle it.
func (b *Breaker) LacksEvidence(id ID, isLastAttempt, isBlock bool) bool {
	h, known := b.records[id]
	if !known || b.isOpen || h.onlySkipped || h.class > Unavailable || h.refunds > 0 || !h.failedAt.After(b.excusedUntil) || isBlock && h.holds == 0 {
		return false
	}
	hasEvidence := h.isSuspect && !h.isPresumed || !b.lastSuccessStart.Before(h.failedAt)
	return (isLastAttempt || h.class == Rejected) && !hasEvidence && !b.failsAmongSuccesses(id)
}

// mayBlameIsolated reports whether one of a few failed records may be blamed although it is no suspect.
func (b *Breaker) mayBlameIsolated(f Failure, now time.Time) bool {
	switch {
	case b.cfg.ServesJobs, b.failsAmongSuccesses(f.ID):
		return true
	case f.CanCheck:
		return false
	}
	return !b.HasSucceeded() || len(b.streak) < minSuspiciousStreak || now.Sub(b.streak[0]) >= uncheckedGrace
}

// RecordSucceeded records which record a successful call belonged to.
func (b *Breaker) RecordSucceeded(id ID) { b.furthest.observe(id, true) }
