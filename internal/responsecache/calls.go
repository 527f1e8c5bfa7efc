package responsecache

import (
	"math"
	"sync/atomic"
	"time"
)

// Calls counts the work of a role's program or HTTP endpoint, in the unit of the role's rate limit. Normally each line
// counts as one call. The exception is an endpoint without the key `batch`, for which each HTTP request is one call.
type Calls struct {
	Made uint64 `json:"made,omitempty"`
	// Repeated counts the calls whose result was discarded, or which a failed node may have made too. Repeats explains both.
	Repeated uint64 `json:"repeated,omitempty"`
	// Discarded counts the calls in Repeated that are known exactly. The rest of Repeated is an upper bound.
	Discarded uint64 `json:"discarded,omitempty"`
	// Reused counts the calls in Repeated whose result a retry used after all. Subtract it to get the real repetitions.
	Reused uint64 `json:"reused,omitempty"`
	// Remembered counts the calls that were avoided, because the response cache or the output journal had the result.
	Remembered uint64 `json:"remembered,omitempty"`
}

// Plus returns the sum of c and o.
func (c Calls) Plus(o Calls) Calls {
	return Calls{
		Made:       c.Made + o.Made,
		Repeated:   c.Repeated + o.Repeated,
		Discarded:  c.Discarded + o.Discarded,
		Reused:     c.Reused + o.Reused,
		Remembered: c.Remembered + o.Remembered,
	}
}

// Repeats counts the repeated calls of a role on one node, so that users can see what retries and failures have cost.
//
// A node that makes a call cannot know whether another node has made it before. Each repetition is therefore counted
// by the node that can detect it:
//
//  1. A node may discard a result, because the record is retried, or because another node finished the same work first
//     (work stealing). The node counts that call as discarded. This count is exact.
//  2. A node that is lost, by a crash or a broken link, cannot report its calls. Every record that it may have received
//     is redelivered with a flag, and the next node counts all calls for a flagged record as redelivered. This count is
//     an upper bound.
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

// Calls returns the counts as a Calls in which only Repeated, Discarded and Reused are set.
func (r *Repeats) Calls() Calls {
	reused := r.reused.Load()
	discarded := r.discarded.Load()
	return Calls{Repeated: discarded + r.redelivered.Load(), Discarded: discarded, Reused: reused}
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

	record                    *Attempt // set by ForLine
	unrepeatable, uncacheable atomic.Bool
	batchTime                 atomic.Int64 // see AddBatchTime
}

// Reset starts a new attempt, which counts its repeated calls in repeats. No other goroutine may be using a.
func (a *Attempt) Reset(repeats *Repeats, redelivered bool) {
	*a = Attempt{repeats: repeats, redelivered: redelivered}
}

// ForLine returns a new Attempt with the same settings and no pending calls, to track one line of a block separately.
func (a *Attempt) ForLine() *Attempt {
	if a == nil {
		return nil
	}
	return &Attempt{repeats: a.repeats, redelivered: a.redelivered, record: a}
}

// SetUnrepeatable records whether a retry of the record would repeat a side effect. A role with `idempotent: false` sets
// it as soon as its call has been carried out. The inlet then makes any failure of the attempt a dead letter.
func (a *Attempt) SetUnrepeatable(unrepeatable bool) {
	for ; a != nil; a = a.record {
		a.unrepeatable.Store(unrepeatable)
	}
}

// IsUnrepeatable returns what SetUnrepeatable has recorded.
func (a *Attempt) IsUnrepeatable() bool { return a != nil && a.unrepeatable.Load() }

// AddBatchTime records a line's share of the duration of its batch's call. The inlet cannot measure that, since it sees only how long
// each line has waited.
func (a *Attempt) AddBatchTime(share time.Duration) {
	if a != nil {
		a.batchTime.Add(int64(share))
	}
}

// BatchTime returns the sum of AddBatchTime, which is 0 in a role without batches.
func (a *Attempt) BatchTime() time.Duration {
	if a == nil {
		return 0
	}
	return time.Duration(a.batchTime.Load())
}

// MarkUncacheable keeps the response to a line out of the response cache.
func (a *Attempt) MarkUncacheable() {
	if a != nil {
		a.uncacheable.Store(true)
	}
}

// IsUncacheable reports whether MarkUncacheable was called.
func (a *Attempt) IsUncacheable() bool { return a != nil && a.uncacheable.Load() }

// Redelivered reports whether a lost node may have made the record's calls.
func (a *Attempt) Redelivered() bool { return a != nil && a.redelivered }

// Add counts calls for lines that have had no call yet in this attempt. The calls become pending. If the record was
// redelivered, they count as repeated instead, because the lost node may have made them too.
func (a *Attempt) Add(calls uint64) {
	switch {
	case a == nil:
	case a.redelivered:
		a.repeats.AddRedelivered(calls)
	default:
		a.pending.Add(calls)
	}
}

// AddRepeated counts calls for lines that have already had a call in this attempt. Each makes the earlier call useless, so
// it is counted as a discarded call.
func (a *Attempt) AddRepeated(calls uint64) {
	if a != nil {
		a.repeats.AddDiscarded(calls)
	}
}

// Reuse records that this node still has the result of a call that an earlier attempt counted as discarded. The call is
// pending again. The count of discarded calls is not decreased. The call is counted as reused instead, and that count is
// subtracted when the repeated calls are reported.
//
// Reuse does nothing for a redelivered record, whose earlier attempt may have ended without counting its calls.
func (a *Attempt) Reuse() {
	if a != nil && !a.redelivered {
		a.repeats.reused.Add(1)
		a.pending.Add(1)
	}
}

// Take subtracts up to limit from the pending calls, and returns how many it subtracted. Use it when their results have
// been stored, so that a retry will not repeat them, or when the caller counts the calls elsewhere.
func (a *Attempt) Take(limit uint64) uint64 {
	if a == nil {
		return 0
	}
	for {
		pending := a.pending.Load()
		if removed := min(pending, limit); a.pending.CompareAndSwap(pending, pending-removed) {
			return removed
		}
	}
}

// Discard counts all pending calls as repeated. Use it when the results of the attempt are dropped.
func (a *Attempt) Discard() { a.AddRepeated(a.Take(AllCalls)) }
