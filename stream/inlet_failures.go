package stream

import (
	"errors"

	"weir/stream/wire"
)

// maxTrackedFailures limits how many failed records an inlet remembers. It is more than the number of records that
// the handlers can be working on at one time, as long as those come from only a few links.
const maxTrackedFailures = 1024

// failureCounts maps a record to the number of attempts that it has failed at this inlet. Senders count attempts too,
// but the NACK frame that reports a failure is lost if the link closes first. Without this count, a record that takes
// long and then fails could be redelivered forever. Protected by Inlet.mu.
type failureCounts map[ID]int

// add stores that the given attempt of a record has failed.
func (f *failureCounts) add(id ID, attempt int) {
	if *f == nil {
		*f = make(failureCounts)
	}
	if len(*f) == maxTrackedFailures {
		for other := range *f { // evict an arbitrary entry
			delete(*f, other)
			break
		}
	}
	id.Sum = 0 // Sum, the hash of the body, is not known yet when a record arrives
	(*f)[id] = attempt
}

// raiseAttempt raises the attempt number of a redelivered record if its sender has missed a failure.
func (f failureCounts) raiseAttempt(r *wire.Record) {
	if len(f) == 0 {
		return
	}
	if n := f[ID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path}]; uint64(n) >= r.Attempt {
		r.Attempt = uint64(n) + 1
	}
}

// maxTrackedDeadLetters limits how many dead letters an inlet remembers. Recent ones suffice, because a record that is
// before its tap's checkpoint is never delivered again.
const maxTrackedDeadLetters = 4096

// deadLetterHistory holds the most recent records of keyed edges that became dead letters at this inlet. Such a record
// is delivered again if its ack is lost or its tap rereads it. It must remain a dead letter, because later records with
// the same key have already been handled. Protected by Inlet.mu.
type deadLetterHistory struct {
	attempts failureCounts // the attempt on which each record became a dead letter
	reasons  map[ID]error
	order    []ID // oldest first
}

// add adds a dead letter to the history, and evicts the oldest one if the history is full.
func (h *deadLetterHistory) add(id ID, attempt int, reason error) {
	id.Sum = 0
	if h.reasons[id] != nil {
		return
	}
	if h.reasons == nil {
		h.attempts = make(failureCounts)
		h.reasons = make(map[ID]error)
	}
	if len(h.order) == maxTrackedDeadLetters {
		delete(h.attempts, h.order[0])
		delete(h.reasons, h.order[0])
		h.order = h.order[1:]
	}
	h.attempts[id] = max(attempt, 1)
	h.reasons[id] = reason
	h.order = append(h.order, id)
}

// raiseAttempt raises the attempt number of a keyed record that is a known dead letter. That is how the record gets
// noticed: the inlet consults this history, before calling the handler, only for records that are past their first
// attempt. It puts each of them into a batch of its own.
func (h *deadLetterHistory) raiseAttempt(r *wire.Record) {
	if r.Keyed {
		h.attempts.raiseAttempt(r)
	}
}

// Remember adds a dead letter that the role produced earlier to the inlet's history of dead letters. Only the record's
// ID, its attempt number and the reason are used. If the record arrives again on a keyed edge, it remains a dead letter
// and no handler receives it. Call Remember with the oldest dead letter first.
func (in *Inlet) Remember(l Letter) {
	in.failures.addDeadLetter(&l.Record, errors.New(l.Reason))
}

// failureHistory is what an inlet remembers of the records that have failed there. Protected by Inlet.mu, which its
// methods acquire.
type failureHistory struct {
	lock   *dispatchLock
	counts failureCounts
	dead   deadLetterHistory
}

func (h *failureHistory) addFailedAttempt(rec *Record) {
	h.lock.mu.Lock()
	defer h.lock.mu.Unlock()
	h.counts.add(rec.ID, rec.Attempt)
}

func (h *failureHistory) addDeadLetter(rec *Record, reason error) {
	h.lock.mu.Lock()
	defer h.lock.mu.Unlock()
	h.dead.add(rec.ID, rec.Attempt, reason)
}

// deadLetterReason returns the reason why a keyed record became a dead letter at this inlet, or nil if it did not.
func (h *failureHistory) deadLetterReason(id ID) error {
	h.lock.mu.Lock()
	defer h.lock.mu.Unlock()
	id.Sum = 0
	return h.dead.reasons[id]
}
