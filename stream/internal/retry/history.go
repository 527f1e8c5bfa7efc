package retry

import (
	"weir/stream"
	"weir/stream/wire"
)

// maxTrackedFailures limits how many failed records an inlet remembers. It is more than the number of records that
// the handlers can be working on at one time, as long as those come from only a few links.
const maxTrackedFailures = 1024

// RecordID is a record's ID without the hash of its body, which is not known yet when the record arrives.
type RecordID struct{ Source, Gen, Seq, Path uint64 }

// FailureCounts maps a record to the number of attempts that it has failed at this inlet. Senders count attempts too,
// but the NACK frame that reports a failure is lost if the link closes first. Without this count, a record that takes
// long and then fails could be redelivered forever. Protected by Inlet.mu.
type FailureCounts map[RecordID]int

// Add stores that the given attempt of a record has failed.
func (f *FailureCounts) Add(id RecordID, attempt int) {
	if *f == nil {
		*f = make(FailureCounts)
	}
	if len(*f) == maxTrackedFailures {
		for other := range *f { // evict an arbitrary entry
			delete(*f, other)
			break
		}
	}
	(*f)[id] = attempt
}

// RaiseAttempt raises the attempt number of a redelivered record if its sender has missed a failure.
func (f FailureCounts) RaiseAttempt(r *wire.Record) {
	if len(f) == 0 {
		return
	}
	if n := f[RecordID{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Path: r.Path}]; uint64(n) >= r.Attempt {
		r.Attempt = uint64(n) + 1
	}
}

// MaxTrackedDeadLetters limits how many dead letters an inlet remembers. Recent ones suffice, because a record that is
// before its tap's checkpoint is never delivered again.
const MaxTrackedDeadLetters = 4096

// DeadLetterHistory holds the most recent records of keyed edges that became dead letters at this inlet. Such a record
// is delivered again if its ack is lost or its tap rereads it. It must remain a dead letter, because later records with
// the same key have already been handled. Protected by Inlet.mu.
type DeadLetterHistory struct {
	attempts FailureCounts // the attempt on which each record became a dead letter
	reasons  map[RecordID]error
	order    []RecordID // oldest first
}

// Add adds a dead letter to the history, and evicts the oldest one if the history is full.
func (h *DeadLetterHistory) Add(id RecordID, attempt int, reason error) {
	if h.reasons[id] != nil {
		return
	}
	if h.reasons == nil {
		h.attempts = make(FailureCounts)
		h.reasons = make(map[RecordID]error)
	}
	if len(h.order) == MaxTrackedDeadLetters {
		delete(h.attempts, h.order[0])
		delete(h.reasons, h.order[0])
		h.order = h.order[1:]
	}
	h.attempts[id] = max(attempt, 1)
	h.reasons[id] = reason
	h.order = append(h.order, id)
}

// RaiseAttempt raises the attempt number of a keyed record that is a known dead letter. That is how the record gets
// noticed: the inlet consults this history, before calling the handler, only for records that are past their first
// attempt. It puts each of them into a batch of its own.
func (h *DeadLetterHistory) RaiseAttempt(r *wire.Record) {
	if r.Keyed {
		h.attempts.RaiseAttempt(r)
	}
}

// Reason returns why a record became a dead letter, or nil if it did not.
func (h *DeadLetterHistory) Reason(id RecordID) error { return h.reasons[id] }

// IDOf returns id without the hash of the body.
func IDOf(id stream.ID) RecordID {
	return RecordID{Source: id.Source, Gen: id.Gen, Seq: id.Seq, Path: id.Path}
}
