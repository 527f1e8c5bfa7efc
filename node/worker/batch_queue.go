package worker

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/stream"
)

// batchQueue holds the lines that wait for a batch. The role's capacity bounds it.
type batchQueue struct {
	size Batch
	wake []chan struct{} // a flag for each process: lines have come

	mu     sync.Mutex
	shared []*batchLine   // Any process may take these.
	keyed  [][]*batchLine // Each process has the lines of its keys.
}

func newBatchQueue(size Batch, processes int) *batchQueue {
	q := &batchQueue{size: size, keyed: make([][]*batchLine, processes)}
	for range processes {
		q.wake = append(q.wake, make(chan struct{}, 1))
	}
	return q
}

// add queues lines.
func (q *batchQueue) add(lines []*batchLine) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for _, l := range lines {
		l.due = now.Add(q.size.Wait)
		list := &q.shared
		if slot := l.record.KeySlot; slot != 0 {
			list = &q.keyed[slot%len(q.keyed)]
		}
		*list = append(*list, l)
	}
	for process, wake := range q.wake {
		if n := len(q.shared) + len(q.keyed[process]); n > 0 && n <= len(lines) || n >= q.size.Lines {
			wait.Notify(wake) // It has its first line to time, or a full batch.
		}
	}
}

// awaitLines returns when each line has its result.
func awaitLines(ctx context.Context, lines []*batchLine) error {
	for _, l := range lines {
		if err := wait.For(ctx, l.done); err != nil {
			return err
		}
	}
	return nil
}

// take returns the next batch of a process, when that is full or its oldest line is due. It returns nil when ctx is done.
func (q *batchQueue) take(ctx context.Context, process int) []*batchLine {
	for {
		lines, pause := q.cut(process)
		if lines != nil {
			return lines
		}
		select {
		case <-q.wake[process]:
		case <-time.After(pause):
		case <-ctx.Done():
			return nil
		}
	}
}

// cut removes a batch from the queue, or says how long it is until one is due.
func (q *batchQueue) cut(process int) (lines []*batchLine, pause time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(len(q.shared)+len(q.keyed[process]), q.size.Lines)
	if n == 0 {
		return nil, never
	}
	if pause := time.Until((*q.oldest(process))[0].due); pause > 0 && n < q.size.Lines {
		return nil, pause
	}
	for range n {
		list := q.oldest(process)
		lines = append(lines, (*list)[0])
		(*list)[0] = nil
		*list = (*list)[1:]
	}
	return lines, 0
}

// oldest returns the list that begins with the oldest line for a process. The caller has mu.
func (q *batchQueue) oldest(process int) *[]*batchLine {
	own := q.keyed[process]
	if len(own) == 0 || len(q.shared) > 0 && q.shared[0].due.Before(own[0].due) {
		return &q.shared
	}
	return &q.keyed[process]
}

// batchLine is a line on its way through batches. It has a copy of its record, since its handler may return first.
type batchLine struct {
	lineResult // The handler may read it once done is closed.

	record  stream.Record
	number  int             // within its block, from 1
	due     time.Time       // It waits for no other line after this.
	alone   bool            // It has failed an earlier attempt.
	sent    bool            // The target has had the line in this attempt.
	suspect bool            // Its last batch has failed as a whole.
	pace    func(lines int) // waits until the role's rate allows so many lines again
	halted  func() error    // returns an error if the role begins no call
	parts   *stream.Parts   // the journal of its block, or nil
	gone    <-chan struct{} // is closed when nobody waits for the result
	done    chan struct{}
}

func newBatchLine(ctx context.Context, r stream.Record) *batchLine {
	r.Body, r.Key = bytes.Clone(r.Body), bytes.Clone(r.Key)
	r.Header = maps.Clone(r.Header)
	pace := func(lines int) { _ = stream.Pace(ctx, lines) } // It fails only when the line is abandoned.
	halted := func() error { return stream.Sleep(ctx, 0) }
	return &batchLine{record: r, pace: pace, halted: halted, gone: ctx.Done(), done: make(chan struct{})}
}

func (l *batchLine) abandoned() bool { return wait.Poll(l.gone) }

func suspectsAmong(lines []*batchLine) []*batchLine {
	return slices.DeleteFunc(slices.Clone(lines), func(l *batchLine) bool { return !l.suspect })
}

// blamesBatch reports whether the error of a line may be the fault of any line of its batch.
func blamesBatch(err error) bool {
	if _, own := errors.AsType[answerError](err); own || err == nil {
		return false
	}
	return stream.ExitCode(err) == 0 || stream.IsPoison(err)
}

// lineResult is an emitter that keeps what has come of a line.
type lineResult struct {
	outs  []stream.Out
	bytes int // of outs
	err   error
	errKeeper
}

// keptOutBytes is what a kept output costs besides its body.
const keptOutBytes = 128

// Emit keeps a copy of the body. The key and the headers are the line's own, or were decoded for this output.
func (r *lineResult) Emit(_ context.Context, out stream.Out) error {
	if r.bytes > answerBytesMax {
		return answerError(fmt.Sprintf("the outputs of one line of a batch have more than %d bytes", answerBytesMax))
	}
	out.Body = bytes.Clone(out.Body)
	r.outs = append(r.outs, out)
	r.bytes += len(out.Body) + keptOutBytes
	return nil
}

// handOn emits the outputs, or returns why the line has failed.
func (r *lineResult) handOn(ctx context.Context, em stream.Emitter) error {
	if r.err != nil {
		return r.err
	}
	for _, out := range r.outs {
		if err := em.Emit(ctx, out); err != nil {
			return err
		}
	}
	return nil
}
