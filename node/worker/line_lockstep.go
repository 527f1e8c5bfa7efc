package worker

// In mode line, equal counts of lines and responses do not prove that each response belongs to its line. If a program
// skips one line and responds twice to another, the responses between the two are shifted. A role that pairs responses
// with records therefore runs its tasks in lockstep:
//
//  1. The writer sends only the first record of a task.
//  2. The reader waits for the response, and then until the process is idle without having printed more (hasNoSurplus).
//  3. The reader sends the next record itself, because waking the writer would cost more than a cheap line.
//
// The process never has more than one record, so whatever it prints belongs to that one.

import (
	"context"
	"io"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/stream"
)

const (
	// maxDirectWriteBytes is the longest text that the reader writes itself. It is Linux's PIPE_BUF, up to which a write
	// is atomic, so stdin is never closed in the middle of such a line.
	maxDirectWriteBytes = 4 << 10
	// maxThreadWait is how long the reader occupies a thread while it waits for a response. After that it leaves the
	// waiting to Go's poller, whose cost no longer matters.
	maxThreadWait = 10 * time.Millisecond
)

// runsInLockstep reports whether each process gets one record at a time. A program that takes batches cannot.
func (h *lineHandler) runsInLockstep() bool { return h.pairsResponses && !h.batched }

// isWithinLockstepTask reports whether further records of the current task have yet to be sent in lockstep.
func (p *lineProtocol) isWithinLockstepTask() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := &p.inFlight[0]
	return p.handler.runsInLockstep() && t.next+p.recordsDone+1 < t.end
}

// sendNextOrSplit sends the record at index of the current task, of which t is a copy. It never blocks. If stdin is
// being closed, it instead ends the task before that record, and leaves the rest to the next process.
func (p *lineProtocol) sendNextOrSplit(t *task, index int) {
	p.mu.Lock()
	isClosing, hasBacklog := p.closingStdin, len(p.backlog) > 0
	if isClosing {
		rest := *t
		rest.next = index
		rest.done.Add(1)
		p.pool.countCalls(&rest, false)
		p.unsentTask = &rest
		t.end, p.inFlight[0].end = index, index
	}
	p.mu.Unlock()
	if isClosing {
		return
	}
	body := t.records[index].Body
	p.trackSent(int(stream.Lines(body)), true)
	if len(body) < maxDirectWriteBytes && !hasBacklog {
		p.nextLine = append(append(p.nextLine[:0], body...), '\n')
		written := p.cmd.watchedStdin.tryWrite(p.nextLine)
		if written == len(p.nextLine) {
			return
		}
		body = body[written:]
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.backlog = append(append(p.backlog, body...), '\n')
	wait.Notify(p.wakeWriter)
}

// writeBacklog writes the text that the reader could not, until the task is complete. It returns false if nothing more
// can be written.
func (p *lineProtocol) writeBacklog(ctx context.Context, w io.Writer) bool {
	for {
		var text []byte
		isOpen := p.waitUntil(ctx, func() bool {
			text = p.backlog
			return len(text) > 0 || p.inFlightBytes == 0
		})
		if len(text) == 0 {
			return isOpen
		}
		if _, err := w.Write(text); err != nil {
			return false
		}
		p.mu.Lock()
		p.backlog = p.backlog[len(text):]
		p.mu.Unlock()
	}
}

// lockstepReader reads the stdout of a process that runs in lockstep, where a response is often only microseconds away.
type lockstepReader struct {
	*pipereader.Reader
	awaitsResponse func() bool
}

func (r lockstepReader) Read(b []byte) (int, error) {
	if r.awaitsResponse() {
		r.AwaitOnThread(maxThreadWait)
	}
	return r.Reader.Read(b)
}
