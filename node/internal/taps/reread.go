package taps

import (
	"bytes"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/internal/membership"
	"weir/stream"
)

// A partition that was read to its end may receive more input, for example when a file grows between two runs. A
// stream.RereadTap reads that input as a new generation, with its own record IDs. It skips what is in the read history,
// which the Raft log stores for the earlier generations. A watched partition never finishes: it is polled for new files,
// and starts a generation whenever there are some.
//
// In this file, t.caps holds the capabilities of the tap. caps.Rereads is its stream.RereadTap, or nil.
// caps.Shared means that all nodes of the role see the same partitions. A partitionRun is one attempt to read a
// partition under one claim. startGeneration stores a new generation in the log, and on success returns errRestartRead,
// which ends the current attempt so that the next one reads that generation.
//
// The output of a role with state is also read through a tap, but more input gives that tap no new generation. If an
// upstream tap starts one, the output that results from it is simply appended to the role's current generation.

// watchInterval is how often a watched partition is polled for more input.
const watchInterval = 250 * time.Millisecond

// inputStats returns the number of a partition's files, and whether it is watched. It returns the zero value if the tap
// is no stream.RereadTap.
func (t *Reader) inputStats(part *partitionState) stream.Input {
	if t.caps.Rereads == nil {
		return stream.Input{}
	}
	return t.caps.Rereads.Input(part.localName) // localName is the tap's own name for the partition, without a node's prefix.
}

// reconcilePartitionLocked corrects this node's view of a partition where the cluster state contradicts it. In particular,
// it clears part.done if there may be more to read. c is the partition's claim, and inLog says whether the log has one.
func (t *Reader) reconcilePartitionLocked(s *state.State, p state.Pipeline, part *partitionState, c state.Claim, inLog bool) {
	// A tap that cannot read a record again has no claims.
	if t.caps.ReadsOnce {
		return
	}
	part.counts.observeClaim(c) // keeps files from being counted twice after the partition has moved
	// Record once whether the tap had finished before this start of the role. IsCurrent rules out a state that was
	// loaded from disk, and may be far behind the log.
	if t.prevRunFinished == nil && membership.IsCurrent(s, t.Self) {
		t.prevRunFinished = new(tapHasFinished(p, t.Key.Role))
	}
	// s.Began is the first log index after the latest cluster recovery. A recovery may have rolled the log back to before
	// the generation that this node read last.
	if s.Began != part.recoveryIndex {
		// The recovered log may show a partition as finished that is still being read. Its input must then be checked again.
		part.checkedForInput = part.checkedForInput && part.done
		part.recoveryIndex, part.done = s.Began, false
		// A jobs tap is exempt. Its input is stored in the log itself, so a job that the rollback has lost is never read again.
		r, _ := p.Role(t.Key.Role)
		// The generation of this node's last claim was rolled back if the log has no claim, or has one that is no newer and names
		// another generation.
		part.genRolledBack = r.Jobs == nil && part.lastClaim.Number > 0 && (!inLog || c.Number <= part.lastClaim.Number && c.Gen != part.lastClaim.Gen)
		if part.genRolledBack && part.run != nil {
			part.run.cancel(errRestartRead)
		}
	}
	if inLog && !c.Done && membership.IsCurrent(s, t.Self) {
		part.checkedForInput = true // The read in progress will find any new input.
	}
	// The log ignores a checkpoint that was made under an outdated claim. If that has happened to this node's final checkpoint,
	// because the node had been given a newer claim meanwhile, the node must read to the end once more.
	if part.mustReadToEndAgain(c, t.Self) {
		part.done = false
	}
	// There is also more to read if a role with state has new output or new upstream input, or if the log has a different
	// generation than the one that was finished.
	if part.done && (t.HasPendingOutput(part.name) || t.RoleState != nil && part.upstreamGenChecksum != upstreamGenSum(p, t.Key.Role) ||
		t.caps.Rereads != nil && c.Gen != part.doneGen) {
		part.done = false
	}
}

// upstreamGenSum returns a checksum that changes whenever a tap upstream of a role starts a new generation.
func upstreamGenSum(p state.Pipeline, role string) (sum uint64) {
	upstream := p.Upstream(role)
	for _, claims := range [2][]state.Claim{p.Claims, p.Retired.Claims} { // Retired has the claims of removed partitions.
		for _, c := range claims {
			if slices.Contains(upstream, c.Role) {
				sum += c.Gen
			}
		}
	}
	return sum
}

// checkForNewInput starts another generation of a finished partition, if the partition has unread input.
func (t *Reader) checkForNewInput(run *partitionRun) (err error) {
	c, history := run.claim, run.claim.ReadHistory
	// If records are acked (Next > 0) but there is no history, the partition was read by a release without read histories.
	// Have the tap derive one from the checkpoint's position.
	if len(history) == 0 && c.Next > 0 {
		if history, err = t.caps.Rereads.ReadHistory(run.ctx, run.part.localName, nil, c.Position); err != nil {
			return err
		}
	}
	// Add what the role has read of the same input under earlier partition names.
	if history, err = t.migrateHistory(run, history); err != nil {
		return err
	}
	err = t.finishGeneration(run, history, true) // true: check for unread input
	if run.done && !t.caps.Shared && t.inputStats(run.part).Files == 0 {
		t.Log.Warn("the input of an earlier run is gone, and there is no other", "role", t.Key.Role, "input", run.part.localName)
	}
	return err
}

// finishGeneration ends a generation whose records are all acked. It starts the next one if the partition is watched,
// or if checkUnread is set and there is unread input. It also sets run.history, the read history that is to be written to
// the log.
func (t *Reader) finishGeneration(run *partitionRun, history []byte, checkUnread bool) (err error) {
	history = history[:min(len(history), state.ReadHistoryBytesMax)]
	if !bytes.Equal(history, run.claim.ReadHistory) {
		run.history = history
	}
	more := t.inputStats(run.part).Watched // A watched partition is unbounded, and waits for more files.
	if checkUnread && !more {
		more, err = t.caps.Rereads.Unread(run.ctx, run.part.localName, history)
	}
	if err != nil || !more {
		run.done = err == nil
		return err
	}
	t.Hooks.Sometimes("a finished partition has more input")
	return t.startGeneration(run, t.nextGenerationID(), history)
}

// tapAfterHistory returns a tap that reads the claim's generation, skipping what its read history covers. For a watched
// partition whose generation has not started, it first waits until there is something to read.
func (t *Reader) tapAfterHistory(run *partitionRun, started bool) (stream.Tap, error) {
	watched := t.inputStats(run.part).Watched
	if !watched && t.caps.Rereads == nil {
		return t.Role.Tap, nil
	}
	var err error
	for unread := started || !watched; err == nil && !unread; {
		if unread, err = t.caps.Rereads.Unread(run.ctx, run.part.localName, run.claim.ReadHistory); err == nil && !unread {
			err = t.sleep(run.ctx, watchInterval)
		}
	}
	if err == nil && !started {
		err = t.mergeSiblingHistories(run)
	}
	return t.caps.Rereads.SkipHistory(run.claim.ReadHistory), err // a tap that skips what the read history covers
}

// mergeSiblingHistories handles input that belongs to this partition, but was read earlier as part of other partitions.
// If there is any, it replaces the generation, which must not have read anything yet, by one whose history covers that
// input, and returns errRestartRead.
func (t *Reader) mergeSiblingHistories(run *partitionRun) error {
	if t.caps.Inherit == nil || !t.caps.Shared {
		return nil
	}
	p := t.pipeline()
	histories := make(map[string][]byte)
	for _, c := range p.Claims {
		if c.Role == t.Key.Role && len(c.ReadHistory) > 0 {
			histories[c.Partition] = c.ReadHistory
		}
	}
	// Inherit returns this partition's history extended by what the others have read of its input, or nil.
	if history := t.caps.Inherit(run.part.localName, histories); history != nil {
		return t.startGeneration(run, t.nextGenerationID(), history)
	}
	return nil
}

// concludeRead is called when reading a partition has stopped with err, and saves the read history. If the partition was
// read to its end, it also finishes the generation, which may start the next one. historyReader is the tap's reader if
// that keeps a read history, and otherwise nil. mayHaveMore means that the reader has left files out, or that an earlier
// attempt started the generation, so that new files may have appeared since.
func (t *Reader) concludeRead(run *partitionRun, historyReader stream.HistoryReader, mayHaveMore bool, err error) error {
	done := err == nil && run.source.Stats().Done
	if historyReader == nil || run.ctx.Err() != nil {
		if done && mayHaveMore && t.caps.Rereads != nil {
			run.claim.Next, run.claim.Position = run.acked.Next, run.acked.Position
			return t.checkForNewInput(run)
		}
		run.done = done && historyReader == nil
		return err
	}
	history, historyErr := historyReader.ReadHistory(run.ctx, run.acked.Position, done)
	switch {
	case historyErr != nil && err == nil:
		return historyErr
	case done:
		return t.finishGeneration(run, history, mayHaveMore)
	case run.acked.Next > 0:
		run.history = history[:min(len(history), state.ReadHistoryBytesMax)]
	}
	return err
}

// restoreGeneration is called after a recovery has rolled back the log. It writes the generation that this node read last
// to the log again. Otherwise everything that was read since the log's older generation would be delivered twice.
func (t *Reader) restoreGeneration(run *partitionRun, last state.Claim) error {
	t.Hooks.Sometimes("the log has forgotten a generation")
	return t.startGeneration(run, last.Gen, last.ReadHistory)
}
