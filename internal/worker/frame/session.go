package frame

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/calls"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// session talks to one process. This file has its writer, and reader.go its reader.
type session struct {
	*Protocol
	conn   *proc.Conn
	queue  *pool.Queue
	health *pool.Health
	ended  chan struct{} // closed when Serve returns

	// writeMu keeps a cancellation out of a request that takes several writes.
	writeMu sync.Mutex

	// The writer owns these.
	requestBuf   requestBuffer
	request      stream.Record // the result of writeSection
	typedRequest []byte        // the memory for its body
	sections     docbuffer.SectionWriter
	newCalls     []call
	lastID       uint64

	reader       readerState
	isConcurrent atomic.Bool  // the process is a runner that has reported that its calls are async
	maxBodyBytes atomic.Int64 // the largest response that any record so far may have

	mu           sync.Mutex
	window       window
	completions  recentCompletions
	isEmitting   bool  // an output may be waiting for credit, which does not count against the process
	bytesPrinted int64 // at the last tick, if the function works on files
	loadDeadline *proc.Deadline
	ticker       *time.Timer // calls onTick; nil unless it is running
	watch        slowCallWatch

	owesResumeLine bool // the runner has given records back; see give_back.go
}

// Serve implements pool.Session.
func (s *session) Serve(ctx context.Context) ([]pool.Unanswered, error) {
	defer close(s.ended)
	if s.cfg.Runner != nil {
		s.conn.LogPrints(s.cfg.Runner.PrintLog)
	}
	err := s.conn.Run(ctx, proc.Handlers{
		Write: func() { s.writeRequests(ctx) },
		Read:  func(stdout *pipereader.Reader) { s.readResponses(ctx, stdout) },
		OnEnd: func() { s.expectExit(ctx) },
	})
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	left := s.window.calls
	s.window = window{}
	if s.ticker != nil {
		s.ticker.Stop()
	}
	if s.watch.timer != nil {
		s.watch.timer.Stop()
	}
	s.mu.Unlock()
	switch inputHasEnded := s.conn.IsClosing() || ctx.Err() != nil; {
	case s.isLoadingFunction(), s.conn.KillReason() == errNotNeeded:
		return nil, s.loadFailure(ctx)
	case inputHasEnded && len(left) == 0 && s.hasWorkToFinish() && s.reportFailedTeardown(ctx):
		return nil, nil
	}
	err = s.conn.ExitReason(ctx, func() error {
		if len(left) == 0 {
			return nil
		}
		return fmt.Errorf("%s: exited with %d of its records unanswered: in mode: frame it must read until its input ends",
			s.cfg.Name, len(left))
	})
	return s.describeUnanswered(left, err), err
}

// describeUnanswered returns the facts about the calls of a process that has exited with err.
func (s *session) describeUnanswered(left []call, err error) []pool.Unanswered {
	unanswered := make([]pool.Unanswered, len(left))
	for i, c := range left {
		unanswered[i] = pool.Unanswered{Task: c.Task, HasOutput: c.hasOutput}
		if c.stdinOffset < s.conn.StdinBytesRead {
			unanswered[i].ReadRecords = 1
		}
	}
	hasFinished := errors.Is(err, errBadFrame) || s.cfg.ExitedOK(s.conn.ProcessState)
	if len(left) > 0 && unanswered[0].ReadRecords > 0 && hasFinished {
		s.cfg.Calls.MarkCarriedOut(left[0].record())
	}
	return unanswered
}

// WantsInput implements pool.Session.
func (s *session) WantsInput() bool {
	if s.IsSequential() || s.threads() > 1 {
		return s.queue.IsWaitingForTask()
	}
	return s.conn.LoadTime() > 0 && s.conn.WatchedStdin.UnreadBytes() == 0
}

// writeRequests writes records as the process has space for them. No step waits for a response, so a program that works on
// many records, or gathers them, gets one after another until its window is full.
func (s *session) writeRequests(ctx context.Context) {
	for isOpen := s.awaitReady(ctx); isOpen; {
		count := s.queue.AwaitRecords(ctx, s.measureSpace)
		if count == 0 {
			return
		}
		if s.queue.NeedsNewProcess() {
			s.retire(ctx)
			return
		}
		t := s.queue.Take(count)
		if s.Pool.ReturnIfUnjournaled(t) {
			s.health.RecordInconclusive()
			continue
		}
		var files *attachedFiles
		err := t.AwaitCallAllowed()
		if err == nil {
			files, err = s.attachFiles(&t)
		}
		if err != nil {
			s.health.RecordInconclusive()
			t.NackAll(err)
		} else {
			isOpen = s.write(t, files, 0)
		}
	}
}

// requestPrefix is how every request starts.
var requestPrefix = []byte(`{"id":`)

// awaitReady waits until the process has loaded, and reports whether it accepts input.
func (s *session) awaitReady(ctx context.Context) bool {
	s.startingProcesses.Add(1)
	defer s.startingProcesses.Add(-1)
	stop := s.startLoadDeadline()
	if s.cfg.Runner != nil {
		defer stop()
		return s.queue.AwaitReady(ctx)
	}
	sent, isReady := s.conn.AwaitFirstRead(ctx, requestPrefix)
	stop()
	// A byte that was sent must be followed by its record. A program that has exited must explain that to a record too.
	if sent > 0 || !isReady && ctx.Err() == nil {
		t := s.queue.Take(s.measureSpace(s.queue.Pending()).Records)
		_ = t.AwaitCallAllowed() // The record can no longer be withdrawn.
		return s.write(t, nil, sent) && isReady
	}
	return isReady
}

// write writes one request for each record of t, except for the first skip bytes. It returns false if the process accepts no
// more input, which its exit will explain better than the error.
func (s *session) write(t pool.Task, files *attachedFiles, skip int) bool {
	s.Pool.CountCalls(&t, len(t.Records), func(r *stream.Record) uint64 { return calls.Needed(r, r.Body) })
	added, minCost := s.newCalls[:0], s.minCost()
	taskOffset := s.conn.WatchedStdin.BytesWritten() - int64(skip)
	isRunner, maxBodyBytes := s.cfg.Runner != nil, int64(s.cfg.MaxOutput)
	isPinned := isRunner && (!t.CanBeRequeued() || files != nil || slices.ContainsFunc(t.Records, hasLargeBuffers))
	for i, single := range t.Singles() {
		s.lastID++
		added = append(added, call{})
		c, r := &added[i], &t.Records[i] // Filling the call in place saves a copy.
		c.Task, c.id, c.cost, c.stdinOffset, c.files = single, s.lastID, s.cost(r, minCost), taskOffset, files
		c.isRetry, c.isPinned = r.Attempt > 1, isPinned
		var last *bool
		if s.cfg.Batched { // The records of a batch are read together or not at all.
			last, c.batchID, c.isAlone = new(i == len(t.Records)-1), added[0].id, len(t.Records) == 1
		} else {
			c.stdinOffset += int64(s.requestBuf.size())
		}
		switch request := s.writeSection(r); {
		case s.takesSlices(): // The record stays valid, because no response can precede the last of these bytes.
			s.requestBuf.insert(s.writeSliceRequest(c))
		case isRunner && !isPinned && request.Buffers == nil && hasShortForm(request):
			writeShortRequest(&s.requestBuf.Buffer, request)
		default:
			writeRequest(&s.requestBuf.Buffer, c.id, request, last, files, isPinned)
			maxBodyBytes = max(maxBodyBytes, int64(s.cfg.MaxResponseSize(r)))
		}
	}
	s.maxBodyBytes.Store(max(s.maxBodyBytes.Load(), maxBodyBytes))
	s.mu.Lock()
	s.window.add(added)
	s.queue.SetInFlight(len(s.window.calls))
	if s.ticker == nil {
		s.ticker = time.AfterFunc(proc.TickOf(s.cfg.Deadline), s.onTick)
	}
	if s.watch.timer == nil {
		s.watchCallsLocked()
	}
	owesResumeLine := s.owesResumeLine
	s.owesResumeLine = false
	s.mu.Unlock()
	clear(added)
	s.newCalls, s.request = added, stream.Record{}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if owesResumeLine {
		_, _ = s.conn.WatchedStdin.Write(resumeLine) // After an error, the next write fails too.
	}
	err := s.requestBuf.writeTo(s.conn.WatchedStdin, skip)
	if s.requestBuf.Cap() > proc.MaxRetainedBufferBytes {
		s.requestBuf, s.typedRequest = requestBuffer{}, nil
	}
	return err == nil
}

// isIdle reports whether every record has its final response.
func (s *session) isIdle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.window.calls) == 0
}
