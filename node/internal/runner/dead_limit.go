package runner

import (
	"context"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"weir/consensus/state"
	"weir/stream"
	"weir/stream/receive"
)

// With --max-dead, the command that runs a pipeline polls the sum of the roles' new dead letters, and drains the run
// when that exceeds the limit. A quick role can fail thousands of lines between two polls, so each node also counts the
// dead letters of its roles. After the one that exceeds the limit, a record that fails stays unacked, and its role stops
// taking records. The command is then certain to end the run, and the next run reads those records again.
//
// A block that has good lines too is finished, with all its dead letters. If it stayed unacked, the next run would send
// the good lines a second time.

const (
	// minDeadLimitBatch is the fewest records to which --max-dead limits a batch. Smaller batches would slow the run.
	minDeadLimitBatch = 8
	// linesPerPendingWrite is how much of the limit allows one more concurrent write, which has up to 256 dead letters.
	linesPerPendingWrite = 1024
)

// deadLimit is a role's progress towards Config.MaxDead.
type deadLimit struct {
	lines     atomic.Uint64 // lines in the dead letters that are new
	portLines atomic.Uint64 // lines that went to the port "dead", which only the command counts towards the limit
	stopOnce  sync.Once
	isStopped bool // set by stopOnce
}

// failedLinesOf returns the number of lines in a dead letter. A file or a document counts as one.
func failedLinesOf(letter stream.Out) uint64 {
	if letter.IsIndivisible() {
		return 1
	}
	return letter.LineCount()
}

// countTowardsDeadLimit counts a new dead letter, unless mayReject is set and the node has already exceeded the limit.
// Config.MaxDead must be set.
func (rr *roleRunner) countTowardsDeadLimit(letter stream.Out, mayReject bool) (isCounted bool) {
	lines := failedLinesOf(letter)
	if total := rr.newDeadLines.Add(lines); total > *rr.MaxDead && rr.stopAtDeadLimit() && mayReject && total-lines > *rr.MaxDead {
		return false
	}
	rr.deadLimit.lines.Add(lines)
	return true
}

// stopAtDeadLimit stops the role's intake. It reports false if the role must keep working, because its records cannot be
// read again.
func (rr *roleRunner) stopAtDeadLimit() bool {
	rr.deadLimit.stopOnce.Do(func() {
		p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
		rr.deadLimit.isStopped = rr.inlet != nil && slices.Contains(rr.haltableRoles(p), rr.key.Role) // A tap has no inlet.
		if rr.deadLimit.isStopped {
			rr.inlet.StopIntake()
		}
	})
	return rr.deadLimit.isStopped
}

// admitDeadLetter is the role's receive.InletConfig.AdmitDeadLetter. A dead letter that exists belongs to a record that an
// earlier run has left unacked.
func (rr *roleRunner) admitDeadLetter(l stream.Letter, mayReject bool) bool {
	return rr.DeadLetters.Has(l) || rr.countTowardsDeadLimit(l.Record.Out, mayReject)
}

// skippedInputFunc returns the function that stores the input that a tap skips, or nil. That belongs to no job, so it needs a store.
func (rr *roleRunner) skippedInputFunc(p state.Pipeline) func(context.Context, stream.Letter) error {
	if p.Owner == "" && !rr.StoresDeadLetters {
		return nil
	}
	return rr.directDeadLetterFunc(p)
}

// directDeadLetterFunc returns the function that stores the dead letters of a shard or a tap, which pass no inlet.
func (rr *roleRunner) directDeadLetterFunc(p state.Pipeline) func(context.Context, stream.Letter) error {
	store := rr.countFailedLines(rr.deadLetterFunc(p))
	if store == nil || rr.MaxDead == nil {
		return store
	}
	return func(ctx context.Context, l stream.Letter) error {
		rr.admitDeadLetter(l, false)
		return store(ctx, l)
	}
}

// countDeadPortLines is the role's send.OutletConfig.OnDeadLetter.
func (rr *roleRunner) countDeadPortLines(letter stream.Out) {
	rr.deadLimit.portLines.Add(failedLinesOf(letter))
}

// applyDeadLimit connects an inlet to the limit. The lines of a block count only when they are written, so few such
// writes may be pending. A built-in step also gets small batches, since it finishes all blocks of a batch.
func (rr *roleRunner) applyDeadLimit(in *receive.InletConfig) {
	if rr.MaxDead == nil {
		return
	}
	in.AdmitDeadLetter = rr.admitDeadLetter
	limit := int(min(*rr.MaxDead, math.MaxInt32))
	in.PendingDeadLetters = 1 + limit/linesPerPendingWrite
	if !in.Serial && in.Breaker == nil && in.BatchRecords == 0 {
		in.BatchRecords = max(limit/4, minDeadLimitBatch) // About four batches are under way at a time.
	}
}
