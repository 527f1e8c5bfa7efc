package runner

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"weir/stream"
)

// With --max-dead, the command that runs a pipeline polls the sum of the roles' new dead letters, and drains the run
// when that exceeds the limit. A quick role can fail thousands of lines between two polls, and a drain would have it work
// off its entire queue. A role therefore also stops taking records as soon as its own count exceeds the limit. The
// command is then certain to end the run, and the next run reads the queued records again.
//
// A role finishes the records that it has taken, and stores their dead letters, except those of retries. If it left a block
// unacked instead, the next run would send the good lines of that block a second time.

const (
	// minDeadLimitBatch is the fewest records to which --max-dead limits a batch. Smaller batches would slow the run.
	minDeadLimitBatch = 8
	// linesPerPendingWrite is how much of the limit allows one more concurrent write, which has up to 256 dead letters.
	linesPerPendingWrite = 1024
)

// deadLimit is a role's progress towards Config.MaxDead.
type deadLimit struct {
	lines    atomic.Uint64 // lines in the dead letters that are new, whether stored or sent through the port "dead"
	stopOnce sync.Once
}

// failedLinesOf returns the number of lines in a dead letter. A file counts as one.
func failedLinesOf(letter stream.Out) uint64 {
	if letter.IsFile() {
		return 1
	}
	return stream.Lines(letter.Body)
}

// countTowardsDeadLimit counts a new dead letter, and stops the role if it exceeds the limit. A role whose records
// cannot be read again keeps working, because they would be lost. Config.MaxDead must be set.
func (rr *roleRunner) countTowardsDeadLimit(letter stream.Out) {
	if rr.deadLimit.lines.Add(failedLinesOf(letter)) <= *rr.MaxDead {
		return
	}
	rr.deadLimit.stopOnce.Do(func() {
		p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
		if slices.Contains(rr.haltableRoles(p), rr.key.Role) {
			rr.inlet.StopIntake()
		}
	})
}

// deadPortCallback returns the role's stream.OutletConfig.OnDeadLetter.
func (rr *roleRunner) deadPortCallback() func(stream.Out) {
	if rr.MaxDead == nil {
		return nil
	}
	return rr.countTowardsDeadLimit
}

// applyDeadLimit keeps a role from running far ahead of the count, which grows only when a dead letter is written. A
// built-in step also gets small batches, since it finishes a batch however many records fail.
func (rr *roleRunner) applyDeadLimit(in *stream.InletConfig) {
	if rr.MaxDead == nil {
		return
	}
	limit := int(min(*rr.MaxDead, math.MaxInt32))
	in.PendingDeadLetters = 1 + limit/linesPerPendingWrite
	if !in.Serial && in.Breaker == nil && in.BatchRecords == 0 {
		in.BatchRecords = max(limit/4, minDeadLimitBatch) // About four batches are under way at a time.
	}
}
