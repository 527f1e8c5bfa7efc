package stream

import (
	"context"
	"math"
	"time"
)

// A role may have a rate, in records or lines a second. Its inlet takes nothing while its tokens are spent. Records that wait
// for the rate stay with their sender, as if the handlers were busy.

// savingMax bounds the tokens that an idle role saves up, as the time in which they come: enough for a timer that is late, and
// too little for a burst.
const savingMax = 10 * time.Millisecond

// Rate bounds what an inlet takes. The zero value is no bound.
type Rate struct {
	PerSecond float64
	Lines     bool // each line counts, else each record
}

// pace is a token bucket. It may go below zero: a block of lines is taken whole, and then the inlet rests until the tokens are
// there.
type pace struct {
	Rate
	tokens float64
	at     time.Time // of tokens
	rests  bool      // there is no whole token
	end    *time.Timer
}

// most is how many records may be taken at once.
func (p *pace) most() int {
	if p.PerSecond == 0 {
		return batchRecordsMax
	}
	return max(int(p.tokens), 1)
}

// fill brings the tokens to now. The first one is there from the start.
func (p *pace) fill(now time.Time) {
	if p.at.IsZero() {
		p.tokens = 1
	} else {
		p.tokens = min(p.tokens+now.Sub(p.at).Seconds()*p.PerSecond, max(1, savingMax.Seconds()*p.PerSecond))
	}
	p.at = now
}

// wait is how long it takes until there is a whole token; 0: there is one.
func (p *pace) wait() time.Duration {
	if p.PerSecond == 0 || p.tokens >= 1 {
		return 0
	}
	return time.Duration((1-p.tokens)/p.PerSecond*float64(time.Second)) + 1 // rounded up: a timer of 0 would turn round at once
}

// SetRate bounds what is taken from now on.
func (in *Inlet) SetRate(r Rate) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pace.Rate == r {
		return
	}
	in.pace.fill(time.Now())
	in.pace.Rate = r
	if r.PerSecond > 0 { // what waits here need not last for long
		in.credit.min = newCredit(min(in.cfg.Capacity, int(math.Ceil(min(r.PerSecond, creditMax))))).min
		in.credit.total = in.credit.min
	}
	in.rest()
}

// spend takes tokens for the records of a batch; the caller has mu.
func (in *Inlet) spend(b *Batch, now time.Time) {
	if in.pace.PerSecond == 0 {
		return
	}
	in.pace.fill(now)
	for i := range b.Records {
		if in.pace.Lines {
			in.pace.tokens -= float64(b.Records[i].lines())
		} else {
			in.pace.tokens--
		}
	}
	in.rest()
}

// paceKey finds the inlet in the context of its handler.
type paceKey struct{}

// Pace waits until the role's rate allows work that a handler does beyond its records as they came: a part of a block that has
// so many lines, or a request that is made again. ctx is the handler's. Without a rate it returns at once.
func Pace(ctx context.Context, lines int) error {
	in, ok := ctx.Value(paceKey{}).(*Inlet)
	if !ok {
		return nil
	}
	if wait := in.reserve(lines); wait > 0 {
		await(ctx.Done(), wait)
	}
	return context.Cause(ctx)
}

// reserve takes the tokens for a record of so many lines, and returns when the first of them is there.
func (in *Inlet) reserve(lines int) time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pace.PerSecond == 0 {
		return 0
	}
	if !in.pace.Lines {
		lines = 1
	}
	in.pace.fill(time.Now())
	wait := in.pace.wait()
	in.pace.tokens -= float64(lines)
	in.rest()
	return wait
}

// rest stops the handler loops from taking records until there is a token; the caller has mu.
func (in *Inlet) rest() {
	wait := in.pace.wait()
	in.pace.rests = wait > 0
	switch {
	case wait == 0:
		in.more.Signal() // it wakes who handles
	case in.pace.end == nil:
		in.pace.end = time.AfterFunc(wait, in.rested)
	default:
		in.pace.end.Reset(wait)
	}
}

func (in *Inlet) rested() {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.pace.fill(time.Now())
	in.rest()
}
