package line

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
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/record/takeover"
	"weir/internal/worker/pool"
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
func (p *Protocol) runsInLockstep() bool { return p.cfg.PairsResponses && !p.cfg.Batched }

// isWithinLockstepTask reports whether further records of the current task have yet to be sent in lockstep.
func (s *session) isWithinLockstepTask() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runsInLockstep() && s.reader.recordsDone+1 < len(s.task.Records)
}

// sendNextOrSplit sends the record at index of the current task, of which t is a copy. It never blocks. In two cases, it
// instead ends the task before that record. If stdin is being closed, the rest is left to the next process. If the task has
// become slow, the rest goes back to its caller, so that the responses so far need not wait for it.
func (s *session) sendNextOrSplit(t *pool.Task, index int) {
	s.mu.Lock()
	isClosing, hasBacklog, took := s.conn.IsClosing(), len(s.backlog) > 0, time.Since(s.taskTakenAt)
	if isClosing || took >= takeover.SlowCall {
		rest := t.Slice(index, len(t.Records))
		t.Records = t.Records[:index]
		if s.task = *t; isClosing {
			s.unsent = new(rest)
		}
		s.mu.Unlock()
		if !isClosing {
			takeover.ReportSlowCall(t.Context(), 1, took)
			rest.NackAll(pool.ErrTaskSplit)
		}
		return
	}
	s.mu.Unlock()
	body := t.Records[index].Body
	s.trackSent(int(stream.Lines(body)), true)
	if len(body) < maxDirectWriteBytes && !hasBacklog {
		line := append(append(s.reader.nextLine[:0], body...), '\n')
		s.reader.nextLine = line
		written := s.conn.WatchedStdin.TryWrite(line)
		if written == len(line) {
			return
		}
		body = body[written:]
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlog = append(append(s.backlog, body...), '\n')
	s.conn.WakeWriter()
}

// writeBacklog writes the text that the reader could not, until the task is complete. It returns false if nothing more
// can be written.
func (s *session) writeBacklog(ctx context.Context) bool {
	var text []byte
	hasWork := func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		text = s.backlog
		return len(text) > 0 || s.task.Records == nil
	}
	for {
		if isOpen := s.conn.WaitUntil(ctx, hasWork); len(text) == 0 {
			return isOpen
		}
		if !s.write(ctx, text) {
			return false
		}
		s.mu.Lock()
		s.backlog = s.backlog[len(text):]
		s.mu.Unlock()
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
