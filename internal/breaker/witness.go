package breaker

import "time"

// A role that can make no checks gets its evidence only from good records, and each can give it once. If all of them were
// handled while bad records wait for their first call, those would look like an outage. The role therefore saves one
// record, the witness:
//
//  1. The witness is the furthest waiting record, which is the least likely to belong to the same stretch of bad ones.
//  2. Each other waiting record gets one call. If that fails, the record waits for a success.
//  3. The witness gets its call last. Its success makes suspects of all the records that have failed.

// maxWitnessWait is how long a witness waits for the next of the other records, which may have gone to another node.
const maxWitnessWait = 10 * time.Second

type witness struct {
	id        ID
	isChosen  bool
	expiresAt time.Time // zero if no witness is needed
}

// offer makes a record the witness, unless the current one is further along in the input.
func (w *witness) offer(id ID) {
	if !w.isChosen || id.Seq > w.id.Seq {
		w.id, w.isChosen = id, true
	}
}

// ReserveWitness saves a record for last, if others are waiting for a call. A role without checks calls it when the breaker
// closes, and then offers each record to Postpones for as long as NeedsWitness reports true.
func (b *Breaker) ReserveWitness(now time.Time) {
	for id, h := range b.records {
		if b.awaitsCall(h) {
			b.witness.expiresAt = now.Add(maxWitnessWait)
			if h.onlySkipped || b.isExcused(h.failedAt) {
				b.witness.offer(id)
			}
		}
	}
}

// NeedsWitness reports whether a record is being saved for last.
func (b *Breaker) NeedsWitness(now time.Time) bool { return now.Before(b.witness.expiresAt) }

// Postpones reports whether a record must be offered again after SkipDelay, although the breaker is closed. hasMore says
// that other records are waiting.
func (b *Breaker) Postpones(id ID, hasMore bool, now time.Time) bool {
	w := &b.witness
	if !b.NeedsWitness(now) {
		*w = witness{}
		return false
	}
	h, known := b.records[id]
	if !hasMore && (!known || b.awaitsCall(h)) {
		w.offer(id)
	}
	if !w.isChosen || id != w.id {
		return w.isChosen && known && !b.awaitsCall(h) && !b.SucceededSince(h.failedAt)
	}
	for other, h := range b.records {
		if other != id && b.awaitsCall(h) {
			return true
		}
	}
	return false
}

// awaitsCall reports whether a record must first fail for a success to be evidence against it.
func (b *Breaker) awaitsCall(h recordHistory) bool {
	return h.onlySkipped || h.hasUntriedLines || b.isExcused(h.failedAt)
}

// advanceWitness records that a record has had a call. It must precede the update of the record's history.
func (b *Breaker) advanceWitness(id ID, now time.Time) {
	switch h, known := b.records[id]; {
	case !b.NeedsWitness(now), b.witness.isChosen && id == b.witness.id:
		b.witness = witness{}
	case known && b.awaitsCall(h):
		b.witness.expiresAt = now.Add(maxWitnessWait)
	}
}

// streakLimit returns the longest streak that leaves the breaker closed. After an outage, skipped records count towards
// the streak, but opening the breaker again would use up the good records as probes.
func (b *Breaker) streakLimit(now time.Time) int {
	if b.episode.isOutage && b.witness.isChosen && b.NeedsWitness(now) {
		return maxTolerance
	}
	return b.tolerance
}
