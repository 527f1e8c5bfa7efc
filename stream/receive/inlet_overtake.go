package receive

import (
	"context"
	"time"

	"weir/internal/base/wait"
)

const (
	// lateCheckInterval is how long an upsert sink waits for a record, at least, before later ones overtake it. Shorter gaps are
	// normal between processes, and overtaking makes writes slower.
	lateCheckInterval = 100 * time.Millisecond
	// rejectedOvertakingDelay is the pause after a sink has not agreed, since its database may be unreachable.
	rejectedOvertakingDelay = time.Second
)

// watchLateRecords starts a goroutine that lets records overtake late ones, unless it is running. The goroutine exits when no
// record waits, or with the inlet. The caller must hold Inlet.mu.
func (ai *assemblyIntake) watchLateRecords() {
	in := ai.inlet
	if ai.tickScheduled || in.closed || !ai.IsImplied || in.cfg.AllowsOvertaking == nil {
		return
	}
	ai.tickScheduled = true
	ctx := in.stealer.ctx // Only the stealer has the context of Run.
	in.wg.Go(func() {
		for wait.Sleep(ctx, lateCheckInterval) == nil && ai.overtakeLateRecords(ctx) {
		}
	})
}

// overtakeLateRecords makes one check, and reports whether another is needed.
func (ai *assemblyIntake) overtakeLateRecords(ctx context.Context) bool {
	in := ai.inlet
	in.mu.Lock()
	hasWaiting, hasLate := ai.FindLate()
	ai.tickScheduled = hasWaiting
	mayHaveArrived := len(in.queue) > 0 && time.Since(in.queue[0].receivedAt) > lateCheckInterval/2
	in.mu.Unlock()
	switch {
	case !hasLate || mayHaveArrived:
	case in.cfg.AllowsOvertaking(ctx):
		in.mu.Lock()
		ai.Overtake()
		in.mu.Unlock()
	default:
		_ = wait.Sleep(ctx, rejectedOvertakingDelay) // The caller checks ctx.
	}
	return hasWaiting
}
