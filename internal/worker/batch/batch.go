// Package batch implements the key batch: it collects the lines of many records, and sends them to a long-running program or
// an endpoint together. A batch that fails is bisected, so that only its bad lines fail.
package batch

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/bisect"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/record/document"
	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/longrun"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

var newline = []byte{'\n'}

// Handler is the handler of a role that has a Batch, such as a model that is only efficient on many inputs at a
// time. It splits records into lines, and collects the lines of all concurrent Handle calls in one queue. Run starts a
// goroutine for each process or concurrent request, which takes batches from the queue and sends them to the target,
// that is, to the role's program or endpoint.
//
//	Handle ──lines──> batchQueue ──batch──> target
//	   └──<── each line's outputs or error ──<──┘
//
// A "batch" in this file is such a set of lines for the target. The stream.Batch that Handle receives is unrelated: it
// holds the records that the inlet delivers together.
type Handler struct {
	*callee.Role
	longrun.Control

	target     Target
	readsAhead func() bool // longrun.Handler.ReadsAhead; nil for an endpoint too
	queue      *batchQueue
	document   *docmerge.Splitter // how to treat JSON objects in records; nil if records are arbitrary text
	tombstones bool               // Kafka tombstones (messages without a value) are emitted unchanged
	frameMode  bool               // `mode: frame`, in which a line may have any number of outputs, so a block's outputs are not joined
	readsJSON  bool               // the target expects JSON, so blank lines are not sent to it

	// blockSlots is a semaphore that limits how many blocks larger than one batch are in progress. Without it, all such
	// blocks would advance together, and none would be acked for a long time.
	blockSlots chan struct{}

	lastCallEnds       []atomic.Pointer[time.Time] // for each process
	unusedLines        atomic.Int64                // lines by which the batches in progress are not full
	singleLinesWarning sync.Once
}

// Target is a program or an endpoint that responds to batches.
type Target interface {
	stream.HandlerRunner
	// SendBatch sends lines to the process with the given index, and stores the outputs or the error of each in results. It
	// calls countCalls whenever the target really gets the lines. callerCtx is the context of the first line's handler.
	SendBatch(ctx, callerCtx context.Context, process int, lines []stream.Record, results callee.Buffers, countCalls func())
	// AwaitsFirstResponse reports whether the target is a program that has never responded. A few consecutive failures
	// of such a program stop the role, because the program is then presumed to be broken.
	AwaitsFirstResponse() bool
}

// ForProgram returns the handler of a long-running program that receives batches. docs may be nil.
func ForProgram(target *longrun.Handler, cfg workerconfig.Config, docs *docmerge.Splitter) *Handler {
	h := newBatchingHandler(target.Role, target, *cfg.Batch, target.Procs)
	h.Control, h.document, h.frameMode, h.readsAhead = target.Control, docs, cfg.Frame, target.ReadsAhead
	// Only a program in mode frame that receives plain records, and not documents, gets to see tombstones.
	h.tombstones = cfg.Tombstones && (cfg.Line || docs != nil)
	return h
}

// ForEndpoint returns the handler of an endpoint that receives batches. docs may be nil.
func ForEndpoint(target *endpoint.Handler, docs *docmerge.Splitter, tombstones bool) *Handler {
	h := newBatchingHandler(target.Role, target, *target.Config.Batch, target.Config.Capacity)
	h.document, h.tombstones, h.readsJSON = docs, tombstones, target.ReadsJSON
	return h
}

func newBatchingHandler(p *callee.Role, target Target, size workerconfig.Batch, concurrency int) *Handler {
	return &Handler{
		Role: p, target: target, queue: newBatchQueue(size, concurrency), blockSlots: make(chan struct{}, 2*concurrency),
		lastCallEnds: make([]atomic.Pointer[time.Time], concurrency),
	}
}

// Run sends batches until ctx is done.
func (h *Handler) Run(ctx context.Context) error {
	var group sync.WaitGroup
	defer group.Wait()
	for process := range h.queue.perProcess { // the queue has one list for each process
		group.Go(func() {
			for isFirst := true; ctx.Err() == nil; isFirst = false {
				lines := h.queue.nextBatch(ctx, process, h.queue.limits.Lines)
				if isFirst {
					lines = h.fillFirstBatch(ctx, process, lines)
				}
				unused := int64(h.queue.limits.Lines - len(lines))
				h.unusedLines.Add(unused)
				h.resolveAndReadAhead(ctx, process, lines)
				h.unusedLines.Add(-unused)
			}
		})
	}
	return h.target.Run(ctx)
}

// fillFirstBatch returns the first batch of a process, in place of lines. The lines that arrive while a function loads join
// them. If the role has other nodes, so do those that this node takes over within firstBatchDelay.
func (h *Handler) fillFirstBatch(ctx context.Context, process int, lines []*batchLine) []*batchLine {
	if isFunction := h.Imports != nil; isFunction && len(lines) > 0 && !h.Pool.IsLoaded(process) {
		var err error
		if lines, err = h.awaitLoad(ctx, process, lines); err != nil { // The batch meets that error itself.
			return lines
		}
	}
	if len(lines) == 0 || len(lines) == h.queue.limits.Lines {
		return lines
	}
	dueAt := time.Now()
	if takeover.IsPossible(lines[0].callerCtx) {
		dueAt = dueAt.Add(firstBatchDelay)
	}
	h.queue.putBack(process, lines, dueAt)
	return h.queue.nextBatch(ctx, process, h.queue.limits.Lines)
}

// awaitLoad loads a process for lines, and returns the lines that it has by then. If the load is slow and other nodes could
// take them, they go back to their sender. The process then waits with one line at a time, so that no batches travel around.
func (h *Handler) awaitLoad(ctx context.Context, process int, lines []*batchLine) ([]*batchLine, error) {
	err := h.Pool.LoadProcess(ctx, lines[0].callerCtx, process)
	unused := int64(h.queue.limits.Lines - 1)
	h.unusedLines.Add(unused)
	defer h.unusedLines.Add(-unused)
	for errors.Is(err, takeover.ErrLoading) && !slices.ContainsFunc(lines, (*batchLine).hasKey) {
		for _, l := range lines {
			l.Err = err
			close(l.done)
		}
		if lines = h.queue.nextBatch(ctx, process, 1); lines == nil {
			return nil, context.Cause(ctx)
		}
		err = h.Pool.LoadProcess(ctx, lines[0].callerCtx, process)
	}
	return lines, err
}

// resolveBatch obtains a result for every line of a batch. A line that failed an earlier attempt is sent alone, so that
// it cannot fail another batch. The other lines are sent together. If they fail as a batch, they are bisected to find
// the lines at fault.
//
// Once the target has responded with a wrong number of lines, every line is sent alone. In a batch, such a target might
// skip one response and add another, and the count would not show that those between them have shifted.
func (h *Handler) resolveBatch(ctx context.Context, process int, lines []*batchLine) {
	var fresh []*batchLine
	for _, l := range lines {
		switch {
		case l.isAbandoned():
		case l.sendAlone:
			h.tryBatch(ctx, process, []*batchLine{l})
		default:
			fresh = append(fresh, l)
		}
	}
	toBisect := h.tryBatch(ctx, process, fresh)
	// Until the target has responded once, send lines singly. With a bad first line, bisection would fail every first
	// half in a row, and the role would be stopped as if its program were broken.
	for len(toBisect) > 0 && h.target.AwaitsFirstResponse() {
		toBisect[0].awaitRateLimit(1)
		h.tryBatch(ctx, process, toBisect[:1])
		toBisect = toBisect[1:]
	}
	half := len(toBisect) / 2
	for _, chunk := range [][]*batchLine{toBisect[:half], toBisect[half:]} {
		_ = bisect.Search(0, len(chunk), func(lo, hi int) (bool, error) { // errors are stored in the lines
			pending := linesToBisect(chunk[lo:hi])
			if len(pending) > 0 {
				pending[0].awaitRateLimit(len(pending))
			}
			return len(h.tryBatch(ctx, process, pending)) > 0, nil
		})
	}
}

// errCountNotTrusted fails the lines of a batch whose responses may have shifted, so that they are sent again.
var errCountNotTrusted = errors.New("another batch got a response with the wrong number of lines")

// tryBatch sends one batch. It returns the lines whose failure may have been caused by another line of the batch. All
// other lines are marked as done.
func (h *Handler) tryBatch(ctx context.Context, process int, lines []*batchLine) (toBisect []*batchLine) {
	lines = failHaltedLines(lines) // If the role has halted, no new call may start.
	if len(lines) == 0 {
		return nil
	}
	if len(lines) > 1 && h.HadCountMismatch.Load() {
		h.warnOfSingleLines()
		for i := range lines {
			h.tryBatch(ctx, process, lines[i:i+1])
		}
		return nil
	}
	records, results := make([]stream.Record, len(lines)), make(callee.Buffers, len(lines))
	for i, l := range lines {
		l.buffersMu.Lock()
		l.Buffer = h.NewBuffer()
		records[i], results[i] = l.record, &l.Buffer
		if l.record.Buffers == nil { // The handler of a line without buffers need not wait for the call.
			l.buffersMu.Unlock()
		} else {
			defer l.buffersMu.Unlock()
		}
	}
	sentAt := time.Now()
	h.target.SendBatch(ctx, lines[0].callerCtx, process, records, results, func() {
		for _, l := range lines {
			h.Tracker.Add(&l.record, 1, l.sent) // count one call, as a repetition if the line was sent before
			l.sent = true
		}
	})
	h.recordCallTime(process, lines, sentAt)
	checkBatch(ctx, h.Checker, lines)
	countIsSuspect := len(lines) > 1 && h.HadCountMismatch.Load() // a concurrent batch may have had the wrong count
	for _, l := range lines {
		if l.Err == nil && countIsSuspect {
			l.Err = errCountNotTrusted
		}
		if l.Err == nil && !l.IsOnDisk() { // The journal has the same limit as the memory of a buffer.
			l.journal.Add(l.number, 1, l.Outs) // journal this one line's outputs, so that a redelivery needs no call
		}
		l.needsBisect = len(lines) > 1 && ctx.Err() == nil && isBatchWideError(l.Err)
		if l.needsBisect {
			h.Tracker.WarnOfRerun(ctx)
		} else {
			close(l.done)
		}
	}
	return linesToBisect(lines)
}

// recordCallTime divides the duration of a call that has just ended among its lines. A batch that was sent ahead has had its call only
// since the end of the previous one.
func (h *Handler) recordCallTime(process int, lines []*batchLine, sentAt time.Time) {
	now := time.Now()
	if previousEnd := h.lastCallEnds[process].Swap(&now); previousEnd != nil && previousEnd.After(sentAt) {
		sentAt = *previousEnd
	}
	share := max(now.Sub(sentAt)/time.Duration(len(lines)), 1)
	for _, l := range lines {
		if !l.isAbandoned() { // Otherwise the counter may belong to another record by now.
			l.record.Calls.AddBatchTime(share)
		}
	}
}

// warnOfSingleLines tells the user, once, why the role has become slow. An endpoint has no logger.
func (h *Handler) warnOfSingleLines() {
	if h.StderrLog != nil {
		h.singleLinesWarning.Do(func() {
			h.StderrLog.Log.Warn("a batch got a response with the wrong number of lines, so each batch now has one line: fix the program, or use mode: frame")
		})
	}
}

// Handle processes all records of b concurrently, so that they can share a batch.
func (h *Handler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, h.handleBatch)
}

func (h *Handler) handleBatch(ctx context.Context, b *stream.Batch) error {
	handle := callee.WithTombstoneBypass(h.tombstones, h.HandleOne)
	var others sync.WaitGroup
	defer others.Wait()
	singleLines := docmerge.NewGroup(b, h.document)
	// Single-line records are collected in singleLines and queued together. Every other record gets a goroutine of its own.
	defer singleLines.Release()
	for i, r := range b.Records {
		if !singleLines.TryAdd(ctx, i) {
			others.Go(func() { // exits when the record has its responses, or when ctx is done
				if err := handle(ctx, r, b.To(i)); err != nil { // b.To(i) is the emitter for the outputs of record i
					b.Nack(i, err)
				}
			})
		}
	}
	singleLines.Flush(ctx, h.HandleLines)
	return nil
}

// TakesGroups reports whether the handler may be given several records at a time, because it can work on the others
// while one awaits its response. That is always true here, since the records of all Handle calls share batches.
func (h *Handler) TakesGroups() bool { return true }

// Hungry reports whether the handler asks for more input, which a program always does, and an endpoint never.
func (h *Handler) Hungry() bool { return h.Pool != nil }

// CallSlots implements takeover.SlotReporter.
func (h *Handler) CallSlots() takeover.Slots {
	return takeover.Slots{
		Calls: len(h.queue.perProcess), BatchLines: h.queue.limits.Lines, Processes: h.Procs, UnusedLines: int(h.unusedLines.Load()),
	}
}

// CalledService describes the target of the batches.
func (h *Handler) CalledService() (breaker.Service, bool) { return breaker.ServiceOf(h.target) }

// HandleLines queues records that are one line each, waits for their results, and emits their outputs.
func (h *Handler) HandleLines(ctx context.Context, records []stream.Record, b pool.Results) error {
	lines := make([]*batchLine, len(records))
	for i, r := range records {
		lines[i] = newBatchLine(ctx, r)
		lines[i].number, lines[i].sendAlone = 1, r.Attempt > 1
	}
	h.queue.add(lines)
	defer copyBuffers(lines)
	if err := h.queue.awaitOrReturn(ctx, lines); err != nil {
		return err
	}
	for i, l := range lines {
		if err := h.EmitResult(ctx, &l.Buffer, &records[i], b.To(i)); err != nil {
			b.Nack(i, err)
		}
	}
	return nil
}

// HandleOne processes one record and returns once its outputs are emitted. It iterates over the record's documents twice,
// so that they can share batches: first to queue them all, and then to emit their responses.
func (h *Handler) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.document.IsBlock(&r) {
		return h.handleBlock(ctx, &r, em)
	}
	if h.document == nil && !r.IsFile() && bytes.Contains(r.Body, newline) {
		switch isProgram := h.Pool != nil; {
		case !r.IsDocument(), isProgram && !h.frameMode:
			return h.handleBlock(ctx, &r, em)
		case !isProgram: // An endpoint gets one line for each record.
			if r.Body = document.Compact(r.Body); bytes.Contains(r.Body, newline) {
				return stream.Poison(errors.New("an HTML or XML document does not fit on one line of a batch: remove batch"))
			}
		}
	}
	if h.readsJSON && h.document == nil && jsonl.IsBlank(r.Body) {
		return nil
	}
	var lines []*batchLine
	err := h.document.EachRequest(ctx, r, func(r stream.Record) error {
		l := newBatchLine(ctx, r)
		l.number = len(lines) + 1
		lines = append(lines, l)
		return nil
	})
	if err != nil {
		return err
	}
	var journal *stream.Parts
	if len(lines) == 1 {
		lines[0].sendAlone = r.Attempt > 1
	} else {
		journal = stream.PartsOf(ctx, &r) // the output journal for this record's documents
	}
	h.enqueueUnjournaled(journal, lines)
	defer copyBuffers(lines)
	if len(lines) == 1 {
		if err := h.queue.awaitOrReturn(ctx, lines); err != nil {
			return err
		}
	}
	retrier := lineRetrier{Handler: h}
	if err := retrier.awaitWithRetries(ctx, lines); err != nil {
		return err
	}
	return h.document.EmitResults(ctx, h.Role, r, em, func() *callee.Buffer {
		l := lines[0]
		lines = lines[1:]
		return &l.Buffer
	})
}

// handleBlock queues the lines of a block, one batch at a time. Lines that fail permanently go to port dead as dead
// letters. Any other failure fails the entire block.
func (h *Handler) handleBlock(ctx context.Context, r *stream.Record, em stream.Emitter) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	releaseSlot := func() {}
	if stream.Lines(r.Body) > uint64(h.queue.limits.Lines) {
		if err := wait.Acquire(ctx, h.blockSlots); err != nil {
			return err
		}
		releaseSlot = sync.OnceFunc(func() { <-h.blockSlots })
		defer releaseSlot()
	}
	joiner := h.NewJoiner(r, em)
	retrier := lineRetrier{Handler: h}
	journal := stream.PartsOf(ctx, r) // the output journal for this block's lines
	// queued holds the lines of the previous iteration. The next lines are queued before these are awaited, because
	// these may need them to fill a batch.
	var queued, lines []*batchLine
	defer func() { copyBuffers(slices.Concat(queued, lines)) }()
	for text, number := r.Body, 1; text != nil || queued != nil; {
		lines = nil
		for ; text != nil && len(lines) < h.queue.limits.Lines; number++ {
			line := *r
			line.Body, text = callee.SplitAfterLines(text, 1)
			line.ID.Sum += uint64(number) // give each line its own ID, by which an endpoint distinguishes requests
			if readsJSON := h.readsJSON || h.document != nil; !readsJSON || !jsonl.IsBlank(line.Body) {
				request, err := h.document.RequestForLine(ctx, line)
				blockLine := line.Body
				line.Body = request
				l := newBatchLine(ctx, line)
				l.number, l.blockLine, l.Err = number, blockLine, err
				lines = append(lines, l)
			}
		}
		h.enqueueUnjournaled(journal, lines)
		if text == nil {
			releaseSlot() // let the next block fill the last batch of this one
		}
		if err := retrier.awaitWithRetries(ctx, queued); err != nil {
			return err
		}
		for _, l := range queued {
			line, result := l.record, l.Buffer
			line.Body = l.blockLine
			h.document.MergeLine(ctx, h.Role, line, &result)
			if result.Err == nil && l.sent { // A line from the journal does not show that the service works.
				joiner.PassLines(ctx, line.Body)
			}
			if err := joiner.AddLine(ctx, &line, l.number, &result, h.frameMode && h.document == nil); err != nil {
				return err
			}
		}
		queued = lines
	}
	if err := joiner.Finish(ctx); err != nil {
		return err
	}
	return h.EmitStderr(ctx, joiner.Stderr, r, em)
}

// enqueueUnjournaled looks up each line of a record in the journal, by its line number. A line with an entry gets its
// outputs from there, and is done immediately, as is one that has already failed. The others are queued, to be sent to the
// program or endpoint in a batch.
func (h *Handler) enqueueUnjournaled(journal *stream.Parts, lines []*batchLine) {
	h.queue.add(slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) (isDone bool) {
		l.journal = journal
		if isDone = l.Err != nil; !isDone {
			l.Outs, isDone = journal.Find(l.number, 1)
		}
		if isDone {
			close(l.done)
		}
		return isDone
	}))
}

// failHaltedLines fails the lines whose role has halted, without sending them, and returns the remaining lines.
func failHaltedLines(lines []*batchLine) []*batchLine {
	return slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) bool {
		err := l.checkHalted()
		if err != nil {
			l.Buffer = callee.Buffer{Err: err}
			l.needsBisect = false // the line is not to blame, so do not split its batch in search of a bad line
			close(l.done)
		}
		return err != nil
	})
}

// checkBatch fails the lines of a batch whose responses are rejected. Such a failure does not bisect the batch.
func checkBatch(ctx context.Context, c *callee.Checker, lines []*batchLine) {
	for _, l := range lines {
		if l.Err != nil {
			continue
		}
		if err := c.CheckOutputs(ctx, &l.record, &l.Buffer); err != nil {
			l.Err = calls.SingleRecordError(err.Error())
		}
	}
}
