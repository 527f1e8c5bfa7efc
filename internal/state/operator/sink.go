package operator

import (
	"bytes"
	"context"
	"sync"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/internal/state"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

// operatorSink is the input half of a stateful step. Each Write passes records to the Operator, and commits their
// effect atomically with the dedup set (stream.Seen), by which redelivered records are recognized. The output half is a
// tap that reads the outbox. operatorSink implements stream.Sink and state.StepSink.
//
// The sink also calls Operator.Advance, which does the work that no single record triggers, such as closing windows or
// expiring keys.
type operatorSink struct {
	*instance              // the running operator with its store and outbox, shared with the output half
	fingerprintStored bool // the store already contains the fingerprint of the step's settings
	// Each Write stores its update to a source's dedup set under a key of its own, as one segment of that set.
	// segmentCounts holds the number of stored segments, by source ID.
	segmentCounts map[uint64]uint64

	// Prepare sets the two fields below for the next Write.
	inputLocations []string
	canDeadLetter  bool
}

// Run calls Operator.Advance at each tick and on request, until ctx is done, or the operator or the store fails.
func (s *operatorSink) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.cancel(context.Cause(ctx)) })()
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { s.outbox.runAckLoop(s.ctx) }) // exits when s.ctx is done
	tick := time.NewTicker(tickInterval)
	defer tick.Stop()
	for s.withOperatorLock(s.ctx, s.advanceIfNeeded) == nil {
		select {
		case <-tick.C:
			s.mu.Lock()
			s.needsAdvance = true
			s.mu.Unlock()
		case <-s.advanceRequested:
		case <-s.ctx.Done():
		}
	}
	return context.Cause(s.ctx)
}

// Load returns the stored dedup set of a source, which is the concatenation of its segments.
func (s *operatorSink) Load(ctx context.Context, source uint64) (seen []byte, err error) {
	prefix := makeKey(keyDedupSet, source)
	s.segmentCounts[source] = 0
	err = s.store.Scan(prefix, store.PrefixEnd(prefix), func(_, segment []byte) bool {
		seen = append(seen, segment...)
		s.segmentCounts[source]++
		return true
	})
	if err != nil {
		// failAndWait stops the instance, and blocks until ctx is done. A delay of 0 lets the caller choose when to retry.
		return nil, stream.Retry(0, s.failAndWait(ctx, err))
	}
	return seen, nil
}

// Prepare precedes each Write. For each record, locations says where the record starts in the input of the tap that
// read it. canDeadLetter says whether there is somewhere to store dead letters.
func (s *operatorSink) Prepare(locations []string, canDeadLetter bool) {
	s.inputLocations = locations
	s.canDeadLetter = canDeadLetter
}

// Write applies the records in one transaction. If that fails, it blocks until ctx is done.
func (s *operatorSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	err := s.withOperatorLock(ctx, func(ctx context.Context) error {
		if err := s.advanceIfNeeded(ctx); err != nil {
			return err
		}
		s.outbox.setComplete(false) // More output may follow, even if the input had ended.
		if err := s.runTx(ctx, func(tx *Tx) error { return s.applyRecords(ctx, tx, records, seen) }); err != nil {
			return err
		}
		s.afterWrite()
		return nil
	})
	if err != nil {
		// The instance has stopped, and Run reports the error. If Write returned it, the caller would count it as a failure of
		// these records.
		<-ctx.Done()
		return ctx.Err()
	}
	return nil
}

// applyRecords adds to tx the effect of the records and the update of the dedup set.
func (s *operatorSink) applyRecords(ctx context.Context, tx *Tx, records []stream.Record, seen stream.Seen) error {
	tx.records = records
	tx.inputLocations = s.inputLocations
	if err := s.operator.Apply(ctx, tx, records); err != nil {
		return err
	}
	if tx.firstLineErr != nil && !s.canDeadLetter {
		return stream.Poison(tx.firstLineErr) // Nothing is committed, so the run can resume once the input is fixed.
	}
	// Once the store has state, bind it to the step's settings. Until then, as when every line has failed, the user can
	// still correct them.
	if tx.wroteState && !s.fingerprintStored {
		tx.batch.Set([]byte{keySettingsFingerprint}, []byte(s.cfg.Format)) // cfg.Format is the fingerprint of the settings
		s.fingerprintStored = true
	}
	segment := s.segmentCounts[seen.Source]
	// A complete dedup set replaces all stored segments. A partial one is appended to them.
	for seen.Whole && segment > 0 {
		segment--
		tx.batch.Delete(makeKey(keyDedupSet, seen.Source, segment))
	}
	tx.batch.Set(makeKey(keyDedupSet, seen.Source, segment), seen.Bytes)
	s.segmentCounts[seen.Source] = segment + 1
	return nil
}

// afterWrite records a successful Write and schedules an Advance. If the input was thought to have ended, afterWrite
// marks it as open again, and uses the channel lateRecords to signal that records have arrived after that end.
func (s *operatorSink) afterWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeCount++
	s.isLastRun = false
	if s.inputEnded {
		s.reopenInputLocked()
	}
	s.requestAdvanceLocked()
}

// reopenInputLocked makes the runner read the outbox again, until the input ends once more.
func (inst *instance) reopenInputLocked() {
	inst.inputEnded = false
	inst.inputReopened = true
	inst.outbox.setComplete(false)
	wait.Notify(inst.lateRecords)
}

// Failed returns the lines of a written record that must become dead letters.
func (s *operatorSink) Failed(id stream.ID) (stream.FailedLines, error) {
	lines, err := s.failedLines.lookup(id)
	if err != nil {
		s.cancel(err)
		return nil, stream.Retry(0, err)
	}
	return lines, nil
}

// HoldsAcks reports whether the ack of an input record is delayed until its output has been acked downstream.
func (s *operatorSink) HoldsAcks() bool { return s.cfg.HoldAcks }

// AfterOutput delays an ack: it calls ack once all output committed so far is acked.
func (s *operatorSink) AfterOutput(ack func()) { s.outbox.delayAck(ack) }

// AskFlush asks the downstream sinks to flush their buffers, because an upstream role is waiting for acks.
func (s *operatorSink) AskFlush() { s.outbox.requestFlush() }

// LowWater receives a low-water mark, below which all records of a source are acked. The next Advance passes the mark
// to the operator, and deletes the stored failed lines of those records.
func (s *operatorSink) LowWater(mark wire.LowWater) {
	mark.Position = bytes.Clone(mark.Position)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pendingLowWater[mark.Source] = mark
	s.requestAdvanceLocked()
}

// Watermark returns the operator's event-time watermark, or nil if it has no windows.
func (s *operatorSink) Watermark() *state.Watermark {
	if op, ok := s.operator.(Windowed); ok {
		return op.Watermark()
	}
	return nil
}

// Dropped returns how many lines the operator has dropped as duplicates.
func (s *operatorSink) Dropped() uint64 { return s.droppedLines.Load() }

// Missing implements fieldpath.MissingCounter. It returns the operator's counts of lines that lacked a field.
func (s *operatorSink) Missing() []fieldpath.Count {
	if counter, ok := s.operator.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

// Close stops the instance. If the store is not durable, it lets a windowed operator warn about the state that is lost,
// unless bad input has ended the run.
func (s *operatorSink) Close() error {
	s.cancel(context.Canceled)
	// Kept reports whether the store survives a restart. A poison error means bad input.
	if op, ok := s.operator.(Windowed); ok && !s.cfg.Kept() && !stream.IsPoison(context.Cause(s.ctx)) {
		op.WarnOfLoss()
	}
	return nil
}
