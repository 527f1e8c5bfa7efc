package responsecache

import (
	"math"
	"sync/atomic"
)

// Calls counts the work of a program or an endpoint, in the same unit as its rate limit: requests for an endpoint
// without batch, and lines otherwise.
type Calls struct {
	Made       uint64 `json:"made,omitempty"`
	Repeated   uint64 `json:"repeated,omitempty"`   // Repeated is counted as Repeats describes, and includes Reused.
	Reused     uint64 `json:"reused,omitempty"`     // Reused counts discarded calls whose result a retry could use after all.
	Remembered uint64 `json:"remembered,omitempty"` // calls that were saved by the response cache or the output journal
}

// Plus returns the sum of c and o.
func (c Calls) Plus(o Calls) Calls {
	return Calls{c.Made + o.Made, c.Repeated + o.Repeated, c.Reused + o.Reused, c.Remembered + o.Remembered}
}

// Repeats counts the repeated calls of a role on one node.
//
// A node that makes a call cannot know whether another node has made it before. So each repetition is counted where it is known:
//
//  1. A node that throws a result away, because the record is retried or a helper was faster, counts that call as discarded. This is exact.
//  2. A lost node reports nothing. Every record that it may have had is redelivered with a flag, and all calls for such a record count.
//     This is an upper bound.
//
// No call counts in both ways. Only the sum over all nodes of the role is meaningful.
type Repeats struct {
	discarded, redelivered, reused atomic.Uint64
}

// AddDiscarded counts calls whose result was thrown away.
func (r *Repeats) AddDiscarded(calls uint64) { r.discarded.Add(calls) }

// AddRedelivered counts calls that a lost node may have made too.
func (r *Repeats) AddRedelivered(calls uint64) { r.redelivered.Add(calls) }

// Certain returns the exact part of the count.
func (r *Repeats) Certain() uint64 {
	reused := r.reused.Load()
	discarded := r.discarded.Load()
	return discarded - min(reused, discarded)
}

// Calls returns the counts Repeated and Reused.
func (r *Repeats) Calls() Calls {
	reused := r.reused.Load()
	return Calls{Repeated: r.discarded.Load() + r.redelivered.Load(), Reused: reused}
}

// AllCalls stands for all pending calls of an Attempt.
const AllCalls = math.MaxUint64

// Attempt tracks the calls that are made during one attempt at a record. A call is pending while its result exists only in that attempt.
// A nil Attempt counts nothing. All methods but Reset are safe for concurrent use.
type Attempt struct {
	repeats     *Repeats
	redelivered bool
	pending     atomic.Uint64
}

// Reset begins another attempt.
func (a *Attempt) Reset(repeats *Repeats, redelivered bool) {
	a.repeats, a.redelivered = repeats, redelivered
	a.pending.Store(0)
}

// ForLine returns a separate Attempt for one line of the record.
func (a *Attempt) ForLine() *Attempt {
	if a == nil {
		return nil
	}
	return &Attempt{repeats: a.repeats, redelivered: a.redelivered}
}

// Redelivered reports whether a lost node may have made the record's calls.
func (a *Attempt) Redelivered() bool { return a != nil && a.redelivered }

// Add counts calls for lines that had none in this attempt.
func (a *Attempt) Add(calls uint64) {
	switch {
	case a == nil:
	case a.redelivered:
		a.repeats.AddRedelivered(calls)
	default:
		a.pending.Add(calls)
	}
}

// AddRepeated counts calls for lines that already had one in this attempt.
func (a *Attempt) AddRepeated(calls uint64) {
	if a != nil {
		a.repeats.AddDiscarded(calls)
	}
}

// Reuse takes back a discarded call of an earlier attempt, whose result this node still has.
func (a *Attempt) Reuse() {
	if a != nil {
		a.repeats.reused.Add(1)
		a.pending.Add(1)
	}
}

// Take removes up to limit pending calls, and returns their number. Their results are stored, or the caller accounts for them.
func (a *Attempt) Take(limit uint64) uint64 {
	if a == nil {
		return 0
	}
	for {
		pending := a.pending.Load()
		if taken := min(pending, limit); a.pending.CompareAndSwap(pending, pending-taken) {
			return taken
		}
	}
}

// Discard counts all pending calls as repeated, since their results are thrown away.
func (a *Attempt) Discard() { a.AddRepeated(a.Take(AllCalls)) }
