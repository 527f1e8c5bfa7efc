package terminal

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"time"
)

const (
	// queueBytesMax is how much of a log waits for its reader. It is a minute of all that a role's programs may log.
	queueBytesMax = 4 << 20
	// promptWait is how long a Write waits for a reader that has kept up so far. So the log normally stays in order with stdout, and a
	// crash loses none of it.
	promptWait = 20 * time.Millisecond
	// stalledAfter is how long a reader may take nothing before a full queue drops lines.
	stalledAfter = time.Second
)

// LogQueue is a log whose reader may stall. When it is full, a Write waits for a reader that still reads, and otherwise drops the oldest
// lines. It has a goroutine while lines wait. Its methods may be called concurrently.
type LogQueue struct {
	Out  io.Writer
	JSON bool // The notice of dropped lines is a JSON object.

	mu      sync.Mutex
	waiting [][]byte
	bytes   int           // of waiting
	dropped int           // These lines came before those that wait.
	since   time.Time     // The present write to Out began then.
	moved   chan struct{} // It is closed when that write has ended. nil: all is written.
}

// Write queues a message. It never fails, since a log has nowhere to report that.
func (q *LogQueue) Write(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.bytes > 0 && q.bytes+len(p) > queueBytesMax {
		if left := stalledAfter - time.Since(q.since); left > 0 {
			q.await(nil, left)
		} else {
			q.dropped += bytes.Count(q.pop(), []byte{'\n'})
		}
	}
	q.waiting = append(q.waiting, bytes.Clone(p))
	q.bytes += len(p)
	if q.moved == nil {
		q.since = time.Now()
		q.moved = make(chan struct{})
		go q.drain() // It ends when the queue is empty, or with the process: nothing can interrupt a write.
		q.await(nil, promptWait)
	}
	return len(p), nil
}

// Flush waits until all is written, the reader has taken nothing for the time of patience, or ctx is done.
func (q *LogQueue) Flush(ctx context.Context, patience time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.moved != nil && time.Since(q.since) < patience && ctx.Err() == nil {
		q.await(ctx.Done(), patience-time.Since(q.since))
	}
}

// await gives up mu until the present write has ended, done is closed, or the time is over.
func (q *LogQueue) await(done <-chan struct{}, most time.Duration) {
	moved := q.moved
	q.mu.Unlock()
	defer q.mu.Lock()
	select {
	case <-moved:
	case <-done:
	case <-time.After(most):
	}
}

func (q *LogQueue) pop() []byte {
	oldest := q.waiting[0]
	q.waiting[0] = nil
	q.waiting = q.waiting[1:]
	q.bytes -= len(oldest)
	return oldest
}

// drain writes all that waits.
func (q *LogQueue) drain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.waiting) > 0 {
		message, dropped := q.pop(), q.dropped
		q.dropped = 0
		q.mu.Unlock()
		if dropped > 0 {
			q.notice(dropped)
		}
		_, _ = q.Out.Write(message)
		q.mu.Lock()
		close(q.moved)
		q.since = time.Now()
		q.moved = make(chan struct{})
	}
	q.moved = nil
}

// notice takes the place of dropped lines.
func (q *LogQueue) notice(dropped int) {
	var h slog.Handler = slog.NewTextHandler(q.Out, nil)
	if q.JSON {
		h = slog.NewJSONHandler(q.Out, nil)
	}
	slog.New(h).Warn("log lines were dropped, since nobody read them", "lines", dropped)
}
