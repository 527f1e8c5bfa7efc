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

// sink is the half that takes records. It is a stream.Sink and a state.StepSink.
type sink struct {
	*instance
	formatted bool              // The store has Config.Format.
	parts     map[uint64]uint64 // how many parts of stream.Seen are stored, by source

	// Of the next Write.
	at      []string
	letters bool
}

// Run advances the operator until ctx is done, or the operator or the store fails.
func (s *sink) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { s.end(context.Cause(ctx)) })()
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { s.outbox.sendAcks(s.life) }) // ended by life
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for s.inTurn(s.life, s.advance) == nil {
		select {
		case <-tick.C:
			s.mu.Lock()
			s.due = true
			s.mu.Unlock()
		case <-s.wake:
		case <-s.life.Done():
		}
	}
	return context.Cause(s.life)
}

func (s *sink) Load(ctx context.Context, source uint64) (seen []byte, err error) {
	prefix := key(keySeen, source)
	s.parts[source] = 0
	err = s.store.Scan(prefix, store.PrefixEnd(prefix), func(_, part []byte) bool {
		seen = append(seen, part...)
		s.parts[source]++
		return true
	})
	if err != nil {
		return nil, stream.Retry(0, s.halt(ctx, err))
	}
	return seen, nil
}

func (s *sink) Prepare(at []string, letters bool) {
	s.at = at
	s.letters = letters
}

func (s *sink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	err := s.inTurn(ctx, func(ctx context.Context) error {
		if err := s.advance(ctx); err != nil {
			return err
		}
		s.outbox.setComplete(false)
		if err := s.transact(ctx, func(tx *Tx) error { return s.apply(ctx, tx, rs, seen) }); err != nil {
			return err
		}
		s.written()
		return nil
	})
	if err != nil {
		<-ctx.Done() // Run reports the error, so that no record is blamed for it.
		return ctx.Err()
	}
	return nil
}

// apply puts the effect of records into tx.
func (s *sink) apply(ctx context.Context, tx *Tx, rs []stream.Record, seen stream.Seen) error {
	tx.records = rs
	tx.at = s.at
	if err := s.operator.Apply(ctx, tx, rs); err != nil {
		return err
	}
	if tx.letter != nil && !s.letters {
		return stream.Poison(tx.letter) // Nothing is committed, so the run can continue when the input is mended.
	}
	if tx.sets && !s.formatted { // If all lines have failed, the settings can still be corrected.
		tx.batch.Set([]byte{keyFormat}, []byte(s.cfg.Format))
		s.formatted = true
	}
	part := s.parts[seen.Source]
	for seen.Whole && part > 0 {
		part--
		tx.batch.Delete(key(keySeen, seen.Source, part))
	}
	tx.batch.Set(key(keySeen, seen.Source, part), seen.Bytes)
	s.parts[seen.Source] = part + 1
	return nil
}

// written notes a Write, which takes back the end of the input.
func (s *sink) written() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writes++
	if s.ended {
		s.ended = false
		s.unseen = true
		s.outbox.setComplete(false)
		wait.Notify(s.late)
	}
	s.setDueLocked()
}

func (s *sink) Failed(id stream.ID) (stream.FailedLines, error) {
	lines, err := s.failures.of(id)
	if err != nil {
		s.end(err)
		return nil, stream.Retry(0, err)
	}
	return lines, nil
}

func (s *sink) HoldsAcks() bool        { return s.cfg.HoldAcks }
func (s *sink) AfterOutput(ack func()) { s.outbox.hold(ack) }
func (s *sink) AskFlush()              { s.outbox.askFlush() }

// LowWater keeps a mark for the next Advance.
func (s *sink) LowWater(m wire.LowWater) {
	m.Position = bytes.Clone(m.Position)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.marks[m.Source] = m
	s.setDueLocked()
}

// Watermark returns that of the operator, if it has one.
func (s *sink) Watermark() *state.Watermark {
	if op, ok := s.operator.(Windowed); ok {
		return op.Watermark()
	}
	return nil
}

func (s *sink) Dropped() uint64 { return s.dropped.Load() }

// Missing implements fieldpath.MissingCounter.
func (s *sink) Missing() []fieldpath.Count {
	if counter, ok := s.operator.(fieldpath.MissingCounter); ok {
		return counter.Missing()
	}
	return nil
}

// Close lets an operator warn of what is lost with its store, unless bad input has ended the run.
func (s *sink) Close() error {
	s.end(context.Canceled)
	if op, ok := s.operator.(Windowed); ok && !s.cfg.Kept() && !stream.IsPoison(context.Cause(s.life)) {
		op.WarnOfLoss()
	}
	return nil
}
