package taps

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/node/internal/checkpoint"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// downstreamMarkTimeout is how long a tap waits for its links to open before it resumes a partition. When a link opens,
	// its receiver reports the low-water mark that it knows, which may be newer than the checkpoint in the Raft log.
	downstreamMarkTimeout = time.Second
	// linkPollInterval is how often the tap counts its links meanwhile.
	linkPollInterval = 10 * time.Millisecond
	// sufficientLinks is the number of open links at which the tap stops waiting for more on the same edge. If the
	// downstream role has many nodes, this node links to only that many of them, so waiting for all would be futile.
	sufficientLinks = 8
)

// startRun starts a partitionRun, which is one attempt to read a partition under one claim. It calls work in a new
// goroutine, and sends run to t.runEnded afterwards. If work returns errRestartRead, that is no failure: the tap's main
// loop checks the claim again and starts another run.
func (t *Reader) startRun(ctx context.Context, run *partitionRun, work func(*partitionRun) error) *partitionRun {
	run.ctx, run.cancel = context.WithCancelCause(ctx)
	t.group.Go(func() { // runs until the partition ends, run.cancel is called, or ctx is done
		defer run.cancel(nil)
		run.err = work(run)
		select {
		case t.runEnded <- run:
		case <-ctx.Done():
		}
	})
	return run
}

// readPartition reads one partition of a tap, for which this node holds the claim:
//
//  1. It finds the newest low-water mark, below which all records are acked. The mark may come from the Raft log, from
//     this node, or from downstream nodes.
//  2. It opens the partition at that mark, and runs a send.Source that turns each new mark into a checkpoint.
//  3. When the source stops, it updates the read history, which claims and checkpoints store.
//
// A mark consists of Next, the sequence number of the first unacked record, and Position, where that record starts. If
// Next is 0, Position is instead where the first record ends, which serves to recognize the input.
//
// A record's ID contains its generation and its sequence number, and sinks drop IDs that they have seen. If the input
// turns out to have been replaced (stream.ErrReset), reading must restart in a new generation, to get unused IDs.
func (t *Reader) readPartition(run *partitionRun) error {
	c := run.claim
	// A role with state emits its stored output through a tap. Start the goroutine that tells this tap when the role's own
	// input has ended.
	if t.RoleState != nil {
		if err := t.resumeAndMonitorOutput(run); err != nil {
			return err
		}
	}
	// A command such as "weir run --join" keeps a local copy of its claims and positions, because the cluster deletes them
	// when the command exits. On any other node, save does nothing.
	if err := t.PositionFile.Save(); err != nil {
		return err
	}
	id := stream.SourceID(t.Key.Pipeline, t.Key.Role, run.part.name)
	from := run.part.resumePoint(c, t.downstreamLowWater(run.ctx, c, id))
	if run.acked = (wire.LowWater{Gen: c.Gen}); from.Next > 0 {
		run.acked = from
	}
	cfg := send.SourceConfig{
		ID: id, Gen: c.Gen, Partition: run.part.localName, Outlet: t.Outlet, Budget: t.Budget,
		Claim: c.Number, Next: from.Next, Position: from.Position, ReceiptsDir: t.receiptsDir(), Quota: t.Role.Quota,
		ReadsLines: t.ReadsLines,
	}
	if cfg.Quota != nil {
		defer cfg.Quota.AfterSpent(t.StopReading)() // stop when the quota of --limit is used up
	}
	var readerCaps connector.ReaderCapabilities // set once the partition is open
	checkpoints := &runCheckpoints{proposer: t.Checkpoints, last: checkpoint.Of(t.Key, c, run.acked.Next, run.acked.Position)}
	// A tap with ReadsOnce cannot read a record again, and so has no checkpoints.
	if !t.caps.ReadsOnce {
		cfg.OnLowWater = func(mark wire.LowWater) {
			run.part.lowWater, run.acked = mark, mark
			run.part.lag.RecordAck(run.source.Progress())
			if readerCaps.Acks != nil {
				readerCaps.Acks.Acked(mark.Position)
			}
			checkpoints.advance(mark)
		}
	}
	// If the user has edited the tap, a generation that began before the edit may have to be finished under the old
	// settings. Such a generation is called previous. selectTap sets run.isPrevious, and returns the tap with the right
	// settings. It returns nil for a previous generation that cannot be resumed, which then ends without reading the rest.
	tap, err := t.selectTap(run, from)
	if err = cmp.Or(context.Cause(run.ctx), err); err != nil {
		return err // If the claim was lost meanwhile, another node may have the partition open.
	}
	if tap == nil {
		return t.closePreviousAt(run, from)
	}
	// If a file changes and the reader starts it over, an aggregate downstream may count its lines twice. rereadGuard wraps
	// the reader to fail the read instead. It is nil if there is no such risk.
	rereadGuard := t.newRereadGuard(run)
	if t.caps.GuardRestarts != nil {
		t.caps.GuardRestarts(t.harmOfRepeats)
	}
	harm := t.harmOfRepeats()
	if err := t.guardScheduledProgram(&cfg, harm); err != nil {
		return err
	}
	err = t.openUnlessHarmful(run, tap, &cfg, harm)
	// A previous generation also ends here if its input was replaced.
	if run.isPrevious && errors.Is(err, stream.ErrReset) {
		return t.closePreviousAt(run, from)
	}
	// caps.Rereads is set for a tap that keeps a read history, because a finished partition may get more input.
	if errors.Is(err, stream.ErrReset) && (cfg.Position != nil || t.caps.Rereads != nil) {
		if gen := t.nextGenerationID(); gen != c.Gen {
			return t.handleInputReset(run, gen, err)
		}
		// A new generation always has another ID, unless the simulator has switched on a planted bug that reuses the old one.
		cfg.Next, cfg.Position = 0, nil
		cfg.Reader, err = tap.Open(run.ctx, run.part.localName, nil)
	}
	if _, retryable := stream.RetryAfter(err); retryable {
		t.setBlockedReason(err.Error())
		defer t.setBlockedReason("")
		return cmp.Or(t.sleep(run.ctx, minRetryDelay), errRestartRead) // The main loop checks the claim again.
	}
	if err != nil {
		return err
	}
	t.beginAtCheckpoint(run, &cfg)
	readerCaps = connector.ReaderCapabilitiesOf(cfg.Reader)
	checkpoints.reader = readerCaps
	if readerCaps.Damage != nil && !run.isPrevious {
		readerCaps.Damage.DeferDamagedFiles()
	}
	if rereadGuard != nil {
		rereadGuard.Reader = cfg.Reader
		cfg.Reader = rereadGuard
	}
	cfg.Reader = t.guardResentTotals(cfg.Reader, harm)
	cfg.Reader = t.guardSplitTotals(cfg.Reader, harm, from.Next > 0 || len(from.Position) > 0)
	// Publish how far the source has sent records. After a crash, downstream roles can then count the calls that they repeat.
	defer t.trackHighWater(&cfg, run.readerLost)()
	err = t.runSource(run, cfg, checkpoints)
	if err == nil && t.needsNewGeneration(run.part.name) {
		return t.switchGeneration(run)
	}
	if readerCaps.Files != nil {
		// Note the files that the next reader will open again, so that the status does not count them twice.
		run.openFiles = readerCaps.Files.CountedFiles(run.acked.Position)
	}
	if run.isPrevious {
		return t.concludePreviousRead(run, readerCaps.HistoryReader, err)
	}
	mayHaveMore := from.Position != nil || readerCaps.Damage != nil && readerCaps.Damage.HasLeftFiles()
	if err = t.concludeRead(run, readerCaps.HistoryReader, mayHaveMore, err); errors.Is(err, stream.ErrReset) && !t.caps.ReadsOnce {
		return t.handleInputReset(run, t.nextGenerationID(), err)
	}
	return err
}

// beginAtCheckpoint records where the reader of cfg, which has just been opened, begins.
func (t *Reader) beginAtCheckpoint(run *partitionRun, cfg *send.SourceConfig) {
	if cfg.Next == 0 {
		cfg.Position = nil // The position was the end of the first record, and only served to verify the input.
	} else {
		t.Hooks.Sometimes("a partition is read on")
		t.Log.Info("resuming a partition from its checkpoint", "role", t.Key.Role, "partition", run.part.name, "next", cfg.Next)
	}
	run.part.lag.RecordAck(run.acked)
}

// runSource sends the records of an open partition until the read ends, and then closes its reader.
func (t *Reader) runSource(run *partitionRun, cfg send.SourceConfig, checkpoints *runCheckpoints) error {
	source := send.NewSource(cfg)
	t.mu.Lock()
	// The lease expires while no leader is reachable, because another node may then have taken over the partition.
	source.Pause(t.mustPauseSourcesLocked())
	run.source, run.checkpoints = source, checkpoints
	t.mu.Unlock()
	// Through this context, the reader stores, counts and logs the malformed input that it skips.
	readCtx := run.part.skipped.NewContext(t.ReadCtx, t.Log.With("pipeline", t.Key.Pipeline, "role", t.Key.Role), t.badInputStore(cfg, source))
	// After a cluster recovery, a role with state finishes its stored output, and then continues in a new generation. In
	// that case, limitToStoredOutput ends the read once that output has been read.
	err := errors.Join(source.Run(run.ctx, t.limitToStoredOutput(readCtx, run)), cfg.Reader.Close())
	hasDelivered := slices.ContainsFunc(t.Outlet.Stats(), func(e datapath.EdgeStats) bool { return e.Deliveries > 0 })
	if err == nil && source.Stats().Done || !hasDelivered {
		if clearErr := t.clearUnfinishedMark(); clearErr != nil {
			return errors.Join(err, clearErr)
		}
	}
	return err
}

// openReader opens the partition at the position in cfg, and sets cfg.Reader.
func (t *Reader) openReader(run *partitionRun, tap stream.Tap, cfg *send.SourceConfig) (err error) {
	ctx := connector.WithFirstID(run.ctx, stream.ID{Source: cfg.ID, Gen: cfg.Gen, Seq: cfg.Next})
	// If nothing is acked yet, the position is the end of the first record. Start at the beginning, after checking that the
	// first record still ends there.
	if cfg.Next == 0 && cfg.Position != nil {
		cfg.Reader, err = t.reopenAndVerify(cfg.Quota.Opening(ctx), tap, run.part.localName, cfg.Position)
		return err
	}
	if !t.caps.ReadsOnce && cfg.Next == 0 {
		cfg.OnFirst = func(ctx context.Context, first stream.Position) error { return t.commitFirstPosition(ctx, run, first) }
	}
	// caps.Growing is set for a tap that may get new partitions while it runs.
	if t.caps.Growing != nil && cfg.Position == nil {
		t.passStoredPositions() // gives the tap the positions in the Raft log, to choose where a new partition starts
	}
	cfg.Reader, err = tap.Open(ctx, run.part.localName, cfg.Position)
	return err
}

// commitFirstPosition stores in the log where the first record of a generation ends, before that record is sent. The
// position identifies the input. Without it, if all nodes died before the first checkpoint and the input were replaced,
// sinks that know the first record IDs would drop the new records as duplicates.
func (t *Reader) commitFirstPosition(ctx context.Context, run *partitionRun, end stream.Position) error {
	if len(end) == 0 {
		return nil // The tap has no positions.
	}
	defer t.setBlockedReason("")
	c := run.claim
	c.Position = bytes.Clone(end)
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ; {
		// state.Begin builds the Raft command that stores the position.
		err := t.Consensus.Propose(ctx, state.Begin(t.Key.Pipeline, c))
		if err == nil {
			break
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
		if _, ok := errors.AsType[state.Rejection](err); ok {
			return errRestartRead // The log has rejected the command, so the main loop must check the claim again.
		}
		t.setBlockedReason(reasonNoLeader)
		t.Log.Debug("start of a partition not proposed, trying again", "err", err)
	}
	t.PositionFile.RecordCheckpoint(checkpoint.Of(t.Key, c, 0, c.Position))
	if err := t.PositionFile.Save(); err != nil {
		return err
	}
	// leaderless means that the run started without a leader to confirm its claim, because waiting for one timed out.
	if run.leaderless {
		return errRestartRead // The claim came from an old state, so this generation may have started with another input.
	}
	p := t.pipeline()
	logged, _ := p.Claim(c.Role, c.Partition)
	if logged.Number == c.Number && logged.Gen == c.Gen && logged.Next == 0 && len(logged.Position) > 0 && !bytes.Equal(logged.Position, end) {
		if t.caps.Growing != nil {
			// For a tap that may get new partitions, the stored position is where reading starts, and says nothing about the input.
			// Start over from the one that was stored first.
			return errRestartRead
		}
		// An earlier run has logged a different input for this generation.
		return fmt.Errorf("%w: it began with a different record", stream.ErrReset)
	}
	run.part.firstRecord = wire.LowWater{Gen: c.Gen, Position: c.Position}
	return nil
}

// setBlockedReason records, for status, why the tap is not sending its first record. An empty reason clears it.
func (t *Reader) setBlockedReason(reason string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.blockedReason = reason
}

// downstreamLowWater returns the highest low-water mark that downstream nodes know for a source, if it was read under
// an earlier claim. It waits up to downstreamMarkTimeout for the links to those nodes.
func (t *Reader) downstreamLowWater(ctx context.Context, c state.Claim, source uint64) (mark wire.LowWater) {
	if c.PreviousNumber == 0 { // There was no previous claim.
		return mark
	}
	for range int(downstreamMarkTimeout / linkPollInterval) {
		if t.hasEnoughLinks() {
			break
		}
		if wait.Sleep(ctx, linkPollInterval) != nil {
			return mark
		}
	}
	mark, _ = t.Outlet.Known(source, c.Gen) // the mark that receivers reported when their links opened
	return mark
}

// hasEnoughLinks reports whether each edge has links to all downstream nodes, or to sufficientLinks of them. One link
// is enough for a tap of jobs. It needs no mark from downstream, because the log knows which jobs have finished, and
// waiting for a link to the node that read the jobs last would only delay them.
func (t *Reader) hasEnoughLinks() bool {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	enough := sufficientLinks
	if r, _ := p.Role(t.Key.Role); r.Jobs != nil {
		enough = 1
	}
	return !slices.ContainsFunc(t.Outlet.Stats(), func(e datapath.EdgeStats) bool {
		// Leave out the nodes to which a link would be a spare that stays unused: the standby nodes of a role that is tied to
		// another node, and nodes that have withdrawn from the role.
		receivers := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool {
			return s.Spare(topology.Link{Pipeline: p.Name, Edge: e.Edge, From: t.Self.ID, To: n.ID})
		})
		return e.Links < min(membership.CountServing(p.WithDraining(), e.Edge.To, receivers), enough)
	})
}

// nextGenerationID returns the ID for a new generation of a partition.
func (t *Reader) nextGenerationID() uint64 {
	p := t.pipeline()
	return t.generationID(p)
}

// handleInputReset starts a new generation of a partition, because its input is not the one that was read before. cause
// is the error that revealed this.
func (t *Reader) handleInputReset(run *partitionRun, gen uint64, cause error) error {
	history := run.claim.ReadHistory
	if run.leaderless {
		return errPositionUnconfirmed
	}
	if len(run.history) > 0 {
		history = run.history
	}
	t.Hooks.Sometimes("a partition begins again")
	// A routine reset is part of the tap's normal operation, rather than a sign that the input has changed.
	routine := t.caps.Rereads != nil && connector.IsRoutineReset(cause)
	// Without a read history, the partition must be read again from its start.
	if t.caps.Rereads == nil {
		if run.acked.Next > 0 && t.feedsPendingResult() {
			// An aggregate downstream would count the acked lines twice. Fail instead, with an error that says so.
			return t.Role.Counted.Twice(cause.Error())
		}
		t.Log.Warn("reading a partition from the beginning: its input was replaced",
			"role", t.Key.Role, "partition", run.part.name, "read", run.acked.Next, "err", cause)
		return t.startGeneration(run, gen, nil)
	}
	if routine {
		t.Log.Info("resuming a partition with new record IDs", "role", t.Key.Role, "partition", run.part.name, "err", cause)
	} else {
		t.Log.Warn("the input has changed while it was read: unacked records are read again, and may be duplicated",
			"role", t.Key.Role, "partition", run.part.name, "read", run.acked.Next, "err", cause)
	}
	// Extend the read history up to the last acked position, so that the new generation skips what is acked.
	history, err := t.caps.Rereads.ReadHistory(run.ctx, run.part.localName, history, run.acked.Position)
	if err != nil {
		return err
	}
	return t.startGeneration(run, gen, history)
}

// startGeneration stores the next generation of a partition in the log, with its read history. On success it returns
// errRestartRead.
func (t *Reader) startGeneration(run *partitionRun, gen uint64, history []byte) error {
	if err := t.removeOpenMarker(run.part); err != nil {
		return err
	}
	c := run.claim
	if bytes.Equal(history, c.ReadHistory) {
		history = nil // The log already has it.
	}
	t.mu.Lock()
	// Forget the claim of the old generation, and whether a cluster recovery had removed that generation from the log.
	run.part.lastClaim, run.part.genRolledBack = state.Claim{}, false
	t.mu.Unlock()
	ctx, cancel := context.WithCancel(run.ctx)
	defer cancel()
	defer context.AfterFunc(t.ReadCtx, cancel)()
	// Propose the new generation, and wait until the local state shows it or the claim has changed.
	err := t.Consensus.ProposeUntil(ctx, state.Continue(t.Key.Pipeline, c, gen, history), func(s *state.State) bool {
		p, _ := s.Pipeline(t.Key.Pipeline)
		logged, _ := p.Claim(c.Role, c.Partition)
		return logged.Number != c.Number || logged.Gen != c.Gen // An earlier incarnation of this node may have been first.
	})
	if err == nil {
		t.trimOldGenerations(ctx, c)
		run.history, err = nil, errRestartRead
	}
	return err
}

// handleRunEnded records the outcome of a partitionRun. If the run failed, it fails the pipeline and returns the error,
// which stops the tap.
func (t *Reader) handleRunEnded(ctx context.Context, run *partitionRun) error {
	part := run.part
	if run.err == nil && run.done {
		run.err = t.removeOpenMarker(part)
	}
	t.mu.Lock()
	done := run.err == nil && run.done
	part.pastStats = part.stats()
	part.run = nil
	part.counts.lastClaim, part.counts.lastDone, part.counts.openFiles = run.claim, done, run.openFiles
	lost := context.Cause(run.ctx) == errClaimLost || errors.Is(run.err, send.ErrFenced) || errors.Is(run.err, errPositionUnconfirmed)
	switch {
	case lost:
		part.lostClaim = run.claim.Number
	case done:
		part.done, part.doneGen, part.checkedForInput = true, run.claim.Gen, true
		part.doneClaim = run.claim.Number
	}
	restarting := errors.Is(run.err, errRestartRead) || context.Cause(run.ctx) == errRestartRead
	failed := run.err != nil && !lost && !restarting && !(t.ReadCtx.Err() != nil && errors.Is(run.err, context.Canceled))
	t.readFailed = t.readFailed || failed
	if !t.caps.ReadsOnce && !lost && (done || len(run.history) > 0) {
		cp := checkpoint.Of(t.Key, run.claim, run.acked.Next, run.acked.Position)
		cp.Done, cp.ReadHistory = done, run.history
		// Add the checkpoint under mu: whoever sees that reading has ended may flush the checkpoints and stop the node.
		t.Checkpoints.Add(cp)
	}
	t.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lost:
		t.Log.Info("a partition is read by another node, or by a later start of this one",
			"role", t.Key.Role, "partition", part.name, "claim", run.claim.Number)
	case failed:
		saveCtx, cancel := context.WithTimeout(ctx, finalFlushTimeout+t.Consensus.CommitSlack())
		defer cancel()
		t.Checkpoints.Flush(saveCtx) // The nodes may be stopped as soon as the pipeline has failed.
		t.FailOnError(ctx, run.err)
		return run.err
	}
	return nil
}

// trimOldGenerations deletes the journal entries of a partition's earlier generations, if the role still has the claim c.
func (t *Reader) trimOldGenerations(ctx context.Context, c state.Claim) {
	p := t.pipeline()
	if logged, _ := p.Claim(c.Role, c.Partition); logged.Number == c.Number {
		t.ResponseCache.BeginGeneration(ctx, p.Name, stream.SourceID(p.Name, c.Role, c.Partition), logged.Gen)
	}
}

// generationID returns the ID for a new generation of a source. A generation is one numbering of a partition's records,
// and its ID is part of every record ID.
func (t *Reader) generationID(p state.Pipeline) uint64 {
	if t.Hooks.Has(BugEpochGen) { // a planted bug that the simulator must find
		return p.Version
	}
	return checkpoint.RandomGeneration()
}

// BugEpochGen is a planted bug that the simulator must find: sources use the pipeline's version as their generation,
// instead of a random number.
const BugEpochGen datapath.Bug = "epoch for generation"
