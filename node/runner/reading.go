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
	// knownWait is how long a tap waits for its links before it reads a partition on: the nodes downstream may know a newer low water than
	// the log. knownLook is how often it counts the links. knownLinks of an edge are enough: topology opens that many to a large role.
	knownWait  = time.Second
	knownLook  = 10 * time.Millisecond
	knownLinks = 8
)

// begin starts work on a partition under a claim.
func (t *tapRunner) begin(ctx context.Context, run *sourceRun, work func(*sourceRun) error) *sourceRun {
	run.ctx, run.cancel = context.WithCancelCause(ctx)
	t.group.Go(func() { // ended by the end of the partition, run.cancel or ctx
		defer run.cancel(nil)
		run.err = work(run)
		select {
		case t.ended <- run:
		case <-ctx.Done():
		}
	})
	return run
}

// read reads a partition from the newest low water on.
func (t *tapRunner) read(run *sourceRun) error {
	rr, c := t.rr, run.claim
	if rr.state != nil {
		if err := t.attend(run); err != nil {
			return err
		}
	}
	if err := rr.positions.save(); err != nil {
		return err
	}
	id := stream.SourceID(rr.key.Pipeline, rr.key.Role, run.part.name)
	from := run.part.resumeAt(c, t.known(run.ctx, c, id))
	if run.acked = (wire.LowWater{Gen: c.Gen}); from.Next > 0 {
		run.acked = from
	}
	cfg := stream.SourceConfig{
		ID: id, Gen: c.Gen, Partition: run.part.here, Outlet: rr.outlet, Budget: rr.Budget,
		Claim: c.Number, Next: from.Next, Position: from.Position, ReceiptsDir: rr.receiptsDir(), Quota: rr.cfg.Quota,
	}
	if cfg.Quota != nil {
		defer cfg.Quota.AfterSpent(rr.stopReading)()
	}
	var reader connector.ReaderCapabilities // It is set when the partition is open.
	if !rr.can.ReadsOnce {
		cfg.OnLowWater = func(m wire.LowWater) {
			run.part.lowWater, run.acked = m, m
			run.part.lag.note(run.source.Progress())
			checkpoint := checkpointOf(rr.key, c, m.Next, m.Position)
			if reader.Acks != nil {
				reader.Acks.Acked(m.Position)
			}
			if reader.Interim != nil {
				ledger := reader.Interim()
				checkpoint.Ledger = ledger[:min(len(ledger), consensus.LedgerBytesMax)]
			}
			rr.checkpoints.add(checkpoint)
		}
	}
	tap, err := t.tapAt(run, from)
	if err = cmp.Or(context.Cause(run.ctx), err); err != nil {
		return err // if the claim was lost meanwhile, another node may have the partition open
	}
	if tap == nil {
		return t.settle(run, from)
	}
	guard := t.guard(run)
	err = t.open(run, tap, &cfg)
	if run.former && errors.Is(err, stream.ErrReset) {
		return t.settle(run, from)
	}
	if errors.Is(err, stream.ErrReset) && (cfg.Position != nil || rr.can.Rereads != nil) {
		if gen := t.generation(); gen != c.Gen {
			return t.renew(run, gen, err)
		}
		cfg.Next, cfg.Position = 0, nil // only with BugEpochGen
		cfg.Reader, err = tap.Open(run.ctx, run.part.here, nil)
	}
	if _, later := stream.RetryAfter(err); later {
		t.hold(err.Error())
		defer t.hold("")
		return cmp.Or(t.pause(run.ctx, retryMin), errRenewed) // follow looks at the claim again
	}
	if err != nil {
		return err
	}
	if cfg.Next == 0 {
		cfg.Position = nil // it was that after the first record, for reopen
	} else {
		rr.Hooks.Sometimes("a partition is read on")
		rr.Log.Info("a partition is read on", "role", rr.key.Role, "partition", run.part.name, "next", cfg.Next)
	}
	run.part.lag.note(run.acked)
	reader = connector.ReaderCapabilitiesOf(cfg.Reader)
	if guard != nil {
		guard.Reader = cfg.Reader
		cfg.Reader = guard
	}
	defer rr.trackHighWater(&cfg)()
	s := stream.NewSource(cfg)
	rr.mu.Lock()
	s.Pause(rr.paused || rr.lapsed)
	run.source = s
	rr.mu.Unlock()
	reading := run.part.aside.NewContext(rr.reading, rr.Log.With("pipeline", rr.key.Pipeline, "role", rr.key.Role))
	err = errors.Join(s.Run(run.ctx, t.whileStored(reading, run)), cfg.Reader.Close())
	if err == nil && rr.owesGeneration(run.part.name) {
		return t.renumber(run)
	}
	if reader.Files != nil {
		run.open = reader.Files.CountedFiles(run.acked.Position)
	}
	if run.former {
		return t.concludeFormer(run, reader.Ledger, err)
	}
	if err = t.conclude(run, reader.Ledger, from.Position != nil, err); errors.Is(err, stream.ErrReset) && !rr.can.ReadsOnce {
		return t.renew(run, t.generation(), err)
	}
	return err
}

// open gives a source its reader.
func (t *tapRunner) open(run *sourceRun, tap stream.Tap, cfg *stream.SourceConfig) (err error) {
	if cfg.Next == 0 && cfg.Position != nil {
		cfg.Reader, err = reopen(cfg.Quota.Opening(run.ctx), tap, run.part.here, cfg.Position)
		return err
	}
	if !t.rr.can.ReadsOnce && cfg.Next == 0 {
		cfg.OnFirst = func(ctx context.Context, first stream.Position) error { return t.first(ctx, run, first) }
	}
	if t.rr.can.Growing != nil && cfg.Position == nil {
		t.showOthers()
	}
	cfg.Reader, err = tap.Open(run.ctx, run.part.here, cfg.Position)
	return err
}

// first notes in the log where the first record of a generation ends, before that record goes out. This identifies the input. If all
// nodes die before the first checkpoint, sinks know the first records. They would drop those of another input as duplicates.
func (t *tapRunner) first(ctx context.Context, run *sourceRun, end stream.Position) error {
	if len(end) == 0 {
		return nil // the tap has no positions
	}
	rr := t.rr
	defer t.hold("")
	c := run.claim
	c.Position = bytes.Clone(end)
	for pause := (wait.Backoff{Min: retryMin, Max: retryMax}); ; {
		err := rr.Consensus.Propose(ctx, consensus.Begin(rr.key.Pipeline, c))
		if err == nil {
			break
		}
		if err := wait.Sleep(ctx, pause.Next()); err != nil {
			return err
		}
		if _, ok := errors.AsType[consensus.Refusal](err); ok {
			return errRenewed // follow looks at the claim again
		}
		t.hold(leaderlessTap)
		rr.Log.Debug("start of a partition not proposed, trying again", "err", err)
	}
	rr.positions.note(checkpointOf(rr.key, c, 0, c.Position))
	if err := rr.positions.save(); err != nil {
		return err
	}
	if run.alone {
		return errRenewed // Its claim came from an old State, so this generation may have begun with another input.
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	now, _ := p.Claim(c.Role, c.Partition)
	if now.Number == c.Number && now.Gen == c.Gen && now.Next == 0 && len(now.Position) > 0 && !bytes.Equal(now.Position, end) {
		if rr.can.Growing != nil {
			return errRenewed // its first position is where it begins, and the earlier one holds
		}
		return fmt.Errorf("%w: it began with another record", stream.ErrReset) // an earlier reading noted another input
	}
	run.part.first = wire.LowWater{Gen: c.Gen, Position: c.Position}
	return nil
}

// hold tells status why the first record of a partition is held back; "": it is not.
func (t *tapRunner) hold(why string) {
	t.rr.mu.Lock()
	defer t.rr.mu.Unlock()
	t.rr.held = why
}

// known returns the highest low water of a source that the nodes downstream know, if an earlier claim has read it. It waits up to
// knownWait for the links to them.
func (t *tapRunner) known(ctx context.Context, c consensus.Claim, source uint64) (m wire.LowWater) {
	if c.Before == 0 {
		return m
	}
	for range int(knownWait / knownLook) {
		if t.linked() {
			break
		}
		if wait.Sleep(ctx, knownLook) != nil {
			return m
		}
	}
	m, _ = t.rr.outlet.Known(source, c.Gen)
	return m
}

// linked reports whether each edge has links to all nodes downstream, or to knownLinks of them. One is enough for jobs: the log knows
// which have ended, and they must not wait for a link to their last reader.
func (t *tapRunner) linked() bool {
	s := t.rr.Consensus.State()
	p, _ := s.Pipeline(t.rr.key.Pipeline)
	enough := knownLinks
	if r, _ := p.Role(t.rr.key.Role); r.Jobs != nil {
		enough = 1
	}
	return !slices.ContainsFunc(t.rr.outlet.Stats(), func(e stream.EdgeStats) bool {
		receivers := slices.DeleteFunc(slices.Clone(s.Roster), func(n topology.Node) bool {
			return s.Spare(topology.Link{Pipeline: p.Name, Edge: e.Edge, From: t.rr.Self.ID, To: n.ID})
		})
		return e.Links < min(servers(p.Whole(), e.Edge.To, receivers), enough)
	})
}

// generation returns the name of a new generation of a partition.
func (t *tapRunner) generation() uint64 {
	p, _ := t.rr.Consensus.State().Pipeline(t.rr.key.Pipeline)
	return t.rr.generation(p)
}

// renew starts a new generation of a partition in the log, since the input is not the one that was read before. why is the error that told.
func (t *tapRunner) renew(run *sourceRun, gen uint64, why error) error {
	rr, ledger := t.rr, run.claim.Ledger
	if run.alone {
		return errUnconfirmed
	}
	if len(run.ledger) > 0 {
		ledger = run.ledger
	}
	rr.Hooks.Sometimes("a partition begins again")
	routine := rr.can.Rereads != nil && connector.IsRoutineReset(why)
	if routine { // from its start, the partition would come to the same place again
		if err := t.awaitLedgers(run); err != nil {
			return err
		}
	}
	if rr.can.Rereads == nil || !rr.Consensus.State().KeepsLedgers() {
		if run.acked.Next > 0 && rr.counted() {
			return rr.cfg.Counted.Twice(why.Error())
		}
		rr.Log.Warn("a partition is read from its start, as a new generation: its input is not the one that was read before",
			"role", rr.key.Role, "partition", run.part.name, "read", run.acked.Next, "err", why)
		return t.next(run, gen, nil)
	}
	if routine {
		rr.Log.Info("a partition is read on, as a new generation", "role", rr.key.Role, "partition", run.part.name, "err", why)
	} else {
		rr.Log.Warn("the input has changed while it was read: what was not acked is read anew, and may come twice",
			"role", rr.key.Role, "partition", run.part.name, "read", run.acked.Next, "err", why)
	}
	ledger, err := rr.can.Rereads.Ledger(run.ctx, run.part.here, ledger, run.acked.Position)
	if err != nil {
		return err
	}
	return t.next(run, gen, ledger)
}

// next puts the next generation of a partition into the log, with its ledger. Then it returns errRenewed.
func (t *tapRunner) next(run *sourceRun, gen uint64, ledger []byte) error {
	rr, c := t.rr, run.claim
	if bytes.Equal(ledger, c.Ledger) {
		ledger = nil // the log has it
	}
	rr.mu.Lock()
	run.part.last, run.part.forgotten = consensus.Claim{}, false
	rr.mu.Unlock()
	ctx, cancel := context.WithCancel(run.ctx)
	defer cancel()
	defer context.AfterFunc(rr.reading, cancel)()
	err := rr.Consensus.ProposeUntil(ctx, consensus.Continue(rr.key.Pipeline, c, gen, ledger), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		now, _ := p.Claim(c.Role, c.Partition)
		return now.Number != c.Number || now.Gen != c.Gen // an earlier start of this node may have been first
	})
	if err == nil {
		run.ledger, err = nil, errRenewed
	}
	return err
}

// end notes that the reading of a partition has ended. If that failed, end returns the error, which ends the tap.
func (t *tapRunner) end(ctx context.Context, run *sourceRun) error {
	rr, part := t.rr, run.part
	rr.mu.Lock()
	done := run.err == nil && run.done
	part.past = part.stats()
	part.run = nil
	part.counts.last, part.counts.done, part.counts.open = run.claim, done, run.open
	lost := context.Cause(run.ctx) == errNotOurs || errors.Is(run.err, stream.ErrFenced) || errors.Is(run.err, errUnconfirmed)
	switch {
	case lost:
		part.lost = run.claim.Number
	case done:
		part.done, part.doneGen, part.looked = true, run.claim.Gen, true
		part.doneClaim = run.claim.Number
	}
	renewed := errors.Is(run.err, errRenewed) || context.Cause(run.ctx) == errRenewed
	failed := run.err != nil && !lost && !renewed && !(rr.reading.Err() != nil && errors.Is(run.err, context.Canceled))
	rr.broken = rr.broken || failed
	if !rr.can.ReadsOnce && !lost && (done || len(run.ledger) > 0) {
		m := checkpointOf(rr.key, run.claim, run.acked.Next, run.acked.Position)
		m.Done, m.Ledger = done, run.ledger
		rr.checkpoints.add(m) // under mu: who sees that the reading is over may save the checkpoints, and stop the node
	}
	rr.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lost:
		rr.Log.Info("a partition is read by another node, or by a later start of this one",
			"role", rr.key.Role, "partition", part.name, "claim", run.claim.Number)
	case failed:
		saving, cancel := context.WithTimeout(ctx, LeaveTimeout)
		defer cancel()
		rr.checkpoints.save(saving) // the nodes may be stopped as soon as the pipeline has failed
		rr.failed(ctx, run.err)
		return run.err
	}
	return nil
}
