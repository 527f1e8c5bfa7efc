package benchmark

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// maxLatencySamples is how many latencies, of 8 bytes each, a latencySink stores until they are fetched.
const maxLatencySamples = 1 << 20

// copyHandler returns a handler that emits each record unchanged.
func copyHandler() stream.Handler {
	return stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		return e.Emit(ctx, r.Out) // r.Out is the record's content, without its ID.
	})
}

// loadTap is a load generator. It produces records of a fixed size while a call of Run is in progress, and is idle
// otherwise. It has one partition, and never ends by itself. The records come from its reader, a tapReader, which the
// node calls on another goroutine than that of Run.
type loadTap struct {
	data        []byte // record bodies are consecutive slices of this
	recordBytes int
	runStarted  chan time.Duration // from Run to the reader: start producing, at this interval
	runStopped  chan uint64        // from the reader to Run: production has stopped, at this total count
	timeUp      atomic.Bool        // the duration of the current Run has passed
	_           [64]byte           // avoids false sharing: the reader polls timeUp while other goroutines update acked
	acked       atomic.Uint64
}

// newLoadTap returns a tap whose records are consecutive slices of data, of size bytes each. It wraps around at the end.
// The tap retains data, which must be at least size bytes long.
func newLoadTap(data []byte, size int) *loadTap {
	return &loadTap{data: data, recordBytes: size, runStarted: make(chan time.Duration), runStopped: make(chan uint64)}
}

// Run produces records for about d, and then waits until all of them are acked. It returns their number, and the total
// time including that wait.
//
// If interval is 0, records are produced as fast as the pipeline accepts them. Otherwise one is produced per interval,
// and its key holds the time at which it was sent, so that a latencySink can measure its latency.
func (t *loadTap) Run(ctx context.Context, d, interval time.Duration) (records uint64, elapsed time.Duration, err error) {
	ackedBefore := t.acked.Load()
	t.timeUp.Store(false)
	select {
	case t.runStarted <- interval:
	case <-ctx.Done():
		return 0, 0, context.Cause(ctx)
	}
	startedAt := time.Now()
	timer := time.AfterFunc(d, func() { t.timeUp.Store(true) })
	defer timer.Stop()
	var produced uint64
	select {
	case produced = <-t.runStopped:
	case <-ctx.Done():
		return 0, 0, context.Cause(ctx)
	}
	for t.acked.Load() < produced {
		if err := wait.Sleep(ctx, time.Millisecond); err != nil { // Polling is precise enough, since d is far longer.
			return 0, 0, err
		}
	}
	return produced - ackedBefore, time.Since(startedAt), nil
}

// Partitions implements stream.Tap.
func (t *loadTap) Partitions(context.Context) ([]string, error) { return []string{"bench"}, nil }

// Open implements stream.Tap.
func (t *loadTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return &tapReader{loadTap: t}, nil
}

// tapReader is the only reader of a loadTap.
type tapReader struct {
	*loadTap
	produced     uint64        // records over all runs
	unsentData   []byte        // the part of data that follows the last record
	running      bool          // a Run is in progress
	interval     time.Duration // between the records of that Run
	nextRecordAt time.Time     // used only if interval is not 0
	key          [8]byte       // buffer for a record's timestamp
}

// Next implements stream.Reader.
func (r *tapReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for !r.running || r.timeUp.Load() {
		if err := r.awaitNextRun(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	if len(r.unsentData) < r.recordBytes {
		r.unsentData = r.data
	}
	out := stream.Out{Body: r.unsentData[:r.recordBytes:r.recordBytes]}
	r.unsentData = r.unsentData[r.recordBytes:]
	if r.interval > 0 {
		if err := wait.Sleep(ctx, time.Until(r.nextRecordAt)); err != nil {
			return stream.Out{}, nil, err
		}
		r.nextRecordAt = r.nextRecordAt.Add(r.interval)
		binary.BigEndian.PutUint64(r.key[:], uint64(time.Now().UnixNano()))
		out.Key = r.key[:]
	}
	r.produced++
	return out, nil, nil
}

// awaitNextRun notifies the current Run, if there is one, that its last record has been produced. It then blocks until
// the next Run starts.
func (r *tapReader) awaitNextRun(ctx context.Context) error {
	if r.running {
		r.running = false
		select {
		case r.runStopped <- r.produced:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	select {
	case r.interval = <-r.runStarted:
		r.running, r.nextRecordAt = true, time.Now()
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Done implements stream.Reader. It counts a record as acked.
func (r *tapReader) Done(stream.Position, error) { r.acked.Add(1) }

// Close implements stream.Reader.
func (r *tapReader) Close() error { return nil }

// latencySink discards records, and stores the latency of those that carry a timestamp. The tap and the sink must run on the
// same machine, so that they share a clock.
type latencySink struct {
	mu        sync.Mutex
	latencies []time.Duration // at most maxLatencySamples; protected by mu
}

// Load implements stream.Sink. The sink stores no dedup set, so there is nothing to load.
func (s *latencySink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write implements stream.Sink.
func (s *latencySink) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	if len(rs[0].Key) != 8 { // Either all records of a Run carry a timestamp, or none does.
		return nil
	}
	now := time.Now().UnixNano()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range rs {
		if len(r.Key) == 8 && len(s.latencies) < maxLatencySamples {
			s.latencies = append(s.latencies, time.Duration(now-int64(binary.BigEndian.Uint64(r.Key))))
		}
	}
	return nil
}

// Lags returns the tap-to-sink latencies recorded since the previous call, in ascending order.
func (s *latencySink) Lags() []time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	latencies := s.latencies
	s.latencies = nil
	slices.Sort(latencies)
	return latencies
}

// Close implements stream.Sink.
func (s *latencySink) Close() error { return nil }
