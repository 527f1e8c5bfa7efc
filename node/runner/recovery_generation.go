package runner

import (
	"context"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// A shard stores its output until that is acked, and a tap reads it as a partition. After a cluster recovery, a shard
// may resume from an outdated replica. The lost, newer replica may already have used the next sequence numbers for
// different output, so sinks would drop the new rows as duplicates. It is possible that none of the surviving nodes
// knows whether that happened. Every shard therefore switches to a new generation, which gives its output new record IDs:
//
//  1. The shard takes no input until its stored output is acked. That output has the same numbers in all replicas.
//  2. It continues in a generation whose ID is the recovery index: the first log index after the recovery (State.Began).

// needsNewGeneration reports whether the output of a partition is still in a generation from before the last recovery.
// rr.recoveryIndex is 0 if the cluster was never recovered. A role has movable state if it keeps its state in shards.
func (rr *roleRunner) needsNewGeneration(partition string) bool {
	if rr.recoveryIndex == 0 || !rr.hasMovableState() {
		return false
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	shards := p.ShardsOf(rr.key.Role)
	// The shard saves the low-water mark of its output with its state, along with the recovery index at that time.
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
//
// The new generation must also get into the Raft log. For that, the mark is saved with the recovery index 0, as if it
// predated the recovery. The restarted read then assumes that the recovery has dropped the mark's generation from the
// log, and proposes it.
func (t *tapRunner) switchGeneration(run *partitionRun) error {
	if t.role.readCtx.Err() != nil { // Some output may be unread, so leave this to the shard's next owner.
		return nil
	}
	// Sometimes reports to the simulator that a rare branch was reached.
	t.role.Hooks.Sometimes("the output of a shard begins a generation after a recovery")
	err := t.saveMarkAt(0, run, wire.LowWater{Gen: t.role.recoveryIndex, Next: max(run.acked.Next, 1), Position: run.acked.Position})
	if err != nil {
		return err
	}
	return errRestartRead
}
