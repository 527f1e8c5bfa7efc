package batch

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// batchQueue collects lines until they form a batch for one of a role's processes, which is the batch's target. A batch
// is released when it is full or when its oldest line has waited for Batch.Wait. Lines with a key always go to the same
// process. The queue has no limit of its own, because the role's capacity bounds the records in flight.
type batchQueue struct {
	limits     workerconfig.Batch // how many lines fill a batch, and how long a line may wait
	linesAdded []chan struct{}    // for each process, signals that it should check the queue again

	mu               sync.Mutex     // protects the fields below
	waitingProcesses int            // those that are in nextBatch
	shared           []*batchLine   // lines without a key, which any process may take
	perProcess       [][]*batchLine // for each process, the lines of the keys that it owns
}

const (
	// firstBatchDelay is how long the first batch of a process waits for lines that its node takes over from others.
	firstBatchDelay = 250 * time.Millisecond
	// maxFillDelay is how long a batch that is due may still wait for lines which are already on this node. The inlet passes
	// them on one at a time, as those of the previous batch finish.
	maxFillDelay = time.Second
	// fillPollInterval is how often such a batch checks whether the inlet still has any.
	fillPollInterval = 5 * time.Millisecond
)

func newBatchQueue(limits workerconfig.Batch, processes int) *batchQueue {
	q := &batchQueue{limits: limits, perProcess: make([][]*batchLine, processes)}
	for range processes {
		q.linesAdded = append(q.linesAdded, make(chan struct{}, 1))
	}
	return q
}

// add queues lines, and wakes the processes that need to act on them.
func (q *batchQueue) add(lines []*batchLine) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, l := range lines {
		l.dueAt = now.Add(q.limits.Wait)
		list := &q.shared
		if slot := l.record.KeySlot; slot != 0 { // 0 means that the record has no key
			list = &q.perProcess[slot%len(q.perProcess)]
		}
		*list = append(*list, l)
	}
	for process, wake := range q.linesAdded {
		// If n <= len(lines), these may be the first lines for the process, which must then start a timer.
		if n := len(q.shared) + len(q.perProcess[process]); n > 0 && n <= len(lines) || n >= q.limits.Lines {
			wait.Notify(wake) // the process must start that timer, or has a full batch
		}
	}
}

// takeBatchAhead removes and returns a full batch for a process that is busy, or nil. It leaves the lines to any idle process. Lines
// with keys wait for the call before theirs, whose failed lines must not be overtaken.
func (q *batchQueue) takeBatchAhead(process int, accepts func([]*batchLine) bool) []*batchLine {
	q.mu.Lock()
	defer q.mu.Unlock()
	size := q.limits.Lines
	if q.waitingProcesses > 0 || len(q.perProcess[process]) > 0 || len(q.shared) < size || !accepts(q.shared[:size]) {
		return nil
	}
	lines := slices.Clone(q.shared[:size])
	clear(q.shared[:size])
	q.shared = q.shared[size:]
	return lines
}

// putBack returns a batch of a process to the head of the queue, where it waits until dueAt for further lines.
func (q *batchQueue) putBack(process int, lines []*batchLine, dueAt time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	var keyed, shared []*batchLine
	for _, l := range lines {
		l.dueAt = dueAt
		if l.hasKey() {
			keyed = append(keyed, l)
		} else {
			shared = append(shared, l)
		}
	}
	q.perProcess[process], q.shared = append(keyed, q.perProcess[process]...), append(shared, q.shared...)
}

// withdraw removes lines without keys that were added together, and reports whether it did. It leaves them if a batch has
// any of them, or if a process is only waiting for its batch to fill.
func (q *batchQueue) withdraw(lines []*batchLine) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	start := slices.Index(q.shared, lines[0]) // near the head, because these have waited longest
	end := start + len(lines)
	areAllQueued := start >= 0 && end <= len(q.shared) && slices.Equal(q.shared[start:end], lines)
	if !areAllQueued || q.waitingProcesses > 0 {
		return false
	}
	copy(q.shared[len(lines):], q.shared[:start])
	clear(q.shared[:len(lines)])
	q.shared = q.shared[len(lines):]
	return true
}

// awaitOrReturn is awaitLines for lines that were added together. If they wait long for a process, and other nodes could take
// them, it fails with the error that returns their records to the sender.
func (q *batchQueue) awaitOrReturn(ctx context.Context, lines []*batchLine) error {
	overdue, stop := takeover.Claim(ctx).Overdue()
	defer stop()
	select {
	case <-overdue:
		if q.withdraw(lines) {
			return stream.Retry(0, takeover.ErrBusy)
		}
	case <-lines[0].done:
	case <-ctx.Done():
	}
	return awaitLines(ctx, lines)
}

// awaitLines blocks until every line has its result, or ctx is done.
func awaitLines(ctx context.Context, lines []*batchLine) error {
	for _, l := range lines {
		if err := wait.For(ctx, l.done); err != nil {
			return err
		}
	}
	return nil
}

// nextBatch blocks until a batch for the process has size lines or its oldest line is due, and returns the batch. It
// returns nil when ctx is done.
func (q *batchQueue) nextBatch(ctx context.Context, process, size int) []*batchLine {
	q.addWaitingProcesses(1)
	defer q.addWaitingProcesses(-1)
	for freeSince := time.Now(); ; {
		pause := time.Duration(math.MaxInt64)
		if count, dueAt, callerCtx := q.peek(process); count > 0 {
			pause = time.Until(dueAt)
			isDueButShort, mayStillFill := pause <= 0 && count < size, min(-pause, time.Since(freeSince)) < maxFillDelay
			if isDueButShort && mayStillFill && takeover.HasQueued(callerCtx) {
				pause = fillPollInterval
			}
			if count >= size || pause <= 0 {
				if lines := q.tryDequeue(process, min(count, size), size); lines != nil {
					return lines
				}
				continue
			}
		}
		select {
		case <-q.linesAdded[process]:
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
}

func (q *batchQueue) addWaitingProcesses(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waitingProcesses += n
}

// peek returns how many lines wait for a process, and the due time and the context of the oldest.
func (q *batchQueue) peek(process int) (count int, dueAt time.Time, callerCtx context.Context) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if count = len(q.shared) + len(q.perProcess[process]); count == 0 {
		return 0, dueAt, nil
	}
	oldest := (*q.oldestListLocked(process))[0]
	return count, oldest.dueAt, oldest.callerCtx
}

// tryDequeue removes and returns up to size lines. It returns nil if another process has left fewer than minLines.
func (q *batchQueue) tryDequeue(process, minLines, size int) (lines []*batchLine) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(len(q.shared)+len(q.perProcess[process]), size)
	if n < minLines {
		return nil
	}
	for range n {
		list := q.oldestListLocked(process)
		lines = append(lines, (*list)[0])
		(*list)[0] = nil
		*list = (*list)[1:]
	}
	return lines
}

// oldestListLocked returns the shared list or the process's own list, whichever starts with the older line. The
// caller must hold q.mu.
func (q *batchQueue) oldestListLocked(process int) *[]*batchLine {
	keyed := q.perProcess[process]
	if len(keyed) == 0 || len(q.shared) > 0 && q.shared[0].dueAt.Before(keyed[0].dueAt) {
		return &q.shared
	}
	return &q.perProcess[process]
}

// batchLine is one line that is queued or in flight. It owns a copy of its record, because the handler that queued it
// may return first. The record's buffers are copied only if that happens; see copyBuffers.
type batchLine struct {
	callee.Buffer // the handler may read it once done is closed

	buffersMu sync.Mutex // held while a target may read record.Buffers
	record    stream.Record
	bytes     int       // about how much is sent for it
	number    int       // line number within its block, starting at 1
	blockLine []byte    // the line as it is in its block, from which record.Body was built; only for the line's handler
	dueAt     time.Time // when the line stops waiting for its batch to fill
	sendAlone bool      // the line failed an earlier attempt
	sent      bool      // the line has already been sent to the target in this attempt
	// needsBisect is set if the line's last batch failed, possibly because of another line. Such a batch is split in
	// halves and sent again, until the bad line is found.
	needsBisect bool
	// journal stores the results of the calls for the line's block, so that a redelivery does not repeat them. It may be
	// nil.
	journal   *stream.Parts
	callerCtx context.Context // of the line's handler; done when nobody waits for the result any more
	done      chan struct{}
}

func newBatchLine(ctx context.Context, r stream.Record) *batchLine {
	r.Body, r.Key = bytes.Clone(r.Body), bytes.Clone(r.Key)
	r.Header = maps.Clone(r.Header)
	return &batchLine{record: r, bytes: len(r.Body) + r.Buffers.UsedBy(r.Body).Bytes(), callerCtx: ctx, done: make(chan struct{})}
}

// copyBuffers makes the unfinished lines independent of the memory of their record. A handler calls it before it returns.
func copyBuffers(lines []*batchLine) {
	for _, l := range lines {
		select {
		case <-l.done:
		default:
			if l.record.Buffers != nil { // Only this goroutine changes the field.
				l.buffersMu.Lock()
				l.record.Buffers = l.record.Buffers.UsedBy(l.record.Body).Clone()
				l.buffersMu.Unlock()
			}
		}
	}
}

func (l *batchLine) hasKey() bool { return l.record.KeySlot != 0 }

func (l *batchLine) isAbandoned() bool { return l.callerCtx.Err() != nil }

// awaitRateLimit blocks until the role's rate limit allows resending that many lines.
func (l *batchLine) awaitRateLimit(lines int) {
	_ = stream.Pace(l.callerCtx, lines) // fails only if the line is abandoned or the role has halted
}

// checkHalted returns an error if the role has halted and may start no new call.
func (l *batchLine) checkHalted() error { return stream.Sleep(l.callerCtx, 0) }

func linesToBisect(lines []*batchLine) []*batchLine {
	return slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) bool { return !l.needsBisect })
}

// isBatchWideError reports whether a line's error may have been caused by any line of its batch. That excludes an error
// that the target attributed to this line, and one that blames no line at all, such as a request to retry later.
func isBatchWideError(err error) bool {
	if _, perLine := errors.AsType[calls.SingleRecordError](err); perLine || err == nil || endpoint.IsOutage(err) {
		return false
	}
	if errors.Is(err, endpoint.ErrSeeOther) { // The halves of the batch must not be sent again.
		return false
	}
	// stream.ExitCode returns 0 only for an unclassified error. Only those and poison errors blame the input.
	return stream.ExitCode(err) == 0 || stream.IsPoison(err)
}
