package kafka

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/store"
	"weir/stream"
)

// writeStallTimeout is how long Write waits for the brokers before it returns a retryable error, so that status output
// can show the reason. The records stay in flight.
const writeStallTimeout = 3 * time.Second

// Sink writes weir records to Kafka. Each line, or each entire file, becomes one Kafka record, which this file calls a
// message. Write succeeds once all in-sync replicas have the messages. The sink stores no dedup set, so a record that is
// redelivered after a restart is written again. Both copies have the same record ID in their weir-id header.
//
// The sink waits for unreachable brokers. If the brokers reject the sink itself, as for wrong credentials, the error is
// a *stream.ConfigError. A record that they reject becomes a dead letter.
type Sink struct {
	store.NoDedup                 // provides a Load method that returns an empty dedup set
	producer      orderedProducer // used by the goroutine of the write in flight
	encoder       messageEncoder

	inflight *inflightWrite // nil if there is none
	// lastRejections is filled when the brokers rejected a line of the last write. It maps every record of that write to its
	// rejected lines, or to nil if it has none.
	//
	// When a Write of several records fails with stream.Poison, the caller finds the bad ones by calling Write again with
	// subsets of the records. Those calls are answered from this map, so that the accepted lines are not written again.
	lastRejections map[stream.ID]stream.FailedLines
}

// inflightWrite is a write that runs in the background, and may outlast the call of Write that started it. If Write is
// called again with the same records, it waits for this write instead of starting another. Kafka's idempotent producer
// deduplicates only the retries that it makes itself, so a second write would store the messages twice.
type inflightWrite struct {
	ids      []stream.ID
	messages []outgoingMessage
	cancel   context.CancelFunc
	done     chan struct{} // closed once err and the rejections of the messages are set
	err      error
}

// NewSink creates a sink. It does not connect until the first Write.
func NewSink(cfg kafkaconfig.SinkSettings, log *slog.Logger) (*Sink, error) {
	log = cmp.Or(log, slog.New(slog.DiscardHandler))
	factory, err := newClientFactory(cfg.KafkaTopic, log)
	if err != nil {
		return nil, err
	}
	// The producer sends a round of messages, of at most maxRoundBytes, and waits for the responses before the next round.
	s := &Sink{producer: orderedProducer{clientFactory: factory, roundBytesLimit: maxRoundBytes}, lastRejections: make(map[stream.ID]stream.FailedLines)}
	s.encoder.log = log
	if cfg.Key != nil {
		s.encoder.extractKey, s.encoder.keyName = stream.KeyFinder(*cfg.Key), cfg.Key.String()
	}
	return s, nil
}

// Write implements stream.Sink.
func (s *Sink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	if len(s.lastRejections) > 0 && !slices.ContainsFunc(records, func(r stream.Record) bool { _, ok := s.lastRejections[r.ID]; return !ok }) {
		return s.resultFromLastWrite(records)
	}
	clear(s.lastRejections)
	if w := s.inflight; w != nil && !slices.EqualFunc(w.ids, records, func(id stream.ID, r stream.Record) bool { return id == r.ID }) {
		if err := s.awaitWrite(ctx); err != nil { // The caller abandoned that write, but these records must not overtake it.
			return err
		}
	}
	if s.inflight == nil {
		s.startWrite(ctx, records)
	}
	w := s.inflight
	if err := s.awaitWrite(ctx); err != nil || !slices.ContainsFunc(w.messages, func(m outgoingMessage) bool { return m.rejection != nil }) {
		return err
	}
	for _, id := range w.ids {
		s.lastRejections[id] = nil
	}
	for _, m := range w.messages {
		if id := w.ids[m.recordIndex]; m.rejection != nil {
			s.lastRejections[id] = append(s.lastRejections[id], stream.FailedLine{Index: m.lineIndex, Body: slices.Clone(m.value), Err: m.rejection})
		}
	}
	return s.resultFromLastWrite(records)
}

// startWrite encodes the records, and starts a goroutine that produces them.
func (s *Sink) startWrite(ctx context.Context, records []stream.Record) {
	w := &inflightWrite{ids: make([]stream.ID, len(records)), messages: s.encoder.encode(records), done: make(chan struct{})}
	for i := range records {
		w.ids[i] = records[i].ID
	}
	ctx, w.cancel = context.WithCancel(context.WithoutCancel(ctx))
	s.inflight = w
	go func() { // exits when the brokers have responded, or on Close
		defer close(w.done)
		defer w.cancel()
		w.err = s.producer.produceAll(ctx, w.messages)
	}()
}

// awaitWrite waits up to writeStallTimeout for the write in flight. If the write has not finished by then, awaitWrite
// returns an error that explains the delay. If the producer has no explanation, it queries the brokers for one.
func (s *Sink) awaitWrite(ctx context.Context) error {
	w := s.inflight
	select {
	case <-w.done:
		s.inflight = nil
		return w.err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(writeStallTimeout):
	}
	retryReason := s.producer.retryReason.Load()
	if retryReason != nil {
		return stream.Retry(0, *retryReason) // 0 leaves the retry delay to the caller.
	}
	err := s.producer.explainStall(ctx)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isConfigError(err):
		return err
	}
	return stream.Retry(0, err)
}

// resultFromLastWrite returns the result of a Write whose records all have an entry in s.lastRejections. If there are
// several records and one was rejected, the caller will retry subsets of them, so the entries are kept. Otherwise the
// result is final, and they are removed.
func (s *Sink) resultFromLastWrite(records []stream.Record) error {
	var failed stream.FailedLines
	for i := 0; i < len(records) && failed == nil; i++ {
		failed = s.lastRejections[records[i].ID]
	}
	if failed != nil && len(records) > 1 {
		return stream.Poison(failed[0].Err)
	}
	for i := range records {
		delete(s.lastRejections, records[i].ID)
	}
	switch {
	case failed == nil:
		return nil
	case kafkaconfig.IsSingleMessage(&records[0]):
		return stream.Poison(failed[0].Err)
	}
	return stream.Poison(failed) // Only these lines of the record become dead letters.
}

// Close cancels the write in flight and closes the connections. Everything that was acked is already on the brokers.
func (s *Sink) Close() error {
	if w := s.inflight; w != nil {
		w.cancel()
		<-w.done
		s.inflight = nil
	}
	s.producer.closeClient()
	return nil
}
