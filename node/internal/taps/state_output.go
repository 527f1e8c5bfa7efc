package taps

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/node/internal/checkpoint"
	"weir/stream/wire"
)

const (
	// A role with state polls all nodes to learn whether its input has ended. The interval is at least inputPollPerPeer
	// for each other node, and at most maxInputPollInterval. Within these bounds it is 2% of the time that the role has
	// been polling, so that an input which never ends costs little.
	inputPollPerPeer     = 20 * time.Millisecond
	maxInputPollInterval = time.Second
	// localInputPollInterval is added to the interval for the role's own node, which responds in microseconds.
	localInputPollInterval = 4 * time.Millisecond
	// Before each poll, the role also waits while the Raft log shows that an upstream partition is unfinished. That wait is
	// limited to upstreamWaitPerRole times the number of roles in the pipeline.
	upstreamWaitPerRole = 5 * time.Millisecond
)

// resumeAndMonitorOutput prepares to read the output of a role with state. Such a role, for example an aggregate, stores
// its input like a sink, and emits its results through a tap, which has partitions like any other. run is this node's
// current attempt to read one of those partitions.
//
// The function waits until the role's store is open, and finds the position at which to resume. There are two
// candidates, and the later one wins: the checkpoint in the Raft log, and the low-water mark that the role has saved with
// its own state, which this file calls the saved mark. The function then starts a goroutine that tells the tap when the
// input has ended, and lets it delete the results that are checkpointed in the log.
func (t *Reader) resumeAndMonitorOutput(run *partitionRun) error {
	select {
	case <-t.Ready:
	case <-t.ReadCtx.Done():
		return context.Cause(t.ReadCtx)
	case <-run.ctx.Done():
		return context.Cause(run.ctx)
	}
	isMarkCurrent, err := t.resumeFromSavedMark(run)
	// After a cluster recovery, the role first emits only its stored output, and then restarts the read in a new generation.
	// The goroutine is not started until that restart.
	if err != nil || t.needsNewGeneration(run.part.name) {
		return err
	}
	tap := t.RoleState.Tap(run.part.name)
	if tap, ok := tap.(emptySkipper); ok && t.hasEarlierRun() {
		tap.SkipEmpty()
	}
	// A missing mark only makes the next run more cautious.
	if err := t.markTotals(run, connector.TotalsCollecting); err != nil {
		t.Log.Debug("mark not stored", "role", t.Key.Role, "err", err)
	}
	savedNext := run.part.lowWater.Next
	t.group.Go(func() { // runs until run.ctx is done
		for start, inputEnded := time.Now(), false; ; {
			// If more input has arrived, record in the log that the partition is unfinished again. Do not do so once the input has
			// ended, because that proposal could overtake the checkpoint which records that the partition is done.
			if isMarkCurrent && !inputEnded {
				t.reopenClaim(run)
			}
			// signalEnd tells the tap that the input has ended. It does nothing if records have arrived since this call of Ending,
			// because the poll may have missed them.
			signalEnd := tap.Ending()
			if inputEnded = t.pollInputEnded(run); inputEnded {
				t.endInputOnceMarked(run, signalEnd)
			}
			others := max(len(t.Consensus.State().Roster)-1, 0)
			interval := max(localInputPollInterval+inputPollPerPeer*time.Duration(others), time.Since(start)/50)
			if t.sleep(run.ctx, min(interval, maxInputPollInterval)) != nil || t.awaitUpstream(run.ctx) != nil {
				return
			}
			cp := t.Checkpoints.LastCommitted(t.Key, run.claim)
			if cp.Next > savedNext && t.saveMark(run, wire.LowWater{Gen: cp.Gen, Next: cp.Next, Position: cp.Position}) == nil {
				savedNext = cp.Next
				tap.Forget(cp.Position) // lets the tap delete the results before this position
			}
		}
	})
	return nil
}

// emptySkipper is the tap of a role that would emit a result even for empty input, unless SkipEmpty is called.
type emptySkipper interface{ SkipEmpty() }

// hasEarlierRun reports whether the pipeline runs on a schedule and has finished at least once. The role has then had
// input before. If its state is empty nonetheless, the cluster may have been restored from a backup, and a result for
// empty input would be wrong.
func (t *Reader) hasEarlierRun() bool {
	p := t.pipeline()
	// Delivered is set on a claim once a scheduled run has finished after reading its partition.
	return slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return c.Delivered })
}

// awaitUpstream waits while the log has unfinished partitions upstream, so that the polling of hundreds of roles does
// not take CPU from the records. The wait is bounded, because a partition may stay unfinished in the log forever, as when
// its tap has restarted with a different path. Only a poll of the nodes reveals that the input has ended in that case.
func (t *Reader) awaitUpstream(ctx context.Context) error {
	p := t.pipeline()
	upstream := p.Upstream(t.Key.Role)
	timeout := time.After(time.Duration(len(p.Roles)) * upstreamWaitPerRole)
	for _, c := range p.Claims {
		for _, isUpstream := slices.BinarySearch(upstream, c.Role); isUpstream; {
			changed := t.Consensus.Changed()
			latest, _ := t.Consensus.State().Pipeline(p.Name)
			if claim, known := latest.Claim(c.Role, c.Partition); !known || claim.Done {
				break
			}
			select {
			case <-changed:
			case <-timeout:
				return nil
			case <-t.ReadCtx.Done():
				return context.Cause(t.ReadCtx)
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// pollInputEnded reports whether a role with state has received all input from the current generations of its upstream
// taps.
func (t *Reader) pollInputEnded(run *partitionRun) bool {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	t.mu.Lock()
	// Remember a checksum of the upstream generations that this poll covers. If an upstream tap starts a new generation
	// later, the checksum no longer matches, and the partition is read again.
	run.part.upstreamGenChecksum = upstreamGenSum(p, t.Key.Role)
	t.mu.Unlock()
	return t.InputEnded(run.ctx, t.Key.Pipeline, t.Key.Role)
}

// sleep waits for d. It returns an error early if ctx is done or the tap stops reading.
func (t *Reader) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-t.ReadCtx.Done():
		return context.Cause(t.ReadCtx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A role with state deletes its results once they are acked, so it cannot resume from an older position. A cluster
// recovery can roll the log back to such a position. The role therefore saves its low-water mark, below which all
// results are acked, next to its state before it deletes anything. It resumes from the higher of the two positions.

// savedMarkHeaderBytes is the size of a saved mark without its position. It has three big-endian uint64s: the recovery
// index, the generation, and the sequence number of the next record. The recovery index, State.Began, is the first log
// index after the last cluster recovery, and so identifies that recovery.
const savedMarkHeaderBytes = 3 * 8

// saveMark stores a low-water mark next to the role's state.
func (t *Reader) saveMark(run *partitionRun, mark wire.LowWater) error {
	recoveryIndex := t.Consensus.State().Began
	// A role whose state can move between nodes restarts after a recovery. Until it has done so, its marks still belong to
	// the time before the recovery, so it uses the index that it started with.
	if t.hasMovableState() {
		recoveryIndex = t.RecoveryIndex
	}
	return t.saveMarkAt(recoveryIndex, run, mark)
}

// saveMarkAt is saveMark with an explicit recovery index.
func (t *Reader) saveMarkAt(recoveryIndex uint64, run *partitionRun, mark wire.LowWater) error {
	b, _ := binary.Append(nil, binary.BigEndian, []uint64{recoveryIndex, mark.Gen, mark.Next}) // cannot fail: the size is fixed
	// Note stores a few bytes of metadata with the state, and Noted returns them.
	return t.RoleState.Tap(run.part.name).Note(append(b, mark.Position...))
}

// loadMark returns the saved mark, and the recovery index at the time it was saved. Both are zero if there is none.
func (t *Reader) loadMark(partition string) (mark wire.LowWater, recoveryIndex uint64) {
	b := t.RoleState.Tap(partition).Noted()
	if len(b) < savedMarkHeaderBytes {
		return mark, 0
	}
	mark = wire.LowWater{Gen: binary.BigEndian.Uint64(b[8:]), Next: binary.BigEndian.Uint64(b[16:]), Position: b[savedMarkHeaderBytes:]}
	return mark, binary.BigEndian.Uint64(b)
}

// resumeFromSavedMark makes the role resume from its saved mark if that is ahead of the log's checkpoint. It then tries
// to save the position at which the role resumes as the new mark, and reports whether it has done so.
func (t *Reader) resumeFromSavedMark(run *partitionRun) (isMarkCurrent bool, err error) {
	mark, recoveryIndex := t.loadMark(run.part.name)
	// A leaderless run has its claim from the node's saved copy of the log, which may lack the start of the mark's generation.
	// Under that claim, the output would get other IDs than before, and the log would ignore its checkpoints.
	if run.leaderless && mark.Gen != 0 && mark.Gen != run.claim.Gen {
		return false, errPositionUnconfirmed
	}
	// A recovery since the mark was saved has rolled the log back to another generation. Propose the mark's generation, so
	// that its results are not delivered twice.
	if mark.Next > 0 && mark.Gen != run.claim.Gen && recoveryIndex < t.Consensus.State().Began {
		return false, t.restoreGeneration(run, state.Claim{Gen: mark.Gen})
	}
	run.part.lowWater = checkpoint.Newest(run.claim, run.part.lowWater, mark)
	// Save nothing in a generation that is about to be replaced. Nor is a leaderless run's position saved: no Raft leader has
	// confirmed its claim, so the position may be out of date.
	return !run.leaderless && !t.needsNewGeneration(run.part.name) && t.saveMark(run, run.part.lowWater) == nil, nil
}

// reopenClaim clears the partition's done flag in the log if the role has received more input. That also clears the
// checkpoint in the log, and leaves only the saved mark to resume from. Call it only if that mark is up to date.
func (t *Reader) reopenClaim(run *partitionRun) {
	p := t.pipeline()
	if c, _ := p.Claim(run.claim.Role, run.claim.Partition); c.Done && t.hasNewWork(run.part.name) {
		_ = t.Consensus.Propose(run.ctx, state.Reset(p.Name, run.claim, run.claim.Gen)) // The caller retries.
	}
}

// hasNewWork reports whether a partition has new input. For a periodic role, which emits a result for each period of
// time, unread results count too.
//
// Any other role may have unread results merely because it is skipping over old ones after a restart, and must not
// appear unfinished for that reason. An upstream tap would conclude that the role still holds the tap's earlier lines.
// If its input had been replaced, it would then fail instead of reading it, to keep lines from being counted twice.
func (t *Reader) hasNewWork(partition string) bool {
	tap := t.RoleState.Tap(partition)
	hasInput, hasResults := tap.Holds()
	return hasInput || hasResults && tap.Periodic()
}
