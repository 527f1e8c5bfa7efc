package line

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// responseReader is the state that only the reader of a session uses, until the process has exited.
type responseReader struct {
	pipe     *pipereader.Reader
	buffered *bufio.Reader
	watcher  *platform.IdleWatcher
	stored   StoredResponses // nil without a response cache

	response     []byte       // the response to the current record, as far as it has arrived
	recordsDone  int          // records of the current task that have their response
	linesCounted int          // lines of all records that have their response
	held         []heldResult // what is delivered only when the current task completes
	nextLine     []byte       // in lockstep, the text of the next record
	neverSleeps  bool         // the process keeps running after its last response, so do not wait for it to sleep
	tasksEnded   uint64       // number of tasks whose last response has arrived
}

// heldResult is a part of the result for the record at index. One of its other fields is set.
type heldResult struct {
	index int
	// response may become several output records. A stream.Batch can withdraw only one output of a record that is nacked.
	response  []byte
	rejection error // the response is withheld, because another process will take the record over
	stderr    proc.StderrLines
}

// readResponses reads and emits responses until the program closes its output or violates the protocol.
func (s *session) readResponses(ctx context.Context, stdout *pipereader.Reader) {
	defer s.endCount()
	if !s.conn.SkipGreeting(stdout) {
		return
	}
	r := &s.reader
	r.pipe, r.watcher = stdout, platform.NewIdleWatcher(s.conn.PID())
	defer r.watcher.Close()
	if s.TrackResponses != nil {
		r.stored = s.TrackResponses()
	}
	var paced io.Reader = &bulkResponseReader{Reader: stdout, progress: s.currentProgress}
	if s.runsInLockstep() {
		paced = lockstepReader{Reader: stdout, awaitsResponse: s.awaitsResponse}
	}
	r.buffered = bufio.NewReaderSize(paced, proc.InitialBufferBytes)
	for s.readRecord(ctx) {
		if cap(r.response) > proc.MaxRetainedBufferBytes {
			r.response = nil
		}
	}
	s.warnIfTaskIsRerun(ctx)
}

// readRecord reads and handles the response to the next record. It returns false if there is none.
func (s *session) readRecord(ctx context.Context) bool {
	r := &s.reader
	r.response = r.response[:0]
	if !s.readLine(ctx, s.cfg.MaxOutput) {
		return false
	}
	s.mu.Lock()
	t := s.task
	s.mu.Unlock()
	index := r.recordsDone
	limit := s.cfg.MaxResponseSize(&t.Records[index])
	for range bytes.Count(t.Records[index].Body, newline) {
		if !s.readLine(ctx, min(len(r.response)+s.cfg.MaxOutput, limit)) {
			return false
		}
	}
	if index+1 < len(t.Records) && s.runsInLockstep() {
		s.sendNextOrSplit(&t, index+1)
	}
	isLast := index+1 == len(t.Records)
	if isLast {
		s.conn.Stderr.ReadPending()
	}
	s.emitResponse(ctx, &t, index)
	s.countFinishedRecord(&t, index)
	if r.recordsDone++; isLast {
		s.finishTask(ctx, &t)
	}
	return true
}

// warnIfTaskIsRerun is called at the end of the output, when an unfinished task fails together with its good lines.
func (s *session) warnIfTaskIsRerun(ctx context.Context) {
	s.mu.Lock()
	hasSeveralLines := s.task.Records != nil && (s.reader.recordsDone > 0 || s.lines.sent-s.reader.linesCounted > 1)
	s.mu.Unlock()
	if hasSeveralLines && s.Pool.HasResponded() && s.Pool.Failure() == nil {
		s.cfg.Calls.WarnOfRerun(ctx)
	}
}

// emitResponse emits the response to the record at index, or holds it until the task completes.
func (s *session) emitResponse(ctx context.Context, t *pool.Task, index int) {
	r, record := &s.reader, &t.Records[index]
	out := stream.Out{Body: r.response[:len(r.response)-1], Key: record.Key, Header: record.Header}
	s.cfg.Calls.MarkCarriedOut(record)
	if r.stored != nil {
		r.stored.Add(ctx, record)
	}
	isWithheld, rejection := s.health.Screen(ctx, t, index, false, out.Body)
	stderr := s.conn.Stderr.Take()
	var err error
	switch {
	case isWithheld:
		r.held = append(r.held, heldResult{index: index, rejection: rejection})
		return
	case len(r.response) > s.cfg.MaxOutput || mayHoldSeveralDocuments(out.Body):
		r.held = append(r.held, heldResult{index: index, response: r.response})
		r.response = nil
	default:
		// Emitting before the task is complete is safe. A stream.Batch holds back a record's first output until the record
		// is done, and discards it on a nack.
		err = t.Emitter(index).Emit(ctx, out)
	}
	if cmp.Or(err, rejection) != nil {
		s.health.RecordUnusable(record)
	} else {
		s.health.RecordResult(record, nil)
	}
	if err != nil {
		t.Nack(index, err)
	} else if len(stderr.Text)+stderr.Dropped > 0 {
		r.held = append(r.held, heldResult{index: index, stderr: stderr})
	}
}

// mayHoldSeveralDocuments reports whether a single response line may parse as several documents, because it contains a
// carriage return.
func mayHoldSeveralDocuments(response []byte) bool {
	i := bytes.IndexByte(response, '\r')
	return i >= 0 && i < len(response)-1
}

// finishTask completes a task that has as many responses as lines, and delivers what was held back.
func (s *session) finishTask(ctx context.Context, t *pool.Task) {
	r := &s.reader
	for _, held := range r.held {
		var err error
		switch i := held.index; {
		case held.rejection != nil:
			s.health.Fail(ctx, t.Slice(i, i+1), false, held.rejection)
		case held.response != nil:
			err = s.EmitResponses(ctx, held.response, &t.Records[i], t.Emitter(i))
		default:
			err = s.cfg.EmitStderr(ctx, &held.stderr, &t.Records[i], t.Emitter(i))
		}
		if err != nil {
			t.Nack(held.index, err)
		}
	}
	r.held, r.recordsDone = nil, 0
	s.mu.Lock()
	s.task = pool.Task{}
	s.mu.Unlock()
	s.health.CompleteTask(t)
	s.conn.WakeWriter()
}

// readLine appends one line to the current response, which may grow to limit bytes. It returns false at the end of the
// output, or after killing the process for a surplus or oversized line.
func (s *session) readLine(ctx context.Context, limit int) bool {
	r := &s.reader
	if _, err := r.buffered.Peek(1); err != nil {
		return false
	}
	if !s.awaitsResponse() {
		// An unsolicited line stops the role: the earlier responses may have been misaligned, and were already accepted.
		s.killForSurplus(ctx, true)
		return false
	}
	for {
		fragment, err := r.buffered.ReadSlice('\n')
		r.response = append(r.response, fragment...)
		switch {
		case len(r.response) > limit:
			s.conn.Kill(s.cfg.OutputLimitError())
			return false
		case err == nil:
			return s.acceptLine(ctx)
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

// acceptLine counts a complete line. It returns false after killing the process, if the line is the last that was expected
// and more follows.
func (s *session) acceptLine(ctx context.Context) bool {
	switch isLast := s.trackResponse(); {
	case !isLast && s.cfg.Batched: // Only a complete batch proves that the program works.
	case !isLast || s.hasNoSurplus():
		s.Pool.MarkResponded()
		if s.reader.linesCounted == 0 { // Only the first record makes the writer wait.
			s.conn.WakeWriter()
		}
	default:
		// If this is the program's first record, its configuration must be wrong. Otherwise one bad line may be the cause.
		s.killForSurplus(ctx, !s.Pool.HasResponded() && s.reader.recordsDone == 0)
		return false
	}
	return true
}

// trackResponse counts a response line, and reports whether it was the last outstanding one.
func (s *session) trackResponse() (isLast bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hasOutput = true
	if s.lines.answered++; s.lines.answered == 1 {
		s.health.RecordProgress()
		s.startupNanos.Store(int64(time.Since(s.conn.StartedAt)))
		if s.cfg.Batched {
			s.scheduleCheckLocked()
		}
	}
	return s.lines.waiting() == 0
}

// awaitsResponse reports whether any line is waiting for its response.
func (s *session) awaitsResponse() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lines.waiting() > 0
}

func (s *session) currentProgress() taskProgress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.lines.progress()
}

// killForSurplus kills a process that has printed a line that responds to nothing. That fails the current task, or stops
// the role if stopsRole is set or the role pairs responses with records.
func (s *session) killForSurplus(ctx context.Context, stopsRole bool) {
	s.cfg.HadCountMismatch.Store(true)
	if s.cfg.PairsResponses {
		s.failRunForSurplus(ctx)
		return
	}
	rule := "in mode: line it must print one line per input line; mode: each lets it print any number"
	if s.cfg.Batched {
		rule = "with batch it must read a count and then that many lines, and print one line for each"
	}
	err := fmt.Errorf("%s printed an unexpected line: %s", s.cfg.Name, rule)
	if s.isIdle() { // There may be no further record to carry the error.
		s.cfg.StderrLog.Log.Warn("the output may have a line that is no response, and lack the last response", "err", err)
	}
	if stopsRole {
		err = &stream.ConfigError{Err: err}
	}
	s.conn.Kill(err)
}
