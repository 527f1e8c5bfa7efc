package stream

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/stream/internal/rolectx"
)

// Sleep waits for d on behalf of a handler that is about to make another call. ctx must be the handler's context. Sleep
// returns an error if ctx is done or the role has halted. The handler must then start no further call, and must return
// that error.
func Sleep(ctx context.Context, d time.Duration) error {
	if sleeper, ok := rolectx.Value[rolectx.Sleeper](ctx); ok {
		return sleeper.Sleep(ctx, d)
	}
	_ = wait.Sleep(ctx, d)
	return context.Cause(ctx)
}

// Pace waits for rate limit tokens. A handler calls it before work that was not paid for when its records were taken,
// such as a repeated request, or a request for some of a block's lines. lines is the number of lines in that request.
// ctx must be the handler's context. Without a rate limit, Pace does not block. It returns an error if the role has
// halted.
func Pace(ctx context.Context, lines int) error {
	pacer, ok := rolectx.Value[rolectx.Pacer](ctx)
	if !ok {
		return nil
	}
	return Sleep(ctx, pacer.Reserve(lines)) // Sleep ends early, with an error, if the role halts
}

// PaceQueued is like Pace, for a request that has its tokens but has since waited in a queue of the handler. It takes no
// further tokens, and spaces such requests by the rate limit, so that the queue does not empty in a burst.
func PaceQueued(ctx context.Context, lines int) error {
	pacer, ok := rolectx.Value[rolectx.Pacer](ctx)
	if err := Sleep(ctx, 0); err != nil || !ok { // A request that is withdrawn must not delay the next.
		return err
	}
	delay := pacer.ReserveQueued(lines)
	if delay <= 0 {
		return nil
	}
	return Sleep(ctx, delay)
}

// FirstLine returns the number, counting from 1, that the first line of a handler's record has within its block. The
// result is 1 unless the record is a chunk of a block that work stealing has split. ctx must be the handler's
// context.
func FirstLine(ctx context.Context) int {
	first, _ := rolectx.Value[rolectx.ChunkStart](ctx)
	return int(first) + 1
}

// Parts journals the partial results of one record. It is unrelated to the parts of a merge. The output journal
// stores the outputs of a slow role so that a redelivered record needs no second call, but the inlet adds a
// record only after the handler has finished it. A handler that makes several calls for one record, each for some of its
// lines, uses Parts to journal each call. Finished calls are then not repeated if the record is redelivered unfinished.
//
// A nil *Parts is valid, and neither finds nor stores anything. Add may be called concurrently.
type Parts struct{ store rolectx.PartStore[Out] }

// PartsOf returns the Parts for a record, or nil if the role is not using a journal at the moment. ctx must be the
// handler's context.
func PartsOf(ctx context.Context, r *Record) *Parts {
	open, ok := rolectx.Value[rolectx.OpenParts[Record, Out]](ctx)
	if !ok {
		return nil
	}
	return &Parts{open(ctx, r)}
}

// Find returns the stored outputs of the call that covered exactly the given number of lines, starting at index
// first.
func (p *Parts) Find(first, lines int) (outs []Out, ok bool) {
	if p == nil {
		return nil, false
	}
	return p.store.Find(first, lines)
}

// Add stores a copy of the outputs of a successful call for the given lines.
func (p *Parts) Add(first, lines int, outs []Out) {
	if p != nil {
		p.store.Add(first, lines, outs)
	}
}
