package terminal

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxQueueBytes is how much log output may be queued. weir rate-limits the stderr of a role's programs, and this is
	// one minute of output at that limit.
	maxQueueBytes = 4 << 20
	// directWriteTimeout is how long Write waits for its message to be written if the queue was empty. If the reader is fast,
	// each message is thus written before Write returns. The log then stays in order with stdout, and a crash loses none of it.
	directWriteTimeout = 20 * time.Millisecond
	// stallTimeout is how long one write to Out may block before a full queue starts to drop lines.
	stallTimeout = time.Second
)

// LogQueue buffers log output, so that a stalled reader of stderr, such as a pager, cannot block the process.
//
// A background goroutine, which exists only while there is output, writes the queued messages to Out. When the queue
// is full, Write waits as long as the reader is making progress. If the reader has stalled, Write drops the oldest
// messages, and the log later reports how many lines are missing. All methods may be called concurrently.
type LogQueue struct {
	Out  io.Writer
	JSON bool // whether the warning about dropped lines is formatted as JSON
	// NeverDrop makes Write wait for a stalled reader too. It may be changed at any time.
	NeverDrop atomic.Bool

	mu             sync.Mutex    // protects the fields below
	pending        [][]byte      // queued messages, oldest first
	pendingBytes   int           // total size of pending
	droppedLines   int           // lines that were dropped from the front of the queue, and are not yet reported
	writeStartedAt time.Time     // start of the current write to Out
	writeDone      chan struct{} // closed when the current write finishes; nil if everything has been written
}

// Write queues a message. It never fails, since there would be nowhere to report the failure.
func (q *LogQueue) Write(p []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.pendingBytes > 0 && q.pendingBytes+len(p) > maxQueueBytes {
		if remaining := stallTimeout - time.Since(q.writeStartedAt); remaining > 0 {
			q.waitForWrite(nil, remaining)
		} else if q.NeverDrop.Load() {
			q.waitForWrite(nil, stallTimeout)
		} else {
			q.droppedLines += bytes.Count(q.pop(), []byte{'\n'})
		}
	}
	q.pending = append(q.pending, bytes.Clone(p))
	q.pendingBytes += len(p)
	if q.writeDone == nil {
		q.writeStartedAt = time.Now()
		q.writeDone = make(chan struct{})
		go q.writePending() // Ends when the queue is empty, or with the process: a blocked write cannot be interrupted.
		q.waitForWrite(nil, directWriteTimeout)
	}
	return len(p), nil
}

// Flush waits until everything is written, a single write has been blocked for timeout, or ctx is done.
func (q *LogQueue) Flush(ctx context.Context, timeout time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.writeDone != nil && time.Since(q.writeStartedAt) < timeout && ctx.Err() == nil {
		q.waitForWrite(ctx.Done(), timeout-time.Since(q.writeStartedAt))
	}
}

// waitForWrite waits until the current write finishes, canceled is closed, or timeout expires. canceled may be nil. The
// caller holds mu, which is released during the wait.
func (q *LogQueue) waitForWrite(canceled <-chan struct{}, timeout time.Duration) {
	writeDone := q.writeDone
	q.mu.Unlock()
	defer q.mu.Lock()
	select {
	case <-writeDone:
	case <-canceled:
	case <-time.After(timeout):
	}
}

// pop removes and returns the oldest message. The caller holds mu.
func (q *LogQueue) pop() []byte {
	message := q.pending[0]
	q.pending[0] = nil
	q.pending = q.pending[1:]
	q.pendingBytes -= len(message)
	return message
}

// writePending writes queued messages to Out until the queue is empty.
func (q *LogQueue) writePending() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.pending) > 0 {
		message, dropped := q.pop(), q.droppedLines
		q.droppedLines = 0
		q.mu.Unlock()
		if dropped > 0 {
			q.reportDropped(dropped)
		}
		_, _ = q.Out.Write(message)
		q.mu.Lock()
		close(q.writeDone)
		q.writeStartedAt = time.Now()
		q.writeDone = make(chan struct{})
	}
	q.writeDone = nil
}

// reportDropped writes a warning to Out in place of the dropped lines.
func (q *LogQueue) reportDropped(dropped int) {
	var h slog.Handler = slog.NewTextHandler(q.Out, nil)
	if q.JSON {
		h = slog.NewJSONHandler(q.Out, nil)
	}
	slog.New(h).Warn("log lines were dropped, because stderr was not being read", "lines", dropped)
}
