package responsecache

import (
	"math"
	"sync/atomic"
)

// Calls counts the work of a role's program or HTTP endpoint, in the unit of the role's rate limit. A call is one
// request for an endpoint that is not configured for batches. In all other cases, each line counts as a call.
type Calls struct {
	Made       uint64 `json:"made,omitempty"`
	Repeated   uint64 `json:"repeated,omitempty"`   // discarded plus redelivered calls (see Repeats); includes Reused
	Reused     uint64 `json:"reused,omitempty"`     // calls counted as discarded whose result a retry used after all, so that they were not made again
	Remembered uint64 `json:"remembered,omitempty"` // calls that were avoided, because the response cache or the output journal had the result
}

// Plus returns the sum of c and o.
func (c Calls) Plus(o Calls) Calls {
	return Calls{c.Made + o.Made, c.Repeated + o.Repeated, c.Reused + o.Reused, c.Remembered + o.Remembered}
}

// Repeats counts the repeated calls of a role on one node, so that users can see what retries and failures have cost.
//
// A node that makes a call cannot know whether another node has made it before. Each repetition is therefore counted
// by the node that can detect it:
//
//  1. A node may discard a result, because the record is retried, or because another node finished the same work first
//     (work stealing). The node counts that call as discarded. This count is exact.
//  2. A lost node reports nothing. Every record that it may have received is redelivered with a flag, and all calls for
//     a flagged record count as redelivered. This count is an upper bound.
//
// No call is in both counts. Only the sum over all nodes of the role is meaningful.
type Repeats struct {
	discarded, redelivered, reused atomic.Uint64
}

// AddDiscarded counts calls whose result was discarded.
func (r *Repeats) AddDiscarded(calls uint64) { r.discarded.Add(calls) }

// AddRedelivered counts calls that a lost node may have made too.
func (r *Repeats) AddRedelivered(calls uint64) { r.redelivered.Add(calls) }

// Certain returns the number of calls that are known to have been repeated: the discarded calls whose result was not
// reused.
func (r *Repeats) Certain() uint64 {
	reused := r.reused.Load()
	discarded := r.discarded.Load()
	return discarded - min(reused, discarded)
}

// Calls returns the counts as a Calls in which only Repeated and Reused are set.
func (r *Repeats) Calls() Calls {
	reused := r.reused.Load()
	return Calls{Repeated: r.discarded.Load() + r.redelivered.Load(), Reused: reused}
}

// AllCalls is the limit that makes Attempt.Take remove all pending calls.
const AllCalls = math.MaxUint64

// Attempt tracks the calls that are made during one attempt at a record. A call is pending while its result exists only
// in that attempt, so that a retry of the record would have to repeat it.
//
// A nil *Attempt is valid, and counts nothing. All methods except Reset are safe for concurrent use.
type Attempt struct {
	repeats     *Repeats
	redelivered bool
	pending     atomic.Uint64
}

// Reset starts a new attempt, which counts its repeated calls in repeats.
func (a *Attempt) Reset(repeats *Repeats, redelivered bool) {
	a.repeats, a.redelivered = repeats, redelivered
	a.pending.Store(0)
}

// ForLine returns a new Attempt with the same settings and no pending calls, to track one line of a block separately.
func (a *Attempt) ForLine() *Attempt {
	if a == nil {
		return nil
	}
	return &Attempt{repeats: a.repeats, redelivered: a.redelivered}
}

// Redelivered reports whether a lost node may have made the record's calls.
func (a *Attempt) Redelivered() bool { return a != nil && a.redelivered }

// Add counts calls for lines that have had no call yet in this attempt. The calls become pending, unless the record was
// redelivered: then they count as repeated immediately.
func (a *Attempt) Add(calls uint64) {
	switch {
	case a == nil:
	case a.redelivered:
		a.repeats.AddRedelivered(calls)
	default:
		a.pending.Add(calls)
	}
}

// AddRepeated counts calls for lines that have already had a call in this attempt.
func (a *Attempt) AddRepeated(calls uint64) {
	if a != nil {
		a.repeats.AddDiscarded(calls)
	}
}

// Reuse records that this node still has the result of a call that an earlier attempt counted as discarded. The call is
// pending again. It is also counted as reused, which readers subtract from the repeated calls.
//
// Reuse does nothing for a redelivered record, whose earlier attempt may have ended without counting its calls.
func (a *Attempt) Reuse() {
	if a != nil && !a.redelivered {
		a.repeats.reused.Add(1)
		a.pending.Add(1)
	}
}

// Take removes up to limit pending calls, and returns how many it removed. Use it when their results have been stored,
// or when the caller accounts for the calls itself.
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

// Discard counts all pending calls as repeated. Use it when the results of the attempt are dropped.
func (a *Attempt) Discard() { a.AddRepeated(a.Take(AllCalls)) }
