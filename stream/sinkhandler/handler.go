package sinkhandler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/failure/health"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/dedup"
	"weir/stream/internal/errclass"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/meter"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

const (
	// minSinkRetryDelay and maxSinkRetryDelay bound the delay between two tries of one Write. A disk that has free
	// space again is noticed within a second.
	minSinkRetryDelay = 100 * time.Millisecond
	maxSinkRetryDelay = time.Second
	// maxLossyDedupPages is how many pages of IDs (1 MiB) a sink downstream of a lossy edge allocates before it evicts
	// those below the low-water marks. [Handler.TakeLate] explains why it does not evict them immediately.
	maxLossyDedupPages = 4096
)

// Config configures a Handler. Sink is required.
type Config struct {
	Sink  stream.Sink
	Log   *slog.Logger    // nil discards the log
	Hooks *datapath.Hooks // nil except in the simulator
}

// Handler is the stream.Handler that writes the records of an inlet to a Sink, each exactly once. It drops records that
// the sink has already written (package dedup). If the sink stores its dedup set, that includes records from before a
// restart. While a Write is being retried, all later ones wait.
//
// The inlet must be configured with Serial set, so that it passes one batch at a time. Its OnLowWater callback must be
// ForgetBelow, and its OnFlush callback the result of Handler.OnFlush.
type Handler struct {
	cfg        Config
	writeTimer meter.WriteTimer // times each Write for the node's health stats, and can cancel one that hangs
	buffer     *sinkBuffer      // nil unless the sink is a BufferedSink, which makes records durable some time after Write
	step       stepSink         // nil unless Sink is a stateful step, such as dedupe, which stores its input as a sink does
	sinkLock   chan struct{}    // keeps AllowsOvertaking from using the sink during Handle

	// The following fields are used only by Handle.
	indices     []int           // indices into the current batch
	recordBuf   []stream.Record // the new records of a batch, if they are not contiguous
	encodeBuf   []byte          // the encoded update of the dedup set
	conflicts   uint64          // records of the current Write for whose input the sink already has different outputs
	keyOrderErr error           // set once a Write of keyed records has failed; the rest of the batch then fails too, to keep the order of each key

	mu             sync.Mutex
	sources        map[uint64]*dedup.Set // at most watermark.MaxSources
	batchCount     uint64                // batches received
	pages          dedup.PagePool        // memory for the IDs in the dedup sets of all sources
	afterLossyEdge bool                  // records may arrive after the tap has counted them as acked; see TakeLate
	stats          Stats
	bytesWritten   uint64
	durableTotals  sinkTotals // for a BufferedSink: how much of the written data is durable
	flushingAll    bool       // a BufferedSink is storing its entire buffer
}

// New returns a handler that writes to cfg.Sink.
func New(cfg Config) *Handler {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	h := &Handler{cfg: cfg, sources: make(map[uint64]*dedup.Set), sinkLock: make(chan struct{}, 1)}
	if sink := overtakableSinkOf(cfg.Sink); sink != nil {
		sink.WatchAcks(h.isAcked)
	}
	h.step, _ = cfg.Sink.(stepSink)
	if sink, ok := cfg.Sink.(stream.BufferedSink); ok {
		h.buffer = &sinkBuffer{sink: sink, changed: make(chan struct{}, 1)}
	}
	return h
}

// Handle writes the new records of a batch, which must all have the same source. A record that the sink rejects is
// nacked individually. An error from Handle itself is never about the records.
func (h *Handler) Handle(ctx context.Context, batch *stream.Batch) error {
	b := handlercall.Of(batch)
	if h.buffer != nil {
		return h.handleBuffered(ctx, b)
	}
	h.sinkLock <- struct{}{} // The other holder ends with ctx.
	defer func() { <-h.sinkLock }()
	return h.writeBatch(ctx, b)
}

func (h *Handler) writeBatch(ctx context.Context, b *handlercall.Batch) error {
	source := b.Records[0].ID.Source
	if h.buffer == nil {
		h.writeTimer.PrepareContext(ctx)
	}
	if err := h.loadDedupSet(ctx, source); err != nil {
		return err
	}
	h.indices, h.keyOrderErr = h.indices[:0], nil
	for i := range b.Records {
		h.indices = append(h.indices, i)
	}
	h.writeRecords(ctx, b, h.indices)
	if h.step != nil {
		return h.finishStep(ctx, b) // creates the step's dead letters, and withholds acks if the step requires that
	}
	return nil
}

// loadDedupSet loads the sink's stored dedup set for a source, when the first record of that source arrives.
func (h *Handler) loadDedupSet(ctx context.Context, source uint64) error {
	h.mu.Lock()
	s := h.dedupSetFor(source)
	h.batchCount++
	s.LastUsed = h.batchCount
	loaded := s.Loaded
	h.mu.Unlock()
	if loaded {
		return nil
	}
	var stored []byte
	// Retry for as long as the store is unavailable.
	err := h.RetryWhileUnavailable(ctx, func() (err error) {
		stored, err = h.cfg.Sink.Load(ctx, source)
		return err
	})
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := s.Load(stored); err != nil {
		return &errclass.BadData{Err: &stream.ConfigError{Err: fmt.Errorf("the sink's deduplication state cannot be read: %w", err)}}
	}
	return nil
}

// dedupSetFor returns the dedup set of a source. If there are too many sources, it evicts the least recently used one,
// which is loaded again on demand if the sink stores it. The caller must hold h.mu.
func (h *Handler) dedupSetFor(source uint64) *dedup.Set {
	s := h.sources[source]
	if s != nil {
		return s
	}
	if len(h.sources) == watermark.MaxSources {
		oldestSource, oldestUse := uint64(0), ^uint64(0)
		for id, other := range h.sources {
			if other.LastUsed < oldestUse {
				oldestSource, oldestUse = id, other.LastUsed
			}
		}
		delete(h.sources, oldestSource)
	}
	s = &dedup.Set{Pool: &h.pages}
	h.sources[source] = s
	return s
}

// writeRecords writes those of the given records that are new, and nacks those that the sink rejects. If the sink
// rejects one of several records, it finds that one by bisection. If a record occurs twice, the second copy waits until
// the first is written, because acking it earlier could lose the record.
func (h *Handler) writeRecords(ctx context.Context, b *handlercall.Batch, indices []int) {
	for len(indices) > 0 {
		toWrite, copies, seen := h.deduplicate(b, indices)
		if h.step != nil {
			h.prepareStep(b, toWrite)
		}
		err := h.keyOrderErr
		if err == nil {
			err = h.writeWithRetry(ctx, h.selectRecords(b, toWrite), seen)
		}
		switch failedLines, _ := errors.AsType[stream.FailedLines](err); {
		case err == nil:
			h.commitWritten(b, toWrite)
		case len(toWrite) > 1 && (stream.IsPoison(err) || stream.IsDeferred(err)):
			h.cfg.Hooks.Sometimes("a sink looks for the record that it refuses") // Sometimes reports to the simulator that a rare branch was reached.
			h.rollback(seen.Source)
			h.writeRecords(ctx, b, toWrite[:len(toWrite)/2])
			h.writeRecords(ctx, b, toWrite[len(toWrite)/2:])
		case len(failedLines) > 0 && stream.IsPoison(err) && len(toWrite) == 1:
			// The sink has stored the block except for the failed lines. Do not mark it as written. If it is redelivered, its dead
			// letters may have been lost, and only another Write would produce them again.
			h.rollback(seen.Source)
			h.countPartialWrite(&b.Records[toWrite[0]], uint64(len(failedLines)), totalBytes(failedLines))
			b.DeadLetterLines(ctx, toWrite[0], failedLines)
		default:
			h.rollback(seen.Source)
			// With PoisonLines, the sink has stored all lines of the record except those in the error.
			if lines := errclass.BadLines(err); lines != nil {
				h.countPartialWrite(&b.Records[toWrite[0]], stream.Lines(lines.Body), len(lines.Body)+1)
			}
			if b.HasKeyed && h.keyOrderErr == nil && !stream.IsPoison(err) {
				// The later records fail without being tried, and a Retry error uses up none of their attempts.
				h.keyOrderErr = breaker.Mark(stream.Retry(0, err), breaker.Neutral)
			}
			for _, i := range toWrite {
				b.Nack(i, err)
			}
		}
		indices = copies
	}
}

// deduplicate partitions the given records. toWrite has the new ones, which it marks as pending in the dedup set, and
// copies has further copies of those. Duplicates of records that are already written are only counted. seen is the
// update for the sink to store. toWrite reuses the array of indices.
func (h *Handler) deduplicate(b *handlercall.Batch, indices []int) (toWrite, copies []int, seen stream.Seen) {
	h.mu.Lock()
	defer h.mu.Unlock()
	seen.Source = b.Records[indices[0]].ID.Source
	s := h.dedupSetFor(seen.Source)
	toWrite = indices[:0]
	h.conflicts = 0
	for _, i := range indices {
		id, header := (*dedup.ID)(&b.Records[i].ID), b.Records[i].Header
		if b.HasNoText(i) {
			continue
		}
		if header != nil && s.HasInputOf(id, header) {
			h.stats.Duplicates++
			continue
		}
		switch outcome := s.CheckAndMark(id, b.Lineage(i)); {
		// After a lossy edge, an ID below the low-water mark has been evicted, and may or may not have been written.
		case outcome == dedup.Duplicate && h.afterLossyEdge && s.IsBelowLowWater(id):
			toWrite = append(toWrite, i)
		case outcome == dedup.Duplicate:
			h.stats.Duplicates++
			h.cfg.Hooks.Sometimes("a sink drops what it had")
		case outcome == dedup.Pending:
			copies = append(copies, i)
		case outcome == dedup.Conflict:
			h.conflicts++
			fallthrough
		default:
			toWrite = append(toWrite, i)
		}
	}
	if len(toWrite) > 0 {
		h.encodeBuf, seen.Whole = s.Encode(h.encodeBuf[:0])
		seen.Bytes = h.encodeBuf
	}
	return toWrite, copies, seen
}

// selectRecords returns the records of b with the given indices, which must be ascending.
func (h *Handler) selectRecords(b *handlercall.Batch, indices []int) []stream.Record {
	n := len(indices)
	if n == 0 {
		return nil
	}
	if indices[n-1]-indices[0] == n-1 {
		return b.Records[indices[0] : indices[0]+n]
	}
	clear(h.recordBuf[:cap(h.recordBuf)]) // drop stale references to buffers
	h.recordBuf = h.recordBuf[:0]
	for _, i := range indices {
		h.recordBuf = append(h.recordBuf, b.Records[i])
	}
	return h.recordBuf
}

// commitWritten marks the given records as written in the dedup set, and counts them.
func (h *Handler) commitWritten(b *handlercall.Batch, indices []int) {
	var lines, bytes uint64
	for _, i := range indices {
		r := &b.Records[i]
		total, rejected := r.LineCount(), h.buffer.rejectedLines(r)
		if h.step != nil {
			total = min(total, countNonBlankLines(r.Body))
			rejected, _ = h.step.Failed(r.ID) // finishStep will report the error
		}
		lines += total - min(total, uint64(len(rejected)))
		bytes += recordconv.CountedBytes(&r.Out) - min(recordconv.CountedBytes(&r.Out), uint64(totalBytes(rejected)))
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.dedupSetFor(b.Records[0].ID.Source)
	s.Commit()
	if h.conflicts > 0 {
		h.cfg.Hooks.Sometimes("an output comes again with another body")
	}
	h.stats.Nondeterministic += h.conflicts
	h.stats.Records += uint64(len(indices))
	h.stats.Lines += lines
	h.bytesWritten += bytes
	h.traceDedupSize(s, b.Records[0].ID.Source)
}

// countPartialWrite counts the part of a record that the sink has written, given the number and size of its rejected
// lines.
func (h *Handler) countPartialWrite(r *stream.Record, rejectedLines uint64, rejectedBytes int) {
	total := r.LineCount()
	h.mu.Lock()
	defer h.mu.Unlock()
	if total > rejectedLines {
		h.stats.Records++
		h.stats.Lines += total - rejectedLines
	}
	h.bytesWritten += uint64(max(len(r.Body)+1-rejectedBytes, 0))
}

// rollback removes the pending IDs from the dedup set of a source.
func (h *Handler) rollback(source uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dedupSetFor(source).Rollback()
}

// writeWithRetry calls the sink's Write until it succeeds, or fails because of a record.
func (h *Handler) writeWithRetry(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	if len(records) == 0 {
		return nil
	}
	if h.buffer != nil {
		err := h.RetryWhileUnavailable(ctx, func() error { return h.cfg.Sink.Write(ctx, records, seen) })
		if err == nil {
			h.buffer.writeCount++
		}
		return err
	}
	// The context of h.writeTimer is cancelled with health.ErrAbandoned if a write hangs and this node is ejected from its role.
	// The records are then sent to other nodes.
	ctx = h.writeTimer.Ctx
	err := context.Cause(ctx)
	if !errors.Is(err, health.ErrAbandoned) {
		err = h.retryWithTimer(ctx, func() error { return h.cfg.Sink.Write(ctx, records, seen) })
		h.writeTimer.Finish(err == nil)
	}
	if err != nil && errors.Is(context.Cause(ctx), health.ErrAbandoned) {
		return stream.Retry(0, health.ErrAbandoned) // a Retry error uses up no attempt; the records may come from a sender that has not ejected this node
	}
	return err
}

// RetryWhileUnavailable calls do, and retries it with backoff for as long as it reports with a [stream.Retry] error
// that the sink's destination is unavailable, or until ctx is done. In the meantime, Stats reports why the sink is waiting.
func (h *Handler) RetryWhileUnavailable(ctx context.Context, do func() error) error {
	defer h.writeTimer.Finish(false) // false: the call has stored no records
	return h.retryWithTimer(ctx, do)
}

// retryWithTimer is like RetryWhileUnavailable, but leaves it to the caller to stop the timing with writeTimer.Finish.
func (h *Handler) retryWithTimer(ctx context.Context, do func() error) error {
	h.writeTimer.Start()
	for backoff, tries := (wait.Backoff{Min: minSinkRetryDelay, Max: maxSinkRetryDelay}), 0; ; tries++ {
		err := do()
		after, ok := stream.RetryAfter(err)
		if !ok || stream.IsDeferred(err) {
			if tries > 0 {
				h.setWaitReason("")
				h.cfg.Log.Info("sink continues", "err", err)
			}
			return err
		}
		if tries == 0 && ctx.Err() == nil {
			h.cfg.Hooks.Sometimes("a sink waits for its store")
			h.cfg.Log.Warn("sink is waiting", "err", err)
		}
		h.setWaitReason(err.Error())
		h.writeTimer.RecordRetry(err)
		if err := wait.Sleep(ctx, max(backoff.Next(), min(after, errclass.MaxDelay))); err != nil {
			h.setWaitReason("")
			return err
		}
	}
}

func (h *Handler) setWaitReason(reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stats.Waits = reason
}

// ForgetBelow evicts the IDs below a low-water mark from the dedup set. The mark says that all records of the source
// below m.Next are acked, so any that arrive later are known to be duplicates.
func (h *Handler) ForgetBelow(m wire.LowWater) {
	if h.cfg.Hooks.Has(datapath.BugNoMarks) { // a planted bug that ignores low-water marks
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sources[m.Source] == nil && len(h.sources) == watermark.MaxSources {
		return
	}
	if !h.afterLossyEdge {
		h.dedupSetFor(m.Source).ForgetBelow(m.Gen, m.Next)
		return
	}
	h.dedupSetFor(m.Source).DeferLowWater(m.Gen, m.Next)
	if h.pages.Allocated < maxLossyDedupPages {
		return
	}
	h.pages.Allocated = 0
	for _, s := range h.sources {
		s.ApplyDeferredLowWaters()
	}
}

// TakeLate declares that the sink is downstream of a lossy edge, for whose records the tap does not wait. Records may
// then arrive after the tap has counted them as acked. A low-water mark then does not show which records the sink has
// written. It only shows which IDs may be evicted, and the sink does so when its dedup set has grown large. A record
// that is redelivered after that is written again.
func (h *Handler) TakeLate(on bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.afterLossyEdge = on
}

// Stats holds the counters and the current state of a sink.
type Stats struct {
	Records, Lines   uint64 // written
	Duplicates       uint64 // records that were dropped because they were already written
	Nondeterministic uint64 // records written although the sink had a different result, or part of one, for their input
	Held             int    // IDs in the dedup sets, above the low-water marks
	Waits            string // why a Write is being retried; "" if none is
}

// Stats returns the sink's current statistics.
func (h *Handler) Stats() Stats {
	h.mu.Lock()
	defer h.mu.Unlock()
	st := h.stats
	if h.buffer != nil {
		st.Records, st.Lines = h.durableTotals.records, h.durableTotals.lines
	}
	for _, s := range h.sources {
		st.Held += s.IDCount()
	}
	return st
}

// BytesWritten returns the total size of the records that the sink has written. Like a source, it counts a newline for
// each record that is not a file.
func (h *Handler) BytesWritten() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer != nil {
		return h.durableTotals.bytes
	}
	return h.bytesWritten
}

// traceDedupSize reports the size of a dedup set to the simulator. The caller must hold h.mu.
func (h *Handler) traceDedupSize(s *dedup.Set, source uint64) {
	if hooks := h.cfg.Hooks; hooks != nil {
		gen, count, end := s.LargestSet()
		// Event has generic fields. Here, Lo is the source, and Held is a number of source records in the set, all of which have
		// sequence numbers below Hi.
		hooks.Watch(datapath.Event{Kind: datapath.EventSeen, Hello: datapath.Hello{Generation: gen}, Lo: source, Hi: end, Held: int64(count)})
	}
}

// totalBytes returns the size of the lines, including their newlines.
func totalBytes(lines stream.FailedLines) (n int) {
	for _, l := range lines {
		n += len(l.Body) + 1
	}
	return n
}

// HandlePart is like Handle, but writes only the records of b with the given indices, which must be ascending. It
// overwrites indices. Several Handlers may each handle a part of the same batch concurrently, as the shards of a
// stateful role do. The sink must not be a [stream.BufferedSink].
func (h *Handler) HandlePart(ctx context.Context, b *stream.Batch, indices []int) error {
	h.writeTimer.PrepareContext(ctx)
	if err := h.loadDedupSet(ctx, b.Records[0].ID.Source); err != nil {
		return err
	}
	h.keyOrderErr = nil
	h.writeRecords(ctx, handlercall.Of(b), indices)
	return nil
}

// HasWrittenFrom reports whether the sink has written a record of the mark's source and generation that the mark does not
// cover. It must not run concurrently with Handle.
func (h *Handler) HasWrittenFrom(ctx context.Context, mark wire.LowWater) (bool, error) {
	if err := h.loadDedupSet(ctx, mark.Source); err != nil {
		return false, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.dedupSetFor(mark.Source).End(mark.Gen) > mark.Next, nil
}

// WriteTimer returns the timer of the sink's writes, from which an inlet takes health stats.
func (h *Handler) WriteTimer() *meter.WriteTimer { return &h.writeTimer }
