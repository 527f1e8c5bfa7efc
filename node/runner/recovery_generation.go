package runner

import (
	"context"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// After a cluster recovery, a shard may resume from an outdated replica. The lost, newer replica may already have used
// the next sequence numbers for different output, so sinks would drop the new rows as duplicates. No surviving node
// may know whether that happened. Every shard therefore switches to a new generation, which gives its output new
// record IDs:
//
//  1. The shard takes no input until its stored output is acked. That output has the same numbers in all replicas.
//  2. It continues in a generation whose ID is State.Began, the first log index after the recovery.

// needsNewGeneration reports whether the output of a partition is still in a generation from before the last recovery.
// rr.recoveryIndex is State.Began, or 0 if the cluster was never recovered.
func (rr *roleRunner) needsNewGeneration(partition string) bool {
	if rr.recoveryIndex == 0 || !rr.hasMovableState() {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	shards := p.ShardsOf(rr.key.Role)
	// The mark is the low-water mark that the shard has saved with its state, along with State.Began at that time.
	mark, markRecoveryIndex := rr.loadMark(partition)
	// A shard that was created (Born) after the recovery has no outdated replica.
	return len(shards) > 0 && shards[0].Born < rr.recoveryIndex && markRecoveryIndex < rr.recoveryIndex && mark.Gen != rr.recoveryIndex
}

// awaitNewGenerations waits until no shard of the role needs a new generation.
func (rr *roleRunner) awaitNewGenerations() error {
	if !rr.hasMovableState() {
		return nil
	}
	partitions, err := rr.cfg.Tap.Partitions(rr.ctx)
	for _, name := range partitions {
		for err == nil && rr.needsNewGeneration(name) {
			err = wait.Sleep(rr.ctx, drainPollInterval)
		}
	}
	return err
}

// limitToStoredOutput returns the context in which a partition is read. If the partition needs a new generation, that
// context is canceled once the stored output has been read.
func (t *tapRunner) limitToStoredOutput(readCtx context.Context, run *partitionRun) context.Context {
	if !t.role.needsNewGeneration(run.part.name) {
		return readCtx
	}
	readCtx, stop := context.WithCancel(readCtx)
	t.group.Go(func() { // runs at most until run.ctx is done
		defer stop()
		for {
			// The second result says whether the shard has output that was not read yet.
			_, unread := t.role.state.Tap(run.part.name).Holds()
			if !unread || wait.Sleep(run.ctx, drainPollInterval) != nil {
				return
			}
		}
	})
	return readCtx
}

// switchGeneration saves a low-water mark that starts the new generation at the acked position, and restarts the read.
// The mark gets the recovery index 0, as if it predated the recovery. On the restart, resumeFromSavedMark therefore
// takes its generation for one that the log has lost, and proposes it.
func (t *tapRunner) switchGeneration(run *partitionRun) error {
	if t.role.readCtx.Err() != nil { // Some output may be unread, so leave this to the shard's next owner.
		return nil
	}
	t.role.Hooks.Sometimes("the output of a shard begins a generation after a recovery")
	err := t.saveMarkAt(0, run, wire.LowWater{Gen: t.role.recoveryIndex, Next: max(run.acked.Next, 1), Position: run.acked.Position})
	if err != nil {
		return err
	}
	return errRestartRead
}
