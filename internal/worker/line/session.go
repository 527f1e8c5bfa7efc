package line

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// session talks to one process. This file has its writer, and responses.go its reader.
type session struct {
	*Protocol
	conn       *proc.Conn
	queue      *pool.Queue
	health     *pool.Health
	reader     responseReader
	requestBuf []byte        // the lines of a task; owned by the writer
	hasWritten atomic.Bool   // the first write is complete
	counted    chan struct{} // closed when the output has ended, and any surplus has been handled

	mu           sync.Mutex
	task         pool.Task // its Records are nil while the process has none
	taskTakenAt  time.Time
	taskOffset   int64      // the position of the task's first byte in the input
	hasOutput    bool       // a line of the task has its response
	unsent       *pool.Task // in lockstep, the rest of a task that was cut short
	isAudited    bool       // EndInput has closed stdin
	backlog      []byte     // in lockstep, text that the reader has left to the writer
	lines        lineCounter
	silenceCheck *proc.Deadline
}

// Serve implements pool.Session.
func (s *session) Serve(ctx context.Context) ([]pool.Unanswered, error) {
	err := s.conn.Run(ctx, proc.Handlers{
		Write: func() { s.writeTasks(ctx) },
		Read:  func(stdout *pipereader.Reader) { s.readResponses(ctx, stdout) },
		OnEnd: s.expectExit,
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.silenceCheck.Stop()
	err = s.conn.ExitReason(ctx, s.checkCompleteLocked)
	if s.unsent != nil {
		s.queue.LeaveToNextProcess(*s.unsent)
	}
	if s.task.Records == nil {
		return nil, err
	}
	s.countUnfinishedTaskLocked()
	left := pool.Unanswered{Task: s.task, ReadRecords: s.readRecordsLocked(), HasOutput: s.hasOutput}
	hasResponded := s.hasOutput || errors.Is(err, proc.ErrOutputTooLarge)
	if left.ReadRecords > 0 && (hasResponded || s.cfg.ExitedOK(s.conn.ProcessState)) {
		s.cfg.Calls.MarkCarriedOut(&left.Records[0])
	}
	if s.hasOutput { // The responses do not count, but they show that the slot works.
		s.health.RecordSlotWorks()
	}
	return []pool.Unanswered{left}, err
}

// readRecordsLocked returns how many records of its task the process, which has exited, has begun to read. A batch is read
// together or not at all.
func (s *session) readRecordsLocked() (count int) {
	for offset := s.taskOffset; count < len(s.task.Records) && offset < s.conn.StdinBytesRead; count++ {
		if !s.cfg.Batched {
			offset += int64(len(s.task.Records[count].Body) + len(newline))
		}
	}
	return count
}

// checkCompleteLocked returns an error if a process that has exited by itself has left a response out.
func (s *session) checkCompleteLocked() error {
	waiting, partial := s.lines.waiting(), s.reader.response
	switch {
	case len(partial) > 0 && !bytes.HasSuffix(partial, newline):
		return fmt.Errorf("%s: exited in the middle of a response", s.cfg.Name)
	case waiting > 0 && s.conn.IsClosing():
		s.cfg.HadCountMismatch.Store(true)
		return fmt.Errorf("%s: left %d of its lines without a response: in mode: line it must print one line per input line; "+
			"mode: each lets it print any number", s.cfg.Name, waiting)
	case waiting > 0:
		return fmt.Errorf("%s: exited with %d of its lines unanswered: in mode: line it must read until its input ends", s.cfg.Name, waiting)
	case s.conn.IsClosing():
		s.raisedSilenceNanos.Store(2 * int64(s.silenceTimeout()))
	}
	return nil
}

// WantsInput implements pool.Session. A busy program that handles one line at a time leaves the next one in its pipe.
func (s *session) WantsInput() bool { return !s.hasUnreadInput() }

func (s *session) hasUnreadInput() bool {
	return !s.hasWritten.Load() || s.conn.WatchedStdin.UnreadBytes() > 0
}

// writeTasks writes one task after another, each when the previous one is complete. The first is the one for which the
// process was started, even if the process has already exited, because its exit may be explained by what it has read.
func (s *session) writeTasks(ctx context.Context) {
	for s.writeTask(ctx) && s.conn.WaitUntil(ctx, s.isIdle) && s.queue.AwaitRecords(ctx, pool.SpaceForAll) > 0 {
		if s.queue.NeedsNewProcess() {
			s.conn.CloseInput()
			s.conn.ExpectExit(s.cfg.GracePeriod)
			return
		}
	}
}

// isIdle reports whether the process has no task.
func (s *session) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.task.Records == nil
}

// writeTask takes the pending task and writes it. In lockstep it returns only when the task is complete. It returns false
// if nothing more can be written.
func (s *session) writeTask(ctx context.Context) bool {
	t := s.queue.Take(len(s.queue.Pending().Records))
	s.countFirstLine(&t)
	s.mu.Lock()
	s.task, s.taskOffset, s.hasOutput = t, s.conn.WatchedStdin.BytesWritten(), false
	s.taskTakenAt = time.Now()
	s.mu.Unlock()
	if s.runsInLockstep() {
		return s.writeRecords(ctx, t.Records[:1]) && s.writeBacklog(ctx)
	}
	return s.writeRecords(ctx, t.Records)
}

// writeRecords writes lines. Until some process of the role has responded, the first line is sent alone as a test: the
// program must respond to it exactly once while its stdin stays open. A batch has no such test.
func (s *session) writeRecords(ctx context.Context, records []stream.Record) bool {
	text := s.requestBuf[:0]
	if s.cfg.Batched {
		text = fmt.Appendln(text, len(records))
	}
	for i := range records {
		text = append(append(text, records[i].Body...), '\n')
	}
	if s.requestBuf = text; cap(text) > proc.MaxRetainedBufferBytes {
		s.requestBuf = nil
	}
	if s.cfg.Batched {
		s.trackSent(len(records), true)
		return s.write(ctx, text)
	}
	if !s.Pool.HasResponded() {
		first := text[:bytes.IndexByte(text, '\n')+1]
		text = text[len(first):]
		s.trackSent(1, len(text) == 0)
		if !s.write(ctx, first) || !s.conn.WaitUntil(ctx, s.Pool.HasResponded) {
			return false
		}
	}
	if len(text) == 0 {
		return true
	}
	s.trackSent(bytes.Count(text, newline), true)
	return s.write(ctx, text)
}

// write writes text, and reports whether it could. The process's exit will explain an error better. The first write waits
// for the end of the program's greeting.
func (s *session) write(ctx context.Context, text []byte) bool {
	if !s.hasWritten.Load() {
		sent, isReady := s.conn.AwaitFirstRead(ctx, text)
		if isReady && s.cfg.PairsResponses && platform.IsReadingStdin(s.conn.PID()) {
			s.blocksOnStdin.Store(true) // so that even the first response is checked for a late surplus
		}
		if sent == 0 && ctx.Err() != nil {
			return false
		}
		text = text[sent:]
		defer s.hasWritten.Store(true)
	}
	_, err := s.conn.WatchedStdin.Write(text)
	return err == nil
}

// trackSent records that lines are about to be written. isLast indicates that no more follow before their responses.
func (s *session) trackSent(lines int, isLast bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	wasIdle := s.lines.waiting() == 0
	s.lines.addSent(lines, isLast, s.task.Records[0].KeySlot != 0, time.Now())
	if wasIdle {
		s.scheduleCheckLocked()
	}
}
