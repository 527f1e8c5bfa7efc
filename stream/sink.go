package stream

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
	"weir/stream/internal/dedup"
	"weir/stream/internal/meter"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

// Sink is the final destination of records, such as a file or a database. Its methods are called by one goroutine at a
// time. A Sink may also implement [FileSink] and [BufferedSink].
//
// So that duplicates can be dropped after a restart, a Sink stores the IDs of the records that it has written, its dedup
// set. Each Write passes it an encoded update to that set, a [Seen].
type Sink interface {
	// Load returns the stored dedup set of a source: the concatenated Seen.Bytes of all Writes, starting with the last
	// snapshot, which is a Seen with Whole set. It returns nil if there is none.
	Load(ctx context.Context, source uint64) ([]byte, error)
	// Write stores records of one source, together with seen. A nil error means that both will survive a power failure.
	// The function that has wrapped an error determines what happens:
	//
	//   - [Retry] means that the destination is unavailable, as with a full disk or an unreachable server. The same Write is
	//     retried until it succeeds, and the role takes no records in the meantime.
	//   - [Poison], [Defer] and [Doubt] mean that one of the records has failed. The caller finds out which by writing fewer
	//     records. Poison makes that record a dead letter. Defer retries it later, while the others proceed. Doubt is for an
	//     uncertain cause: it uses up one of the record's attempts, but never makes it a dead letter.
	//   - [FailedLines] and [PoisonLines] reject only some lines of a record.
	Write(ctx context.Context, records []Record, seen Seen) error
	Close() error
}

// FileSink may be implemented by a Sink that replaces existing content when a run of its pipeline starts. Path names
// the file or object that it writes. Each time the sink is started, Begin is called before its first Write. fresh is true
// only for the first such call for that Path in the run, which is the one that should replace the content.
type FileSink interface {
	Path() string
	Begin(ctx context.Context, fresh bool) error
}

// Seen is an update to a sink's dedup set, which holds the IDs of the records that the sink has written for one source
// (one partition of a tap). The sink stores it, so that it can still drop duplicates after a restart. Only this package
// interprets the bytes. A store that rejects duplicate IDs by itself, for example with a unique key, need not store it.
type Seen struct {
	Source uint64
	Bytes  []byte // valid only until Write returns
	Whole  bool   // Bytes is a snapshot that replaces all earlier updates, and not a delta
}

const (
	// minSinkRetryDelay and maxSinkRetryDelay bound the delay between two tries of one Write. A disk that has free
	// space again is noticed within a second.
	minSinkRetryDelay = 100 * time.Millisecond
	maxSinkRetryDelay = time.Second
	// maxLossyDedupPages is how many pages of IDs (1 MiB) a sink downstream of a lossy edge allocates before it evicts
	// those below the low-water marks. [SinkHandler.TakeLate] explains why it does not evict them immediately.
	maxLossyDedupPages = 4096
)

// SinkHandlerConfig configures a SinkHandler. Sink is required.
type SinkHandlerConfig struct {
	Sink  Sink
	Log   *slog.Logger // nil discards the log
	Hooks *Hooks       // nil except in the simulator
}

// SinkHandler is the Handler that writes the records of an inlet to a Sink, each exactly once. It drops records that
// the sink has already written (package dedup). If the sink stores its dedup set, that includes records from before a
// restart. While a Write is being retried, all later ones wait.
//
// The inlet must be configured with Serial set, so that it passes one batch at a time. Its OnLowWater callback must be
// ForgetBelow, and its OnFlush callback the result of SinkHandler.OnFlush.
type SinkHandler struct {
	cfg        SinkHandlerConfig
	writeTimer meter.WriteTimer // times each Write for the node's health stats, and can cancel one that hangs
	buffer     *sinkBuffer      // nil unless the sink is a BufferedSink, which makes records durable some time after Write
	step       stepSink         // nil unless Sink is a stateful step, such as dedupe, which stores its input as a sink does

	// The following fields are used only by Handle.
	indices     []int    // indices into the current batch
	recordBuf   []Record // the new records of a batch, if they are not contiguous
	encodeBuf   []byte   // the encoded update of the dedup set
	conflicts   uint64   // records of the current Write for whose input the sink already has different outputs
	keyOrderErr error    // set once a Write of keyed records has failed; the rest of the batch then fails too, to keep the order of each key

	mu             sync.Mutex
	sources        map[uint64]*dedup.Set // at most watermark.MaxSources
	batchCount     uint64                // batches received
	pages          dedup.PagePool        // memory for the IDs in the dedup sets of all sources
	afterLossyEdge bool                  // records may arrive after the tap has counted them as acked; see TakeLate
	stats          SinkStats
	bytesWritten   uint64
	durableTotals  sinkTotals // for a BufferedSink: how much of the written data is durable
	flushingAll    bool       // a BufferedSink is storing its entire buffer
}

// NewSinkHandler returns a handler that writes to cfg.Sink.
func NewSinkHandler(cfg SinkHandlerConfig) *SinkHandler {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	h := &SinkHandler{cfg: cfg, sources: make(map[uint64]*dedup.Set)}
	h.step, _ = cfg.Sink.(stepSink)
	if sink, ok := cfg.Sink.(BufferedSink); ok {
		h.buffer = &sinkBuffer{sink: sink, changed: make(chan struct{}, 1)}
	}
	return h
}

// Handle writes the new records of a batch, which must all have the same source. A record that the sink rejects is
// nacked individually. An error from Handle itself is never about the records.
func (h *SinkHandler) Handle(ctx context.Context, b *Batch) error {
	if h.buffer != nil {
		return h.handleBuffered(ctx, b)
	}
	return h.writeBatch(ctx, b)
}

func (h *SinkHandler) writeBatch(ctx context.Context, b *Batch) error {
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
func (h *SinkHandler) loadDedupSet(ctx context.Context, source uint64) error {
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
		return &badDataError{&ConfigError{fmt.Errorf("the sink's deduplication state cannot be read: %w", err)}}
	}
	return nil
}

// badDataError wraps a ConfigError, so that the run stops immediately, but has the exit code for bad data.
type badDataError struct{ error }

func (e *badDataError) Unwrap() error { return e.error }

// ExitCode returns EX_DATAERR of sysexits.h.
func (e *badDataError) ExitCode() int { return 65 }

// dedupSetFor returns the dedup set of a source. If there are too many sources, it evicts the least recently used one,
// which is loaded again on demand if the sink stores it. The caller must hold h.mu.
func (h *SinkHandler) dedupSetFor(source uint64) *dedup.Set {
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
func (h *SinkHandler) writeRecords(ctx context.Context, b *Batch, indices []int) {
	for len(indices) > 0 {
		toWrite, copies, seen := h.deduplicate(b, indices)
		if h.step != nil {
			h.prepareStep(b, toWrite)
		}
		err := h.keyOrderErr
		if err == nil {
			err = h.writeWithRetry(ctx, h.selectRecords(b, toWrite), seen)
		}
		switch failedLines, _ := errors.AsType[FailedLines](err); {
		case err == nil:
			h.commitWritten(b, toWrite)
		case len(toWrite) > 1 && (IsPoison(err) || IsDeferred(err)):
			h.cfg.Hooks.Sometimes("a sink looks for the record that it refuses") // Sometimes reports to the simulator that a rare branch was reached.
			h.rollback(seen.Source)
			h.writeRecords(ctx, b, toWrite[:len(toWrite)/2])
			h.writeRecords(ctx, b, toWrite[len(toWrite)/2:])
		case len(failedLines) > 0 && IsPoison(err) && len(toWrite) == 1:
			// The sink has stored the block except for the failed lines. Do not mark it as written. If it is redelivered, its dead
			// letters may have been lost, and only another Write would produce them again.
			h.rollback(seen.Source)
			h.countPartialWrite(&b.Records[toWrite[0]], uint64(len(failedLines)), failedLines.totalBytes())
			b.deadLetterLines(ctx, toWrite[0], failedLines)
		default:
			h.rollback(seen.Source)
			// With PoisonLines, the sink has stored all lines of the record except those in the error.
			if poison, ok := errors.AsType[*poisonError](err); ok && poison.lines != nil {
				h.countPartialWrite(&b.Records[toWrite[0]], Lines(poison.lines.body), len(poison.lines.body)+1)
			}
			if b.hasKeyed && h.keyOrderErr == nil && !IsPoison(err) {
				// The later records fail without being tried, and a Retry error uses up none of their attempts.
				h.keyOrderErr = breaker.Mark(Retry(0, err), breaker.Neutral)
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
func (h *SinkHandler) deduplicate(b *Batch, indices []int) (toWrite, copies []int, seen Seen) {
	h.mu.Lock()
	defer h.mu.Unlock()
	seen.Source = b.Records[indices[0]].ID.Source
	s := h.dedupSetFor(seen.Source)
	toWrite = indices[:0]
	h.conflicts = 0
	for _, i := range indices {
		id, header := (*dedup.ID)(&b.Records[i].ID), b.Records[i].Header
		if header != nil && s.HasInputOf(id, header) {
			h.stats.Duplicates++
			continue
		}
		switch outcome := s.CheckAndMark(id, b.lineage(i)); {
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
func (h *SinkHandler) selectRecords(b *Batch, indices []int) []Record {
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
func (h *SinkHandler) commitWritten(b *Batch, indices []int) {
	var lines, bytes uint64
	for _, i := range indices {
		r := &b.Records[i]
		total, rejected := r.lineCount(), h.buffer.rejectedLines(r)
		if h.step != nil {
			total = min(total, countNonBlankLines(r.Body))
			rejected, _ = h.step.Failed(r.ID) // finishStep will report the error
		}
		lines += total - min(total, uint64(len(rejected)))
		bytes += r.countedBytes() - min(r.countedBytes(), uint64(rejected.totalBytes()))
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
func (h *SinkHandler) countPartialWrite(r *Record, rejectedLines uint64, rejectedBytes int) {
	total := r.lineCount()
	h.mu.Lock()
	defer h.mu.Unlock()
	if total > rejectedLines {
		h.stats.Records++
		h.stats.Lines += total - rejectedLines
	}
	h.bytesWritten += uint64(max(len(r.Body)+1-rejectedBytes, 0))
}

// rollback removes the pending IDs from the dedup set of a source.
func (h *SinkHandler) rollback(source uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.dedupSetFor(source).Rollback()
}

// writeWithRetry calls the sink's Write until it succeeds, or fails because of a record.
func (h *SinkHandler) writeWithRetry(ctx context.Context, records []Record, seen Seen) error {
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
		return Retry(0, health.ErrAbandoned) // a Retry error uses up no attempt; the records may come from a sender that has not ejected this node
	}
	return err
}

// RetryWhileUnavailable calls do, and retries it with backoff for as long as it reports with a [Retry] error that the sink's destination
// is unavailable, or until ctx is done. In the meantime, Stats reports why the sink is waiting.
func (h *SinkHandler) RetryWhileUnavailable(ctx context.Context, do func() error) error {
	defer h.writeTimer.Finish(false) // false: the call has stored no records
	return h.retryWithTimer(ctx, do)
}

// retryWithTimer is like RetryWhileUnavailable, but leaves it to the caller to stop the timing with writeTimer.Finish.
func (h *SinkHandler) retryWithTimer(ctx context.Context, do func() error) error {
	h.writeTimer.Start()
	for backoff, tries := (wait.Backoff{Min: minSinkRetryDelay, Max: maxSinkRetryDelay}), 0; ; tries++ {
		err := do()
		after, ok := RetryAfter(err)
		if !ok || IsDeferred(err) {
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
		if err := wait.Sleep(ctx, max(backoff.Next(), min(after, maxRetryAfter))); err != nil {
			h.setWaitReason("")
			return err
		}
	}
}

func (h *SinkHandler) setWaitReason(reason string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stats.Waits = reason
}

// ForgetBelow evicts the IDs below a low-water mark from the dedup set. The mark says that all records of the source
// below m.Next are acked, so any that arrive later are known to be duplicates.
func (h *SinkHandler) ForgetBelow(m wire.LowWater) {
	if h.cfg.Hooks.Has(BugNoMarks) { // a planted bug that ignores low-water marks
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
func (h *SinkHandler) TakeLate(on bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.afterLossyEdge = on
}

// SinkStats holds the counters and the current state of a sink.
type SinkStats struct {
	Records, Lines   uint64 // written
	Duplicates       uint64 // records that were dropped because they were already written
	Nondeterministic uint64 // records written although the sink had a different result, or part of one, for their input
	Held             int    // IDs in the dedup sets, above the low-water marks
	Waits            string // why a Write is being retried; "" if none is
}

// Stats returns the sink's current statistics.
func (h *SinkHandler) Stats() SinkStats {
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
func (h *SinkHandler) BytesWritten() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer != nil {
		return h.durableTotals.bytes
	}
	return h.bytesWritten
}

// traceDedupSize reports the size of a dedup set to the simulator. The caller must hold h.mu.
func (h *SinkHandler) traceDedupSize(s *dedup.Set, source uint64) {
	if hooks := h.cfg.Hooks; hooks != nil {
		gen, count, end := s.LargestSet()
		// Event has generic fields. Here, Lo is the source, and Held is a number of source records in the set, all of which have
		// sequence numbers below Hi.
		hooks.Watch(Event{Kind: EventSeen, Hello: Hello{Generation: gen}, Lo: source, Hi: end, Held: int64(count)})
	}
}
