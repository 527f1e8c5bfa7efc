// Package calls has the rules for every call of a role's program or endpoint, in any mode: when one may start, how it is
// counted, and whether it may be repeated. A call is the processing of one line or row, or of one file or document.
package calls

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"

	"weir/internal/failure/breaker"
	"weir/internal/record/tableslice"
	"weir/internal/responsecache"
	"weir/stream"
)

// ErrOthersFailing is the usual reason for Admit.
var ErrOthersFailing = errors.New("not sent, because other calls are failing")

// Admit is the one place where a handler asks its role's breaker before a call. It fails if ctx is done, if the role has
// halted, or if the breaker is open and r is not its probe. In the last case, the error has the text of reason, and makes
// r wait without using an attempt.
func Admit(ctx context.Context, r *stream.Record, reason error) error {
	if err := stream.Sleep(ctx, 0); err != nil {
		return err
	}
	if guard, _ := breaker.GuardOf[stream.Record](ctx); guard.HoldsBack(r) {
		decision := breaker.Decision{Action: breaker.Hold, Delay: breaker.WaitDelay}
		return breaker.MarkDecided(stream.Retry(breaker.WaitDelay, reason), decision)
	}
	return nil
}

// SingleRecordError is a failure that is known to concern one record only, regardless of which others were sent with it.
type SingleRecordError string

func (e SingleRecordError) Error() string { return string(e) }

// Needed returns the number of calls that body takes, which is r's body or a slice of it.
func Needed(r *stream.Record, body []byte) uint64 {
	if slice, isSlice := tableslice.Of(r.Body, r.Header); isSlice {
		return uint64(slice.Rows)
	}
	if r.IsIndivisible() {
		return 1
	}
	return stream.Lines(body)
}

// Tracker counts a role's calls, so that users can see what a run has cost. Each call is also added to the record's own
// counter, stream.Record.Calls, from which the data path works out how many were repeats. The zero value is ready to
// use, and safe for concurrent use.
type Tracker struct {
	NonIdempotent bool         // no record may be run again because of another
	RerunLog      *slog.Logger // nil turns WarnOfRerun off

	made, cacheHits atomic.Uint64
	rerunWarning    sync.Once
}

// Add counts calls for a record. isRepeat means that their lines have already had a call in this attempt.
func (t *Tracker) Add(r *stream.Record, calls uint64, isRepeat bool) {
	t.made.Add(calls)
	if isRepeat {
		r.Calls.AddRepeated(calls)
	} else {
		r.Calls.Add(calls)
	}
}

// Withdraw undoes Add for a record that leaves this node before its calls have started.
func (t *Tracker) Withdraw(r *stream.Record) {
	calls := Needed(r, r.Body)
	t.made.Add(-calls)
	r.Calls.Take(calls)
}

// AddCacheHit counts a call that the response cache has saved.
func (t *Tracker) AddCacheHit() { t.cacheHits.Add(1) }

// Totals returns the counts so far.
func (t *Tracker) Totals() responsecache.Calls {
	return responsecache.Calls{Made: t.made.Load(), Remembered: t.cacheHits.Load()}
}

// MarkCarriedOut records that the program has responded to r, or has exited successfully, whether or not weir can use the
// result. In a role that is not idempotent, r then gets no further call.
func (t *Tracker) MarkCarriedOut(r *stream.Record) {
	if t.NonIdempotent {
		r.Calls.SetUnrepeatable(true)
	}
}

// WarnOfRerun is called when several lines have failed together. It tells the user, once, that the good ones among them
// will be processed again.
func (t *Tracker) WarnOfRerun(ctx context.Context) {
	if t.RerunLog == nil || ctx.Err() != nil {
		return
	}
	t.rerunWarning.Do(func() {
		t.RerunLog.Warn("several lines have failed together, so the good ones are run again: " +
			"set idempotent: false if a line has a side effect such as a mail, or idempotent: true to hide this warning")
	})
}
