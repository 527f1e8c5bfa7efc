package runner

import (
	"context"
	"encoding/binary"
	"slices"
	"time"

	"weir/consensus"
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
	// upstreamWaitPerRole, times the number of roles in the pipeline, limits the extra wait while the Raft log shows
	// unfinished input.
	upstreamWaitPerRole = 5 * time.Millisecond
)

// startOutputMonitor prepares one output partition of a role with state for reading. Such a role, for example an
// aggregate, stores its input like a sink, and emits its results through a tap. run is this node's current reading of
// the partition.
//
// The function waits until the role's store is open, and finds the position at which to resume. That is the checkpoint
// in the Raft log or the saved mark, a low-water mark that the role keeps with its own state, whichever is later. It
// then starts a goroutine that tells the tap when the input has ended, and lets it delete the results that are
// checkpointed in the log.
func (t *tapRunner) startOutputMonitor(run *partitionRun) error {
	select {
	case <-t.role.ready:
	case <-t.role.readCtx.Done():
		return context.Cause(t.role.readCtx)
	case <-run.ctx.Done():
		return context.Cause(run.ctx)
	}
	markSaved, err := t.resumeFromSavedMark(run)
	// Start no goroutine while the output is still in a generation from before the last cluster recovery.
	if err != nil || t.role.needsNewGeneration(run.part.name) {
		return err
	}
	tap := t.role.state.Tap(run.part.name)
	if tap, ok := tap.(emptySkipper); ok && t.role.hasEarlierRun() {
		tap.SkipEmpty()
	}
	savedNext := run.part.lowWater.Next
	t.group.Go(func() { // runs until run.ctx is done
		for start, inputEnded := time.Now(), false; ; {
			// Mark the partition as unfinished again if more input has arrived. Do not do so once the input has ended, because
			// that proposal could overtake the checkpoint that marks the partition as done.
			if markSaved && !inputEnded {
				t.reopenClaim(run)
			}
			// Ending returns a function that signals the end of the input, unless more records arrive before it is called.
			signalEnd := tap.Ending()
			if inputEnded = t.pollInputEnded(run); inputEnded {
				signalEnd()
			}
			others := max(len(t.role.Consensus.State().Roster)-1, 0)
			interval := max(localInputPollInterval+inputPollPerPeer*time.Duration(others), time.Since(start)/50)
			if t.sleep(run.ctx, min(interval, maxInputPollInterval)) != nil || t.awaitUpstream(run.ctx) != nil {
				return
			}
			cp := t.role.checkpoints.lastCommitted(t.role.key, run.claim)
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

// hasEarlierRun reports whether an earlier run of the pipeline's schedule has finished. The role's state may then be
// empty only because the cluster was restored from a backup, so it should not emit a result for empty input.
func (rr *roleRunner) hasEarlierRun() bool {
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	// Delivered is set on a claim once a scheduled run has finished after reading its partition.
	return slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Delivered })
}

// awaitUpstream waits while the log has unfinished partitions upstream, so that the polling of hundreds of roles does
// not take CPU from the records. The wait is bounded, because only polling the nodes finds a partition that its tap
// has abandoned.
func (t *tapRunner) awaitUpstream(ctx context.Context) error {
	rr := t.role
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	upstream := p.Upstream(rr.key.Role)
	timeout := time.After(time.Duration(len(p.Roles)) * upstreamWaitPerRole)
	for _, c := range p.Claims {
		for _, isUpstream := slices.BinarySearch(upstream, c.Role); isUpstream; {
			changed := rr.Consensus.Changed()
			latest, _ := rr.Consensus.State().Pipeline(p.Name)
			if claim, known := latest.Claim(c.Role, c.Partition); !known || claim.Done {
				break
			}
			select {
			case <-changed:
			case <-timeout:
				return nil
			case <-rr.readCtx.Done():
				return context.Cause(rr.readCtx)
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
	}
	return nil
}

// pollInputEnded reports whether a role with state has received all input from the current generations of its upstream
// taps.
func (t *tapRunner) pollInputEnded(run *partitionRun) bool {
	rr, s := t.role, t.role.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.mu.Lock()
	// Remember the generations that this poll covers, as a checksum that changes when an upstream tap starts a new one.
	run.part.upstreamGenChecksum = upstreamGenSum(p, rr.key.Role)
	rr.mu.Unlock()
	return rr.InputEnded(run.ctx, rr.key.Pipeline, rr.key.Role)
}

// sleep waits for d. It returns an error early if ctx is done or the tap stops reading.
func (t *tapRunner) sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-t.role.readCtx.Done():
		return context.Cause(t.role.readCtx)
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// A role with state deletes its results once they are acked, so it cannot resume from an older position. A cluster
// recovery can roll the log back to such a position. The role therefore saves its low-water mark, below which all
// results are acked, next to its state before it deletes anything. It resumes from the higher of the two positions.

// savedMarkHeaderBytes is the size of a saved mark without its position. It has three big-endian uint64s: the first log
// index after the last cluster recovery (State.Began), the generation, and the sequence number of the next record.
const savedMarkHeaderBytes = 3 * 8

// saveMark stores a low-water mark next to the role's state.
func (t *tapRunner) saveMark(run *partitionRun, mark wire.LowWater) error {
	recoveryIndex := t.role.Consensus.State().Began
	// A role whose state can move between nodes uses the index that it started with. If that differs from the current
	// one, the role is about to restart.
	if t.role.hasMovableState() {
		recoveryIndex = t.role.recoveryIndex
	}
	return t.saveMarkAt(recoveryIndex, run, mark)
}

// saveMarkAt is saveMark with an explicit State.Began, the index that identifies the last cluster recovery.
func (t *tapRunner) saveMarkAt(recoveryIndex uint64, run *partitionRun, mark wire.LowWater) error {
	b, _ := binary.Append(nil, binary.BigEndian, []uint64{recoveryIndex, mark.Gen, mark.Next}) // cannot fail: the size is fixed
	// Note stores a few bytes of metadata with the state, and Noted returns them.
	return t.role.state.Tap(run.part.name).Note(append(b, mark.Position...))
}

// loadMark returns the saved low-water mark, and State.Began at the time it was saved. Both are zero if there is none.
func (rr *roleRunner) loadMark(partition string) (mark wire.LowWater, recoveryIndex uint64) {
	b := rr.state.Tap(partition).Noted()
	if len(b) < savedMarkHeaderBytes {
		return mark, 0
	}
	mark = wire.LowWater{Gen: binary.BigEndian.Uint64(b[8:]), Next: binary.BigEndian.Uint64(b[16:]), Position: b[savedMarkHeaderBytes:]}
	return mark, binary.BigEndian.Uint64(b)
}

// resumeFromSavedMark makes the role resume from its saved mark if that is ahead of the log. It reports whether the
// saved mark is the newest one afterwards.
func (t *tapRunner) resumeFromSavedMark(run *partitionRun) (saved bool, err error) {
	mark, recoveryIndex := t.role.loadMark(run.part.name)
	// A recovery since the mark was saved has rolled the log back to another generation. Propose the mark's generation, so
	// that its results are not delivered twice.
	if mark.Next > 0 && mark.Gen != run.claim.Gen && recoveryIndex < t.role.Consensus.State().Began {
		return false, t.restoreGeneration(run, consensus.Claim{Gen: mark.Gen})
	}
	run.part.lowWater = newestLowWater(run.claim, run.part.lowWater, mark)
	// leaderless means that the partition is read without waiting any longer for a Raft leader.
	return !run.leaderless && !t.role.needsNewGeneration(run.part.name) && t.saveMark(run, run.part.lowWater) == nil, nil
}

// reopenClaim clears the partition's done flag in the log if the role has received more input. That also clears the
// claim's position, so the saved mark must be up to date.
func (t *tapRunner) reopenClaim(run *partitionRun) {
	rr := t.role
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	if c, _ := p.Claim(run.claim.Role, run.claim.Partition); c.Done && rr.hasNewWork(run.part.name) {
		_ = rr.Consensus.Propose(run.ctx, consensus.Reset(p.Name, run.claim, run.claim.Gen)) // The caller retries.
	}
}

// hasNewWork reports whether a partition has new input. For a periodic role, which emits a result for each period of
// time, unread results count too. For other roles they do not, because such a role also has unread results while it
// merely skips over old ones after a restart. Marking it as unfinished then would do harm: an upstream tap that starts
// while the role is unfinished refuses to read a replaced input again.
func (rr *roleRunner) hasNewWork(partition string) bool {
	tap := rr.state.Tap(partition)
	hasInput, hasResults := tap.Holds()
	return hasInput || hasResults && tap.Periodic()
}
