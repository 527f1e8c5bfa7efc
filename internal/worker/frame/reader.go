package frame

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/pipereader"
	"weir/internal/record/brokermsg"
	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/internal/record/replayorder"
	"weir/internal/worker/function"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// overheadBytes is the space that a response may use besides its body: a key and headers of at most 4 KiB each, with JSON
// escapes.
const overheadBytes = 64 << 10

var errBadFrame = errors.New("printed a line that is not a valid response in mode: frame")

// readerState is what only the reader of a session uses, until the process has exited.
type readerState struct {
	line            []byte // the line being read
	completedInRead int    // final responses since the last finishRead
	lastID          uint64 // of the previous response
	hasSucceeded    bool   // the previous response has completed its call, without an error
	runner          runnerReport
	sections        docbuffer.SectionReader
	typed           docbuffer.PipeReader

	// tasks and bodies are scratch space for handleBufferedSuccesses.
	tasks  []pool.Task
	bodies [][]byte
}

// readResponses reads and emits responses until the program closes its output or violates the protocol.
func (s *session) readResponses(ctx context.Context, stdout *pipereader.Reader) {
	if s.cfg.Runner == nil && !s.conn.SkipGreeting(stdout) {
		return
	}
	lines := bufio.NewReaderSize(syncedStdout{stdout, s}, proc.InitialBufferBytes)
	var scratch []byte // Emitters copy their input, so all bodies share one buffer.
	for r := &s.reader; s.readLine(lines); {
		var err error
		switch {
		case s.startsSection():
			err = s.readSection(lines)
		case jsonl.IsBlank(r.line):
		case s.takesSlices() && bytes.HasPrefix(r.line, runnerPrefix):
			err = s.handleSliceMessage(ctx, r.line, lines)
		case s.cfg.Runner != nil && bytes.HasPrefix(r.line, runnerPrefix):
			err = s.handleRunnerMessage(ctx, r.line)
		case s.isLoadingFunction(): // A launcher or a start-up file of the interpreter has printed something.
			_, _ = s.conn.NewGreetingLogger().Write(append(r.line, '\n'))
		case s.cfg.Runner != nil && r.line[0] == shortResponsePrefix:
			var resp response
			if resp, err = parseShortResponse(r.line, r.lastID); err == nil {
				err = s.handleResponse(ctx, &resp)
			}
			if err == nil && r.hasSucceeded && s.cfg.Screen == nil && !s.cfg.Calls.NonIdempotent {
				s.handleBufferedSuccesses(ctx, lines)
			}
		default:
			var resp *response
			if resp, err = parseResponse(jsonl.Trim(r.line), scratch); err == nil {
				if resp.text != nil {
					scratch = resp.text
				}
				err = s.handleResponse(ctx, resp)
			}
		}
		if err != nil {
			s.killForBadResponse(err)
			return
		}
		if cap(r.line) > proc.MaxRetainedBufferBytes {
			r.line, scratch = nil, nil
		}
	}
}

// syncedStdout reads responses, but returns them only after everything that the program wrote to stderr before them has
// been read. That keeps stderr lines with the right record, although they use another pipe.
type syncedStdout struct {
	stdout  io.Reader
	session *session
}

func (r syncedStdout) Read(p []byte) (int, error) {
	r.session.finishRead()
	n, err := r.stdout.Read(p)
	r.session.conn.Stderr.ReadPending()
	return n, err
}

// finishRead does, once for all the responses of a read, what would be too costly for each.
func (s *session) finishRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.completions.add(time.Since(s.conn.StartedAt), s.reader.completedInRead)
	s.isEmitting, s.reader.completedInRead = false, 0
	s.killIfStuckLocked() // The last call that an overdue one was waiting for may have finished.
	s.conn.WakeWriter()
}

// readLine reads the next line, without its newline. It returns false at the end of the output, or if the line is too long.
func (s *session) readLine(lines *bufio.Reader) bool {
	r := &s.reader
	r.line = r.line[:0]
	for {
		fragment, err := lines.ReadSlice('\n')
		r.line = append(r.line, fragment...)
		// Python's json.dumps can triple the size of UTF-8 text.
		limit := 3*max(s.cfg.MaxOutput, int(s.maxBodyBytes.Load())) + overheadBytes
		// The table of a section may have the JSON of arrays, and types do not count toward record-max.
		if len(r.line) > limit && (s.startsSection() || s.cfg.Runner != nil && function.PipeMarker.IsIn(r.line[:limit])) {
			limit = max(limit, docbuffer.MaxRecordBytes-docbuffer.MaxBytes)
		}
		switch {
		case len(r.line) > limit:
			s.killForBadResponse(fmt.Errorf("it is longer than %d bytes", limit))
			return false
		case err == nil:
			r.line = r.line[:len(r.line)-1]
			return true
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

// handleResponse emits a response's output, and ends the call if the response is its last. It returns an error only if the
// response violates the protocol.
func (s *session) handleResponse(ctx context.Context, resp *response) error {
	s.reader.lastID, s.reader.hasSucceeded = resp.ID, false
	s.mu.Lock()
	i := s.window.find(resp.ID) // stays valid, because only this goroutine removes calls
	if i < 0 {
		s.mu.Unlock()
		return fmt.Errorf("no record with id %d waits for a response", resp.ID)
	}
	c := s.window.calls[i]
	s.isEmitting = true
	s.mu.Unlock()
	if err := s.attachSection(resp, c.record()); err != nil {
		return err
	}
	resp.text, resp.buffers = s.withTypedValues(resp.text, resp.buffers, c.record())
	if resp.Concurrent && s.cfg.Runner != nil {
		s.isConcurrent.Store(true)
		s.isAsyncFunction.Store(true)
	}
	isFinal := resp.Done || resp.Error != nil
	if isFinal && s.takesSlices() {
		sliceCallOf(&c.Task).IsAnswered = true
	}
	if resp.Done && resp.Error == nil {
		s.cfg.Calls.MarkCarriedOut(c.record())
	}
	err := s.emitOutput(ctx, &c, resp)
	if isFinal {
		s.Pool.MarkResponded()
		s.endCall(ctx, &c, resp, i == 0, err)
	} else if err != nil {
		c.Nack(0, err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.window.calls[i].callOutput = c.callOutput
	if s.window.recordResponse(i); isFinal {
		s.window.remove(i)
		s.queue.SetInFlight(len(s.window.calls))
		s.health.CompleteTask(&c.Task)
		s.reader.completedInRead++
	}
	return nil
}

// endCall records the result of a call that has its final response. emitErr is the error of that response's output.
func (s *session) endCall(ctx context.Context, c *call, resp *response, isOldest bool, emitErr error) {
	var stderr proc.StderrLines
	if isOldest { // stderr lines are attributed to the oldest unanswered record
		stderr = s.conn.Stderr.Take()
	}
	err := emitErr
	switch {
	case err != nil:
	case resp.Error != nil && resp.Bug && s.cfg.Runner != nil:
		s.health.RecordInconclusive()
		c.Nack(0, &stream.ConfigError{Err: resp.toError(s.cfg.Name)})
		return
	case resp.Error != nil && c.overdueAt != 0 && s.cancelsCalls():
		s.health.RecordOverdue(&c.Task)
		s.health.Fail(ctx, c.Slice(0, 1), c.hasOutput, s.cancelledError())
		return
	case resp.Error != nil:
		err = resp.toError(s.cfg.Name)
	case c.isWithheld:
		err = c.rejection
	default:
		err = s.cfg.EmitStderr(ctx, &stderr, c.record(), c.Emitter(0))
	}
	// A failed batch says nothing about the process until bisection has found the records that fail alone.
	if resp.Split && s.cfg.Batched {
		s.health.RecordInconclusive()
		c.Nack(0, err)
		return
	}
	s.health.RecordResult(c.record(), cmp.Or(err, c.rejection))
	switch {
	case err == nil:
		s.reader.hasSucceeded = true
		c.MarkSucceeded()
		s.health.RecordProgress()
		s.warnOfUnusedCapacity()
	case resp.Error != nil || c.isWithheld:
		s.health.Fail(ctx, c.Slice(0, 1), c.hasOutput, err)
	default:
		c.Nack(0, err)
	}
}

// emitOutput emits the output of a response, if it has one and the process is not to blame for it.
func (s *session) emitOutput(ctx context.Context, c *call, resp *response) error {
	if s.cfg.Screen != nil && resp.text != nil && resp.Port == "" && c.rejection == nil {
		c.isWithheld, c.rejection = s.health.Screen(ctx, &c.Task, 0, c.hasOutput, docbuffer.ForFilter(resp.text, resp.buffers))
	}
	if c.isWithheld {
		return nil
	}
	c.hasOutput = c.hasOutput || resp.text != nil || resp.Body64 != nil
	r := c.record()
	out := stream.Out{Body: resp.Body64, Key: r.Key, Header: r.Header, Port: resp.Port}
	switch {
	case resp.Drop && s.cfg.EmitsDrops:
		out.Port = PortDrop
	case resp.text != nil:
		out.Body, out.Buffers = resp.text, resp.buffers
	case resp.Body64 == nil:
		return nil
	}
	if resp.Key != nil {
		out.Key = []byte(*resp.Key)
	}
	if resp.Header != nil {
		out.Header = resp.Header
		for name, value := range r.Header {
			// Headers that say where the record came from are always kept.
			if brokermsg.IsOriginHeader(name) || replayorder.NeedsHeader(r.Header, name) {
				out.Header[name] = value
			}
		}
		out.Header = document.Mark(out.Body, out.Header, document.ContentType(resp.Header))
	}
	return proc.EmitSplit(ctx, out, s.cfg.MaxOutput-1, c.Emitter(0)) // MaxOutput includes a final newline
}

// killForBadResponse kills the process because it printed a line that is not a valid response. If the role has never
// had a valid one, the program probably does not speak this protocol, which is a configuration error.
func (s *session) killForBadResponse(cause error) {
	prefix := s.reader.line[:min(len(s.reader.line), 80)]
	err := fmt.Errorf("%s %w, and was killed: %w: %q", s.cfg.Name, errBadFrame, cause, prefix)
	if !s.Pool.HasResponded() {
		err = &stream.ConfigError{Err: err}
	}
	s.conn.Kill(err)
}
