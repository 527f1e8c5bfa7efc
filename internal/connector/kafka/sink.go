package kafka

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"weir/internal/connector/store"
	"weir/stream"
)

// stallAfter is how long a Write waits for the brokers before it tells status why. Its records stay in flight.
const stallAfter = 3 * time.Second

// Sink makes a Kafka record of each line, or of a whole file. Write returns when all in-sync replicas have them. The sink keeps nothing of
// what it has seen, so a record that comes again after its restart is written again, with the same HeaderID.
//
// The sink waits for brokers that are away; brokers that refuse it are a *stream.ConfigError. A record that they refuse is a dead letter.
type Sink struct {
	store.NoDedup
	producer producer // the goroutine of the flight uses it
	encoder  encoder

	flight *flight // nil: none
	// written has the records of the last flight if the brokers refused a line, with the refused lines of each. The caller searches for
	// these by smaller Writes, which must not write the others again.
	written map[stream.ID]stream.FailedLines
}

// flight is a Write on its way. It may outlast the call, and the next call for the same records waits for it: the producer is idempotent
// only within its own retries.
type flight struct {
	ids      []stream.ID
	messages []message
	cancel   context.CancelFunc
	landed   chan struct{} // closed when err and the refusals of the messages are set
	err      error
}

// NewSink makes a sink, which does not connect yet.
func NewSink(cfg SinkSettings, log *slog.Logger) (*Sink, error) {
	d, err := newDialer(cfg.KafkaTopic)
	if err != nil {
		return nil, err
	}
	s := &Sink{producer: producer{dialer: d, round: roundBytes}, written: make(map[stream.ID]stream.FailedLines)}
	s.encoder.log = cmp.Or(log, slog.New(slog.DiscardHandler))
	if cfg.Key != nil {
		s.encoder.key, s.encoder.keyName = stream.KeyFinder(*cfg.Key), cfg.Key.String()
	}
	return s, nil
}

// Write implements stream.Sink.
func (s *Sink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	if len(s.written) > 0 && !slices.ContainsFunc(rs, func(r stream.Record) bool { _, ok := s.written[r.ID]; return !ok }) {
		return s.verdict(rs)
	}
	clear(s.written)
	if f := s.flight; f != nil && !slices.EqualFunc(f.ids, rs, func(id stream.ID, r stream.Record) bool { return id == r.ID }) {
		if err := s.await(ctx); err != nil { // its caller has given up, and these records must not overtake it
			return err
		}
	}
	if s.flight == nil {
		s.launch(ctx, rs)
	}
	f := s.flight
	if err := s.await(ctx); err != nil || !slices.ContainsFunc(f.messages, func(m message) bool { return m.refusal != nil }) {
		return err
	}
	for _, id := range f.ids {
		s.written[id] = nil
	}
	for _, m := range f.messages {
		if id := f.ids[m.record]; m.refusal != nil {
			s.written[id] = append(s.written[id], stream.FailedLine{Index: m.line, Body: slices.Clone(m.value), Err: m.refusal})
		}
	}
	return s.verdict(rs)
}

// launch begins the flight of records.
func (s *Sink) launch(ctx context.Context, rs []stream.Record) {
	f := &flight{ids: make([]stream.ID, len(rs)), messages: s.encoder.encode(rs), landed: make(chan struct{})}
	for i := range rs {
		f.ids[i] = rs[i].ID
	}
	ctx, f.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.flight = f
	go func() { // ended by the brokers' answers, or by Close
		defer close(f.landed)
		defer f.cancel()
		f.err = s.producer.deliver(ctx, f.messages)
	}()
}

// await waits a while for the flight. If that has not landed by then, await finds out why.
func (s *Sink) await(ctx context.Context) error {
	f := s.flight
	select {
	case <-f.landed:
		s.flight = nil
		return f.err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(stallAfter):
	}
	why := s.producer.trouble.Load()
	if why != nil {
		return stream.Retry(0, *why)
	}
	var err error
	if s.producer.router == nil {
		_, err = s.producer.probe(ctx)
	}
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isRefusal(err):
		return err
	case err == nil:
		err = fmt.Errorf("%s: records are not acknowledged: a partition lacks a leader or in-sync replicas, or its broker is slow", s.producer.name)
	}
	return stream.Retry(0, err)
}

// verdict is the result of a Write whose records have all been to the brokers.
func (s *Sink) verdict(rs []stream.Record) error {
	var failed stream.FailedLines
	for i := 0; i < len(rs) && failed == nil; i++ {
		failed = s.written[rs[i].ID]
	}
	if failed != nil && len(rs) > 1 {
		return stream.Poison(failed[0].Err)
	}
	for i := range rs {
		delete(s.written, rs[i].ID)
	}
	switch {
	case failed == nil:
		return nil
	case isOneValue(&rs[0]):
		return stream.Poison(failed[0].Err)
	}
	return stream.Poison(failed)
}

// Close ends the flight and the connections. The brokers have all that was acked.
func (s *Sink) Close() error {
	if f := s.flight; f != nil {
		f.cancel()
		<-f.landed
		s.flight = nil
	}
	s.producer.close()
	return nil
}
