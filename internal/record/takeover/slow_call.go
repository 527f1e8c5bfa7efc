package takeover

import (
	"context"
	"time"
)

// SlowCall is the duration from which a single call shows that a role is no longer quick.
const SlowCall = 100 * time.Millisecond

// ReportSlowCall tells the inlet of the handler whose context is ctx that a call for that many lines has taken at least took.
// The inlet would otherwise learn of it only when the call's batch ends, and only as a part of an average.
func ReportSlowCall(ctx context.Context, lines int, took time.Duration) {
	if p, ok := ctx.Value(permitKey{}).(*Permit); ok && p.OnSlowCall != nil {
		p.OnSlowCall(lines, took)
	}
}

// MissesJournal reports whether the handler whose context is ctx got its batch without an output journal, and calls have become
// slow since. Its records should then go back instead of starting.
func MissesJournal(ctx context.Context) bool {
	p, ok := ctx.Value(permitKey{}).(*Permit)
	return ok && p.MissesJournal != nil && p.MissesJournal()
}

// ForRecords returns a context with a separate copy of p, for some entire records of its batch that have had no call. If p
// is nil, it returns ctx.
func (p *Permit) ForRecords(ctx context.Context) context.Context {
	if p == nil {
		return ctx
	}
	separate := &Permit{IsPossible: p.IsPossible, HasQueued: p.HasQueued, MissesJournal: p.MissesJournal, OnSlowCall: p.OnSlowCall}
	separate.IsGranted.Store(true)
	return WithPermit(ctx, separate)
}
