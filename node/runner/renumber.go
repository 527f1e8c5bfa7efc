package runner

import (
	"context"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// After a recovery a shard may go on from a copy that another one had left behind. That one has used the next numbers for other output, so
// sinks would drop new rows as duplicates. Nobody may be left to tell. So each shard takes no input until its stored output is acked, which
// has the same numbers in all copies. Then it goes on in a new generation, whose name is State.Began.

// owesGeneration reports whether the output of a partition is still in a generation from before the last recovery.
func (rr *roleRun) owesGeneration(partition string) bool {
	if rr.began == 0 || !rr.movable() {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	shards := p.ShardsOf(rr.key.Role)
	m, began := rr.noted(partition)
	return len(shards) > 0 && shards[0].Born < rr.began && began < rr.began && m.Gen != rr.began
}

// awaitRenumbering waits until no shard of the role owes a generation.
func (rr *roleRun) awaitRenumbering() error {
	if !rr.movable() {
		return nil
	}
	partitions, err := rr.cfg.Tap.Partitions(rr.ctx)
	for _, name := range partitions {
		for err == nil && rr.owesGeneration(name) {
			err = wait.Sleep(rr.ctx, drainEvery)
		}
	}
	return err
}

// whileStored returns the context of a reading. If the partition owes a generation, it ends when the stored output is read.
func (t *tapRunner) whileStored(reading context.Context, run *sourceRun) context.Context {
	if !t.rr.owesGeneration(run.part.name) {
		return reading
	}
	reading, stop := context.WithCancel(reading)
	t.group.Go(func() { // ended by run.ctx
		defer stop()
		for {
			_, unread := t.rr.state.Tap(run.part.name).Holds()
			if !unread || wait.Sleep(run.ctx, drainEvery) != nil {
				return
			}
		}
	})
	return reading
}

// renumber notes the new generation, at the position that is acked. The note counts as older than the log, so resume proposes it.
func (t *tapRunner) renumber(run *sourceRun) error {
	if t.rr.reading.Err() != nil { // Some output may be unread, and the next owner does this.
		return nil
	}
	t.rr.Hooks.Sometimes("the output of a shard begins a generation after a recovery")
	err := t.noteAsOf(0, run, wire.LowWater{Gen: t.rr.began, Next: max(run.acked.Next, 1), Position: run.acked.Position})
	if err != nil {
		return err
	}
	return errRenewed
}
