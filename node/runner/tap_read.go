package runner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// downstreamMarkTimeout is how long a tap waits for its links before it resumes a partition. Downstream nodes may
	// know a newer low-water mark than the Raft log.
	downstreamMarkTimeout = time.Second
	// linkPollInterval is how often the tap counts its links meanwhile.
	linkPollInterval = 10 * time.Millisecond
	// sufficientLinks is how many links of an edge end the wait. A node opens only that many to a role with many nodes.
	sufficientLinks = 8
)

// startRun starts a partitionRun, which is one attempt to read a partition under one claim. It calls work in a new
// goroutine, and sends run to t.runEnded afterwards. If work returns errRestartRead, that is no failure: the tap's main
// loop, reconcile, checks the claim again and starts another run.
func (t *tapRunner) startRun(ctx context.Context, run *partitionRun, work func(*partitionRun) error) *partitionRun {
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

// readPartition reads one partition of a tap under a claim, the fencing token that gives this node the partition:
//
//  1. It finds the newest low-water mark, below which all records are acked. The mark may come from the Raft log, from
//     this node, or from downstream nodes.
//  2. It opens the partition at that mark, and runs a stream.Source that turns each new mark into a checkpoint.
//  3. When the source stops, it updates the read history (Claim.Ledger), which says what input has been read.
//
// A record's ID contains its generation, which names one pass over one input, and sinks drop IDs that they have seen.
// So if the input turns out to have been replaced (stream.ErrReset), reading must restart in a new generation.
func (t *tapRunner) readPartition(run *partitionRun) error {
	rr, c := t.role, run.claim
	// A role with state acts as a tap for its own stored output. The monitor tells that tap when the role's input has ended.
	if rr.state != nil {
		if err := t.startOutputMonitor(run); err != nil {
			return err
		}
	}
	if err := rr.positionFile.save(); err != nil {
		return err
	}
	id := stream.SourceID(rr.key.Pipeline, rr.key.Role, run.part.name)
	from := run.part.resumePoint(c, t.downstreamLowWater(run.ctx, c, id))
	if run.acked = (wire.LowWater{Gen: c.Gen}); from.Next > 0 {
		run.acked = from
	}
	cfg := stream.SourceConfig{
		ID: id, Gen: c.Gen, Partition: run.part.localName, Outlet: rr.outlet, Budget: rr.Budget,
		Claim: c.Number, Next: from.Next, Position: from.Position, ReceiptsDir: rr.receiptsDir(), Quota: rr.cfg.Quota,
	}
	if cfg.Quota != nil {
		defer cfg.Quota.AfterSpent(rr.stopReading)() // stop when the quota of --limit is used up
	}
	var readerCaps connector.ReaderCapabilities // set once the partition is open
	// rr.caps has the tap's optional capabilities. ReadsOnce means that it cannot read a record again, and so has no
	// checkpoints. Rereads is set if a finished partition may get more input, and Growing if new partitions may appear.
	if !rr.caps.ReadsOnce {
		cfg.OnLowWater = func(mark wire.LowWater) {
			run.part.lowWater, run.acked = mark, mark
			run.part.lag.recordAck(run.source.Progress())
			checkpoint := newCheckpoint(rr.key, c, mark.Next, mark.Position)
			if readerCaps.Acks != nil {
				readerCaps.Acks.Acked(mark.Position)
			}
			// Some readers supply a read history of the acked input at each checkpoint.
			if readerCaps.Interim != nil {
				history := readerCaps.Interim()
				checkpoint.Ledger = history[:min(len(history), consensus.LedgerBytesMax)]
			}
			rr.checkpoints.add(checkpoint)
		}
	}
	// An edit of the tap may leave a previous generation to finish (run.isPrevious), under the tap's old settings. selectTap
	// returns the tap for this run's generation, or nil if it is a previous one that cannot be resumed. closePreviousAt
	// then ends that generation without reading the rest.
	tap, err := t.selectTap(run, from)
	if err = cmp.Or(context.Cause(run.ctx), err); err != nil {
		return err // If the claim was lost meanwhile, another node may have the partition open.
	}
	if tap == nil {
		return t.closePreviousAt(run, from)
	}
	// The guard fails the read if the input restarts while an aggregate downstream still holds its lines.
	rereadCheck := t.newRereadGuard(run)
	err = t.openReader(run, tap, &cfg)
	// A previous generation also ends here if its input was replaced.
	if run.isPrevious && errors.Is(err, stream.ErrReset) {
		return t.closePreviousAt(run, from)
	}
	if errors.Is(err, stream.ErrReset) && (cfg.Position != nil || rr.caps.Rereads != nil) {
		if gen := t.nextGenerationID(); gen != c.Gen {
			return t.handleInputReset(run, gen, err)
		}
		cfg.Next, cfg.Position = 0, nil // reached only with the planted bug BugEpochGen
		cfg.Reader, err = tap.Open(run.ctx, run.part.localName, nil)
	}
	if _, retryable := stream.RetryAfter(err); retryable {
		t.setBlockedReason(err.Error())
		defer t.setBlockedReason("")
		return cmp.Or(t.sleep(run.ctx, minRetryDelay), errRestartRead) // reconcile checks the claim again.
	}
	if err != nil {
		return err
	}
	if cfg.Next == 0 {
		cfg.Position = nil // This was the end of the first record, which only reopenAndVerify needs.
	} else {
		// Sometimes reports branch coverage to the simulator.
		rr.Hooks.Sometimes("a partition is read on")
		rr.Log.Info("a partition is read on", "role", rr.key.Role, "partition", run.part.name, "next", cfg.Next)
	}
	run.part.lag.recordAck(run.acked)
	readerCaps = connector.ReaderCapabilitiesOf(cfg.Reader)
	if rereadCheck != nil {
		rereadCheck.Reader = cfg.Reader
		cfg.Reader = rereadCheck
	}
	// Publish how far the source has read, so that calls repeated after a crash can be counted.
	defer rr.trackHighWater(&cfg, run.readerLost)()
	source := stream.NewSource(cfg)
	rr.mu.Lock()
	source.Pause(rr.paused || rr.leaseExpired)
	run.source = source
	rr.mu.Unlock()
	readCtx := run.part.skipped.NewContext(rr.readCtx, rr.Log.With("pipeline", rr.key.Pipeline, "role", rr.key.Role))
	err = errors.Join(source.Run(run.ctx, t.limitToStoredOutput(readCtx, run)), cfg.Reader.Close())
	// After a cluster recovery, a role with state finishes its stored output, and then continues in a new generation.
	if err == nil && rr.needsNewGeneration(run.part.name) {
		return t.switchGeneration(run)
	}
	if readerCaps.Files != nil {
		run.openFiles = readerCaps.Files.CountedFiles(run.acked.Position)
	}
	if run.isPrevious {
		return t.concludePreviousRead(run, readerCaps.Ledger, err)
	}
	if err = t.concludeRead(run, readerCaps.Ledger, from.Position != nil, err); errors.Is(err, stream.ErrReset) && !rr.caps.ReadsOnce {
		return t.handleInputReset(run, t.nextGenerationID(), err)
	}
	return err
}

// openReader opens the partition at the position in cfg, and sets cfg.Reader.
func (t *tapRunner) openReader(run *partitionRun, tap stream.Tap, cfg *stream.SourceConfig) (err error) {
	if cfg.Next == 0 && cfg.Position != nil {
		cfg.Reader, err = reopenAndVerify(cfg.Quota.Opening(run.ctx), tap, run.part.localName, cfg.Position)
		return err
	}
	if !t.role.caps.ReadsOnce && cfg.Next == 0 {
		cfg.OnFirst = func(ctx context.Context, first stream.Position) error { return t.commitFirstPosition(ctx, run, first) }
	}
	if t.role.caps.Growing != nil && cfg.Position == nil {
		t.passStoredPositions() // gives the tap the positions in the Raft log, to choose where a new partition starts
	}
	cfg.Reader, err = tap.Open(run.ctx, run.part.localName, cfg.Position)
	return err
}

// commitFirstPosition stores in the log where the first record of a generation ends, before that record is sent. The
// position identifies the input. Without it, if all nodes died before the first checkpoint and the input were replaced,
// sinks that know the first record IDs would drop the new records as duplicates.
func (t *tapRunner) commitFirstPosition(ctx context.Context, run *partitionRun, end stream.Position) error {
	if len(end) == 0 {
		return nil // The tap has no positions.
	}
	rr := t.role
	defer t.setBlockedReason("")
	c := run.claim
	c.Position = bytes.Clone(end)
	for backoff := (wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}); ; {
		err := rr.Consensus.Propose(ctx, consensus.Begin(rr.key.Pipeline, c))
		if err == nil {
			break
		}
		if err := wait.Sleep(ctx, backoff.Next()); err != nil {
			return err
		}
		if _, ok := errors.AsType[consensus.Refusal](err); ok {
			return errRestartRead // reconcile checks the claim again.
		}
		t.setBlockedReason(reasonNoLeader)
		rr.Log.Debug("start of a partition not proposed, trying again", "err", err)
	}
	rr.positionFile.recordCheckpoint(newCheckpoint(rr.key, c, 0, c.Position))
	if err := rr.positionFile.save(); err != nil {
		return err
	}
	// leaderless means that the run started without a leader to confirm its claim, because waiting for one timed out.
	if run.leaderless {
		return errRestartRead // The claim came from an old state, so this generation may have started with another input.
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	logged, _ := p.Claim(c.Role, c.Partition)
	if logged.Number == c.Number && logged.Gen == c.Gen && logged.Next == 0 && len(logged.Position) > 0 && !bytes.Equal(logged.Position, end) {
		if rr.caps.Growing != nil {
			return errRestartRead // A growing tap's first position is where it starts, and the earlier one wins.
		}
		// An earlier run has logged a different input for this generation.
		return fmt.Errorf("%w: it began with another record", stream.ErrReset)
	}
	run.part.firstRecord = wire.LowWater{Gen: c.Gen, Position: c.Position}
	return nil
}

// setBlockedReason records, for status, why the tap is not sending its first record. An empty reason clears it.
func (t *tapRunner) setBlockedReason(reason string) {
	t.role.mu.Lock()
	defer t.role.mu.Unlock()
	t.role.blockedReason = reason
}

// downstreamLowWater returns the highest low-water mark that downstream nodes know for a source, if it was read under
// an earlier claim. It waits up to downstreamMarkTimeout for the links to those nodes.
func (t *tapRunner) downstreamLowWater(ctx context.Context, c consensus.Claim, source uint64) (mark wire.LowWater) {
	if c.Before == 0 { // There was no earlier claim.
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
	mark, _ = t.role.outlet.Known(source, c.Gen) // the mark that receivers reported when their links opened
	return mark
}

// hasEnoughLinks reports whether each edge has links to all downstream nodes, or to sufficientLinks of them. One link
// is enough for a tap of jobs: the log knows which jobs have finished, and jobs must not wait for a link to the node
// that read them last.
func (t *tapRunner) hasEnoughLinks() bool {
	s := t.role.Consensus.State()
	p, _ := s.Pipeline(t.role.key.Pipeline)
	enough := sufficientLinks
	if r, _ := p.Role(t.role.key.Role); r.Jobs != nil {
		enough = 1
	}
	return !slices.ContainsFunc(t.role.outlet.Stats(), func(e stream.EdgeStats) bool {
		// Leave out the nodes that are not expected to get records (Spare): standbys, and nodes that have withdrawn from the role.
		receivers := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool {
			return s.Spare(topology.Link{Pipeline: p.Name, Edge: e.Edge, From: t.role.Self.ID, To: n.ID})
		})
		return e.Links < min(countServingNodes(p.Whole(), e.Edge.To, receivers), enough)
	})
}

// nextGenerationID returns the ID for a new generation of a partition.
func (t *tapRunner) nextGenerationID() uint64 {
	p, _ := t.role.Consensus.State().Pipeline(t.role.key.Pipeline)
	return t.role.generationID(p)
}

// handleInputReset starts a new generation of a partition, because its input is not the one that was read before. cause
// is the error that revealed this.
func (t *tapRunner) handleInputReset(run *partitionRun, gen uint64, cause error) error {
	rr, history := t.role, run.claim.Ledger
	if run.leaderless {
		return errPositionUnconfirmed
	}
	if len(run.history) > 0 {
		history = run.history
	}
	rr.Hooks.Sometimes("a partition begins again")
	// A routine reset is part of the tap's normal operation, rather than a sign that the input has changed.
	routine := rr.caps.Rereads != nil && connector.IsRoutineReset(cause)
	// Without a read history, the partition would be read from its start and hit the same reset again. So wait until the log
	// can store one.
	if routine {
		if err := t.awaitHistorySupport(run); err != nil {
			return err
		}
	}
	if rr.caps.Rereads == nil || !rr.Consensus.State().KeepsLedgers() {
		if run.acked.Next > 0 && rr.feedsPendingResult() {
			// An aggregate downstream would count the lines twice, so fail instead. Counted.Twice builds that error.
			return rr.cfg.Counted.Twice(cause.Error())
		}
		rr.Log.Warn("a partition is read from its start, as a new generation: its input is not the one that was read before",
			"role", rr.key.Role, "partition", run.part.name, "read", run.acked.Next, "err", cause)
		return t.startGeneration(run, gen, nil)
	}
	if routine {
		rr.Log.Info("a partition is read on, as a new generation", "role", rr.key.Role, "partition", run.part.name, "err", cause)
	} else {
		rr.Log.Warn("the input has changed while it was read: what was not acked is read anew, and may come twice",
			"role", rr.key.Role, "partition", run.part.name, "read", run.acked.Next, "err", cause)
	}
	history, err := rr.caps.Rereads.Ledger(run.ctx, run.part.localName, history, run.acked.Position)
	if err != nil {
		return err
	}
	return t.startGeneration(run, gen, history)
}

// startGeneration stores the next generation of a partition in the log, with its read history. On success it returns
// errRestartRead.
func (t *tapRunner) startGeneration(run *partitionRun, gen uint64, history []byte) error {
	rr, c := t.role, run.claim
	if bytes.Equal(history, c.Ledger) {
		history = nil // The log already has it.
	}
	rr.mu.Lock()
	run.part.lastClaim, run.part.genRolledBack = consensus.Claim{}, false
	rr.mu.Unlock()
	ctx, cancel := context.WithCancel(run.ctx)
	defer cancel()
	defer context.AfterFunc(rr.readCtx, cancel)()
	err := rr.Consensus.ProposeUntil(ctx, consensus.Continue(rr.key.Pipeline, c, gen, history), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		logged, _ := p.Claim(c.Role, c.Partition)
		return logged.Number != c.Number || logged.Gen != c.Gen // An earlier incarnation of this node may have been first.
	})
	if err == nil {
		run.history, err = nil, errRestartRead
	}
	return err
}

// handleRunEnded records the outcome of a partitionRun. If the run failed, it fails the pipeline and returns the error,
// which stops the tap.
func (t *tapRunner) handleRunEnded(ctx context.Context, run *partitionRun) error {
	rr, part := t.role, run.part
	rr.mu.Lock()
	done := run.err == nil && run.done
	part.pastStats = part.stats()
	part.run = nil
	part.counts.lastClaim, part.counts.lastDone, part.counts.openFiles = run.claim, done, run.openFiles
	lost := context.Cause(run.ctx) == errClaimLost || errors.Is(run.err, stream.ErrFenced) || errors.Is(run.err, errPositionUnconfirmed)
	switch {
	case lost:
		part.lostClaim = run.claim.Number
	case done:
		part.done, part.doneGen, part.checkedForInput = true, run.claim.Gen, true
		part.doneClaim = run.claim.Number
	}
	restarting := errors.Is(run.err, errRestartRead) || context.Cause(run.ctx) == errRestartRead
	failed := run.err != nil && !lost && !restarting && !(rr.readCtx.Err() != nil && errors.Is(run.err, context.Canceled))
	rr.readFailed = rr.readFailed || failed
	if !rr.caps.ReadsOnce && !lost && (done || len(run.history) > 0) {
		cp := newCheckpoint(rr.key, run.claim, run.acked.Next, run.acked.Position)
		cp.Done, cp.Ledger = done, run.history
		// Add the checkpoint under mu: whoever sees that reading has ended may flush the checkpoints and stop the node.
		rr.checkpoints.add(cp)
	}
	rr.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lost:
		rr.Log.Info("a partition is read by another node, or by a later start of this one",
			"role", rr.key.Role, "partition", part.name, "claim", run.claim.Number)
	case failed:
		saveCtx, cancel := context.WithTimeout(ctx, LeaveTimeout)
		defer cancel()
		rr.checkpoints.flush(saveCtx) // The nodes may be stopped as soon as the pipeline has failed.
		rr.failOnError(ctx, run.err)
		return run.err
	}
	return nil
}
