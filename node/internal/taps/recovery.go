package taps

import (
	"context"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
)

// A shard stores its output until that is acked. Its role sends the output downstream by acting as a tap, for which each
// shard's output is one partition. After a cluster recovery, a shard may resume from an outdated replica. The lost, newer
// replica may already have used the next sequence numbers for different output, so sinks would drop the new output as
// duplicates. It is possible that none of the surviving nodes knows whether that happened. Every shard therefore
// switches to a new generation, which gives its output new record IDs:
//
//  1. The shard takes no input until its stored output is acked. That output has the same sequence numbers in all
//     replicas, so it can safely keep its IDs.
//  2. It continues in a generation whose ID is the recovery index, the first Raft log index after the recovery.

// outputPollInterval is how often a shard is polled until its stored output has been read.
const outputPollInterval = 20 * time.Millisecond

// needsNewGeneration reports whether a shard's output, the given partition, is still in a generation from before the last
// recovery.
func (t *Reader) needsNewGeneration(partition string) bool {
	// t.RecoveryIndex is 0 if the cluster was never recovered. Only state that is kept in shards can move between nodes.
	if t.RecoveryIndex == 0 || !t.hasMovableState() {
		return false
	}
	p := t.pipeline()
	shards := p.ShardsOf(t.Key.Role)
	// The shard saves the low-water mark of its output with its state, along with the recovery index at that time. The shard
	// has already switched if the mark was saved since the last recovery, or is in the new generation.
	mark, markRecoveryIndex := t.loadMark(partition)
	// A shard that was created after the recovery has no outdated replica.
	return len(shards) > 0 && shards[0].CreatedIndex < t.RecoveryIndex && markRecoveryIndex < t.RecoveryIndex && mark.Gen != t.RecoveryIndex
}

// AwaitNewGenerations waits until no shard of the role needs a new generation.
func (t *Reader) AwaitNewGenerations(ctx context.Context) error {
	if !t.hasMovableState() {
		return nil
	}
	partitions, err := t.Role.Tap.Partitions(ctx)
	for _, name := range partitions {
		for err == nil && t.needsNewGeneration(name) {
			err = wait.Sleep(ctx, outputPollInterval)
		}
	}
	return err
}

// limitToStoredOutput returns the context in which a partition is read. If the partition needs a new generation, that
// context is canceled once the stored output has been read.
func (t *Reader) limitToStoredOutput(readCtx context.Context, run *partitionRun) context.Context {
	if !t.needsNewGeneration(run.part.name) {
		return readCtx
	}
	readCtx, stop := context.WithCancel(readCtx)
	t.group.Go(func() { // ends at the latest when this read of the partition does, which cancels run.ctx
		defer stop()
		for {
			// The second result says whether the shard has output that was not read yet.
			_, unread := t.RoleState.Tap(run.part.name).Holds()
			if !unread || wait.Sleep(run.ctx, outputPollInterval) != nil {
				return
			}
		}
	})
	return readCtx
}

// switchGeneration saves a low-water mark that starts the new generation at the acked position, and restarts the read.
//
// The new generation must also get into the Raft log, and the restarted read does that. When a read starts, it proposes
// the generation of the saved mark if the log has another one and the mark is older than the last recovery.
// switchGeneration triggers this by saving the mark with the recovery index 0, which makes it look that old.
func (t *Reader) switchGeneration(run *partitionRun) error {
	// If the role was told to stop reading, as in a drain, some output may be unread. Leave the switch to the shard's next owner.
	if t.ReadCtx.Err() != nil {
		return nil
	}
	t.Hooks.Sometimes("the output of a shard begins a generation after a recovery")
	// The first argument is the recovery index to store with the mark.
	err := t.saveMarkAt(0, run, wire.LowWater{Gen: t.RecoveryIndex, Next: max(run.acked.Next, 1), Position: run.acked.Position})
	if err != nil {
		return err
	}
	return errRestartRead
}
