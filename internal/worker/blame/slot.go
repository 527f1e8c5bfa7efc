// Package blame decides whether a failure of a program is the fault of a record or of a process, and what follows from
// that. It has no clock, lock or I/O: callers pass facts in, and act on the result.
//
// A bad record fails in every process. A broken process, such as one on a broken GPU, fails every record. One failure
// cannot tell the two apart, so each slot keeps a short history (Slot), and these rules apply:
//
//  1. A record that a dead process has not read is not at fault, and uses no attempt. In a slot with a streak of
//     failures it does use one, though never its last, so that it comes back alone.
//  2. A record that it has read uses an attempt, unless rule 3 or 4 spares it, or the exit code states a Cause.
//  3. If the slot is suspect and another one works, the record is tried there, and only that result counts (Route).
//  4. If the process has read several records, none of them uses its last attempt, unless they are a batch or have only one.
//
// AfterExit applies the rules to a process that has died, and NextStart decides when it is replaced.
package blame

import (
	"hash/maphash"
	"time"
)

const (
	// SuspectStreak is how many different records must fail in a row before a pool's slot that has worked is suspect. One
	// bad record fails repeatedly, and two may well be adjacent.
	SuspectStreak = 3
	// BrokenStreak is the same for the slots of mode each. The number is high enough that an input with many bad records
	// rarely causes a repeated call.
	BrokenStreak = 8

	// minFailingTime is how long a live process must have failed every record before it is replaced.
	minFailingTime = time.Second
	// maxFailingTimeDoublings limits how far that time grows while replacements do not help: to about a minute.
	maxFailingTimeDoublings = 6
)

// An Outcome is what the end of a call shows about its slot.
type Outcome int

const (
	// None means that there is nothing to record.
	None Outcome = iota
	// Inconclusive shows neither that the slot works nor that it does not.
	Inconclusive
	// Succeeded includes the rejection of a record as bad, since a program that can tell so works.
	Succeeded
	// Failed may be the fault of the record or of the process.
	Failed
	// Unavailable says nothing about any record, as with a failed start or a request for a later retry.
	Unavailable
)

// A Cause is how a program has classified a failure.
type Cause int

// The causes. BadData is exit code 65 or the field poison of a frame, and Transient is 75 or the field retry.
const (
	Unclassified Cause = iota
	BadData
	Transient
)

// OfError returns what an error response shows about the live process that has sent it. Only a first attempt counts
// against the process. A retry has failed before, so its record is the likelier cause, and the end of a run often has
// nothing but retries.
func OfError(cause Cause, attempt int) Outcome {
	switch {
	case cause == BadData:
		return Succeeded
	case cause == Transient:
		return Unavailable
	case attempt > 1:
		return Inconclusive
	}
	return Failed
}

// A RecordHash distinguishes records, including the lines of one block.
type RecordHash uint64

var hashSeed = maphash.MakeSeed()

// HashOf returns the hash of a record with an ID and a body.
func HashOf[ID comparable](id ID, body []byte) RecordHash {
	return RecordHash(maphash.Comparable(hashSeed, id) ^ maphash.Bytes(hashSeed, body))
}

// Slot is the history of one position in a role's pool of processes. A replacement process inherits it, because it has
// the same value of WEIR_SLOT, and so the same GPU. The zero value is a slot that has run nothing.
type Slot struct {
	IsWorking    bool // its last conclusive outcome was a success
	HasSucceeded bool
	HasOutcome   bool // a call has ended in the slot, or a process has exited
	Streak       int  // failures since the last success, without immediate repetitions of a record
	// KeyFailures counts the processes since the last success that were blamed for the failure of a keyed record.
	KeyFailures int
	// Replacements counts the live processes since the last success that were replaced for failing every record.
	Replacements int

	lastFailed RecordHash
}

// Observe records an outcome. record matters only for Failed.
func (s *Slot) Observe(outcome Outcome, record RecordHash) {
	switch outcome {
	case None:
		return
	case Succeeded:
		*s = Slot{IsWorking: true, HasSucceeded: true}
	case Failed:
		if s.Streak == 0 || record != s.lastFailed {
			s.Streak++
		}
		s.IsWorking, s.lastFailed = false, record
	case Unavailable:
		s.IsWorking = false
	}
	s.HasOutcome = true
}

// IsSuspect reports whether the slot has failed without ever succeeding, or has a streak.
func (s Slot) IsSuspect() bool { return s.Streak > 0 && !s.HasSucceeded || s.HasStreak() }

// HasStreak reports whether so many different records have failed in a row that even a slot that has worked is suspect.
func (s Slot) HasStreak() bool { return s.Streak >= SuspectStreak }

// NeedsReplacement reports whether the slot's live process must be replaced, although it keeps responding. The process
// has failed every call for failingTime, and took loadTime to start. It fails for at least that long, so restarts in a
// stretch of bad records at most double its duration. The time doubles with each replacement that has not helped.
func (s Slot) NeedsReplacement(failingTime, loadTime time.Duration) bool {
	return s.HasStreak() && failingTime >= max(minFailingTime, loadTime)<<min(s.Replacements, maxFailingTimeDoublings)
}
