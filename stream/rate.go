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
	Paced     bool // a record takes no token, since the handler calls Pace for all its work
}

// limiter is a token bucket. It may go below zero: a block of lines is taken whole, and then the inlet rests until the tokens are
// there. While it rests, its timer runs. The inlet's mu guards it.
type limiter struct {
	Rate
	after  afterFunc
	wake   func() // there is a token again
	tokens float64
	at     time.Time // of tokens
	rests  bool      // there is no whole token
	end    *time.Timer
	rested time.Duration // There was no whole token for so long, up to at.
}

// most is how many records may be taken at once.
func (p *limiter) most() int {
	if p.PerSecond == 0 || p.Paced {
		return batchRecordsMax
	}
	return max(int(p.tokens), 1)
}

// fill brings the tokens to now. The first one is there from the start.
func (p *limiter) fill(now time.Time) {
	if p.at.IsZero() {
		p.tokens = 1
	} else {
		p.rested += min(now.Sub(p.at), p.wait())
		p.tokens = min(p.tokens+now.Sub(p.at).Seconds()*p.PerSecond, max(1, savingMax.Seconds()*p.PerSecond))
	}
	p.at = now
}

// wait is how long it takes until there is a whole token; 0: there is one.
func (p *limiter) wait() time.Duration {
	if p.PerSecond == 0 || p.tokens >= 1 {
		return 0
	}
	return time.Duration((1-p.tokens)/p.PerSecond*float64(time.Second)) + 1 // rounded up: a timer of 0 would turn round at once
}

// rested returns for how long the rate has allowed no record.
func (in *Inlet) rested() time.Duration {
	in.mu.Lock()
	defer in.mu.Unlock()
	return in.rate.rested + min(time.Since(in.rate.at), in.rate.wait())
}

// SetRate bounds what is taken from now on.
func (in *Inlet) SetRate(r Rate) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.rate.Rate == r {
		return
	}
	in.rate.fill(time.Now())
	in.rate.Rate = r
	if r.PerSecond > 0 { // what waits here need not last for long
		in.credit.min = newCredit(min(in.cfg.Capacity, int(math.Ceil(min(r.PerSecond, creditMax))))).min
		in.credit.total = in.credit.min
	}
	in.rate.rest()
}

// spend takes tokens for the records of a batch.
func (p *limiter) spend(b *Batch, now time.Time) {
	if p.PerSecond == 0 || p.Paced {
		return
	}
	p.fill(now)
	for i := range b.Records {
		if p.Lines {
			p.tokens -= float64(b.Records[i].lines())
		} else {
			p.tokens--
		}
	}
	p.rest()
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
	in.mu.Lock()
	pause := in.rate.reserve(lines)
	in.mu.Unlock()
	return Sleep(ctx, pause)
}

// reserve takes the tokens for a record of so many lines, and returns when the first of them is there.
func (p *limiter) reserve(lines int) time.Duration {
	if p.PerSecond == 0 {
		return 0
	}
	if !p.Lines {
		lines = 1
	}
	p.fill(time.Now())
	wait := p.wait()
	p.tokens -= float64(lines)
	p.rest()
	return wait
}

// rest stops the handler loops from taking records until there is a token.
func (p *limiter) rest() {
	wait := p.wait()
	p.rests = wait > 0
	switch {
	case wait == 0:
		p.wake()
	case p.end == nil:
		p.end = p.after(wait, func() {
			p.fill(time.Now())
			p.rest()
		})
	default:
		p.end.Reset(wait)
	}
}
