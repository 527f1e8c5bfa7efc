package worker

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
	"weir/internal/base/shellcmd"
	"weir/internal/base/wait"
	"weir/stream"
)

const (
	// firstResponseTimeout is how long a program may wait for more input without having responded to its first line. A
	// user whose program buffers its output should find out quickly. A program that may be working has its full deadline.
	firstResponseTimeout = 2 * time.Second
	// minSilenceTimeout is the shortest time that a program may stay silent after it has read all its lines. Its stdin
	// is then closed, so that it prints any responses that it still has. That costs a new process, so the actual
	// timeout is never shorter than the time from a process's start to its first response.
	minSilenceTimeout = 100 * time.Millisecond
)

// lineHandler is the handler of mode line, in which a long-running program reads lines and responds to each with
// exactly one line, in order. It holds the timeouts that all processes of the role share. lineProtocol talks to each
// process.
type lineHandler struct {
	*processPool
	firstResponseLimit time.Duration // firstResponseTimeout, except in tests
	idleTimeout        time.Duration // how long to wait for a process to sleep after its last response; only tests change it
	unbufferedCommand  string        // a variant of the command that does not buffer its output; empty if unknown

	// isSequential is set if the program was last seen to wait for input without other threads or children. It then works
	// on one line at a time, however many it has read into its buffer.
	isSequential atomic.Bool

	// silenceTimeoutNanos starts at minSilenceTimeout. It doubles whenever we close a silent process's stdin and no response
	// turns out to be missing.
	silenceTimeoutNanos atomic.Int64
	startupNanos        atomic.Int64 // time from the start of the newest process to its first response

	tombstones bool // Kafka tombstones (messages without a value) bypass the program
}

func newLineHandler(p *program, cfg Config) *lineHandler {
	h := &lineHandler{processPool: newProcessPool(p), firstResponseLimit: firstResponseTimeout,
		idleTimeout: idleWaitTimeout, unbufferedCommand: shellcmd.UnbufferedHint(cfg.Exec, cfg.Sh)}
	h.lineMode, h.audit = true, new(lineAudit)
	h.tombstones = cfg.Tombstones
	if p.nonIdempotent { // A failure repeats the entire task.
		h.maxTaskRecords = 1
	}
	h.silenceTimeoutNanos.Store(int64(minSilenceTimeout))
	h.pairsResponses = cfg.Remember != nil || cfg.Document != nil && cfg.Document.Merge
	h.newProtocol = func(proc *pooledProcess) processProtocol { return &lineProtocol{pooledProcess: proc, handler: h} }
	return h
}

// silenceTimeout returns how long a program may be silent before its stdin is closed. It is at least the start-up time
// of a process, and grows if earlier processes were merely slow.
func (h *lineHandler) silenceTimeout() time.Duration {
	return time.Duration(max(h.silenceTimeoutNanos.Load(), h.startupNanos.Load()))
}

// noResponseError explains why a program may have read its first line without printing anything for the given time.
func (h *lineHandler) noResponseError(waited time.Duration) error {
	if h.unbufferedCommand != "" {
		return fmt.Errorf("%s has read a line but not responded for %v: run %s, so that it does not buffer its output; one that does "+
			"not respond to every line needs mode: each", h.name, waited, h.unbufferedCommand)
	}
	return fmt.Errorf("%s has read a line but not responded for %v: let it flush each response (as python3 -u does), or raise "+
		"deadline if it is slow; one that does not respond to every line needs mode: each", h.name, waited)
}

// lineProtocol implements processProtocol for one process in mode line.
//
// A response does not identify its line, so one missing or surplus response would shift all later ones to the wrong
// records. These rules prevent that:
//
//   - A process has only one task at a time. A task t is the adjacent records t.records[t.next:t.end].
//   - No record of a task is complete until there are exactly as many responses as lines. To be sure that no surplus
//     response follows, the reader waits until the process is asleep, in the kernel's sense.
//   - If the role pairs responses with records, that check follows every record (line_lockstep.go).
//   - A surplus that those checks miss is left over at the end of the output (line_audit.go).
type lineProtocol struct {
	*pooledProcess
	handler    *lineHandler
	requestBuf []byte // the lines of a task; owned by writeTask
	// The goroutine in readResponses owns the fields from here to tasksEnded. responseBuf holds the response to the
	// current record, as far as it has arrived.
	responseBuf   []byte
	recordsDone   int            // records of the current task that have their response
	heldStderr    []recordStderr // stderr of those records, emitted when the task completes
	heldResponses []heldResponse // responses that are emitted when the task completes
	heldFailures  []failedTask   // records whose responses are withheld, settled when the task completes
	watcher       *platform.IdleWatcher
	nextLine      []byte // in lockstep, the text of the next record
	neverSleeps   bool   // the process keeps running after its last response, so do not wait for it to sleep
	tasksEnded    uint64 // number of tasks whose last response has arrived

	linesCounted int              // lines of all records that have their response; owned by readResponses
	stored       *storedResponses // owned by readResponses
	counted      chan struct{}    // closed when the output has ended, and any surplus has been handled

	// The fields below are protected by pooledProcess.mu.
	linesSent             int
	linesAnswered         int
	busySince             time.Time     // when the process last went from no outstanding lines to some
	answeredAtBusyStart   int           // linesAnswered at busySince
	hasKeyState           bool          // it has had a record with a key and may hold state, so silence never closes its stdin
	fullySent             bool          // no further line will be sent until the outstanding ones have their responses
	backlog               []byte        // in lockstep, text that the reader has left to the writer
	answeredAtLastTimeout int           // linesAnswered at the last call of onTimeout
	silentFor             time.Duration // time without a response, summed over timeouts
	hadUnreadInput        bool          // part of the first line was unread at the last timeout
	wasIdle               bool          // at the last timeout, the process had read its first line and could only be waiting for the next
	exitTimer             *time.Timer   // nil until an audit closes stdin
}

// heldResponse is a response that may become several output records. It is held until its task completes, because a
// stream.Batch can withdraw only one output of a record that is nacked.
type heldResponse struct {
	index int
	text  []byte
}

// mayHoldSeveralDocuments reports whether a single response line may parse as several documents, because it contains a
// carriage return.
func mayHoldSeveralDocuments(response []byte) bool {
	i := bytes.IndexByte(response, '\r')
	return i >= 0 && i < len(response)-1
}

// recordStderr is what the program wrote to stderr while it was processing the record at index.
type recordStderr struct {
	index int
	lines stderrLines
}

// writeTask implements processProtocol. In lockstep it returns only when the task is complete.
func (p *lineProtocol) writeTask(ctx context.Context, w io.Writer, t task) bool {
	if !p.handler.runsInLockstep() {
		return p.writeRecords(ctx, w, t)
	}
	t.end = t.next + 1
	return p.writeRecords(ctx, w, t) && p.writeBacklog(ctx, w)
}

// writeRecords writes the lines of a task. Until some process of the role has responded, the first line is sent alone as a
// test: the program must respond to it exactly once while its stdin stays open. If the role has the key "batch", there
// is no such test, and the lines are preceded by a line with their count.
func (p *lineProtocol) writeRecords(ctx context.Context, w io.Writer, t task) bool {
	text := p.requestBuf[:0]
	if p.handler.batched {
		text = fmt.Appendln(text, t.end-t.next)
	}
	for i := range t.records[t.next:t.end] {
		text = append(append(text, t.records[t.next+i].Body...), '\n')
	}
	if p.requestBuf = text; cap(text) > maxRetainedBufferBytes {
		p.requestBuf = nil
	}
	if p.handler.batched {
		p.trackSent(t.end-t.next, true)
		_, err := w.Write(text)
		return err == nil
	}
	if !p.handler.hasResponded.Load() {
		first := text[:bytes.IndexByte(text, '\n')+1]
		text = text[len(first):]
		p.trackSent(1, len(text) == 0)
		if _, err := w.Write(first); err != nil {
			return false // the process's exit will explain the error better
		}
		if !p.waitUntil(ctx, p.handler.hasResponded.Load) {
			return false
		}
	}
	if len(text) == 0 {
		return true
	}
	p.trackSent(bytes.Count(text, newline), true)
	_, err := w.Write(text)
	return err == nil
}

// trackSent records that lines are about to be written. isLast indicates that no more follow before their responses.
func (p *lineProtocol) trackSent(lines int, isLast bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.linesSent == p.linesAnswered {
		p.silentFor, p.busySince, p.answeredAtBusyStart = 0, time.Now(), p.linesAnswered
		p.scheduleCheckLocked()
	}
	p.linesSent += lines
	p.fullySent = isLast
	p.hasKeyState = p.hasKeyState || len(p.inFlight) > 0 && p.inFlight[0].record().KeySlot != 0
}

// isResponsiveLocked reports whether the program is known to respond while its stdin is open. The caller must hold
// p.mu.
func (p *lineProtocol) isResponsiveLocked() bool {
	return p.handler.hasResponded.Load() || p.handler.batched && p.linesAnswered > 0
}

// scheduleCheckLocked sets the timer for the next call of onTimeout. The caller must hold p.mu.
func (p *lineProtocol) scheduleCheckLocked() {
	timeout := min(p.handler.firstResponseLimit/2, p.handler.deadline) // checkFirstResponse needs two observations
	if p.isResponsiveLocked() {
		timeout = max(p.handler.deadline-p.silentFor, time.Millisecond)
		if !p.closingStdin {
			timeout = min(timeout, p.handler.silenceTimeout())
		}
	}
	p.resetTimerLocked(timeout)
}

func (p *lineProtocol) readResponses(ctx context.Context, r *pipereader.Reader) {
	p.watcher = platform.NewIdleWatcher(p.cmd.Process.Pid)
	defer p.watcher.Close()
	p.beginCount()
	defer p.endCount()
	defer p.warnIfTaskIsRerun(ctx)
	var paced io.Reader = &bulkResponseReader{Reader: r, progress: p.currentProgress}
	if p.handler.runsInLockstep() {
		paced = lockstepReader{Reader: r, awaitsResponse: p.awaitsResponse}
	}
	br := bufio.NewReaderSize(paced, initialBufferBytes)
	for {
		p.responseBuf = p.responseBuf[:0]
		if !p.readLine(ctx, br, r, p.handler.maxOutput) {
			return
		}
		p.mu.Lock()
		t := p.inFlight[0]
		p.mu.Unlock()
		index := t.next + p.recordsDone
		rec := &t.records[index]
		limit := p.handler.maxResponseSize(rec)
		for range bytes.Count(rec.Body, newline) {
			if !p.readLine(ctx, br, r, min(len(p.responseBuf)+p.handler.maxOutput, limit)) {
				return
			}
		}
		if index < t.end-1 && p.handler.runsInLockstep() {
			p.sendNextOrSplit(&t, index+1)
		}
		if index == t.end-1 {
			p.stderrTail.readPending()
		}
		p.emitResponse(ctx, t, index)
		p.countFinishedRecord(&t, index)
		if p.recordsDone++; index == t.end-1 {
			p.finishTask(ctx, &t)
		}
		if cap(p.responseBuf) > maxRetainedBufferBytes {
			p.responseBuf = nil
		}
	}
}

// warnIfTaskIsRerun is called at the end of the output, when an unfinished task fails together with its good lines.
func (p *lineProtocol) warnIfTaskIsRerun(ctx context.Context) {
	p.mu.Lock()
	hasSeveralLines := len(p.inFlight) > 0 && (p.recordsDone > 0 || p.linesSent-p.linesCounted > 1)
	p.mu.Unlock()
	if hasSeveralLines && p.handler.hasResponded.Load() && p.handler.audit.err() == nil {
		p.pool.warnOfRerun(ctx)
	}
}

// emitResponse emits responseBuf as the response to the record at index, or holds it until the task completes.
func (p *lineProtocol) emitResponse(ctx context.Context, t task, index int) {
	rec := &t.records[index]
	out := stream.Out{Body: p.responseBuf[:len(p.responseBuf)-1], Key: rec.Key, Header: rec.Header}
	t.hasOutput = false // nothing has been emitted for this record
	p.pool.markCarriedOut(rec)
	p.stored.add(ctx, rec)
	withheld, rejection := p.screen(ctx, t, index, out.Body)
	var err error
	switch {
	case withheld != nil:
		p.heldFailures = append(p.heldFailures, *withheld)
		p.takeStderr() // discarded, since another process will handle the record
		return
	case len(p.responseBuf) > p.handler.maxOutput || mayHoldSeveralDocuments(out.Body):
		p.heldResponses = append(p.heldResponses, heldResponse{index, p.responseBuf})
		p.responseBuf = nil
	default:
		// Emitting before the task is complete is safe. t.results, a stream.Batch, holds back a record's first output until
		// the record is done, and discards it on a nack.
		err = t.results.To(index).Emit(ctx, out)
	}
	p.recordResponse(rec, cmp.Or(err, rejection))
	if err != nil {
		t.results.Nack(index, err)
	} else if stderr := p.takeStderr(); len(stderr.text)+stderr.dropped > 0 {
		p.heldStderr = append(p.heldStderr, recordStderr{index, stderr})
	}
}

// readLine appends one response line to responseBuf, which may grow to limit bytes. r is the reader underneath br. It
// returns false at the end of the output, or after killing the process for a surplus or oversized line.
func (p *lineProtocol) readLine(ctx context.Context, br *bufio.Reader, r *pipereader.Reader, limit int) bool {
	if _, err := br.Peek(1); err != nil {
		return false
	}
	if !p.awaitsResponse() {
		// An unsolicited line stops the role: the earlier responses may have been misaligned, and were already accepted.
		p.killForSurplus(ctx, true)
		return false
	}
	for {
		fragment, err := br.ReadSlice('\n')
		p.responseBuf = append(p.responseBuf, fragment...)
		switch {
		case len(p.responseBuf) > limit:
			p.kill(p.handler.outputLimitError())
			return false
		case err == nil:
			last := p.trackResponse()
			if !last && p.handler.batched { // only a complete batch proves that the program works
				return true
			}
			if !last || p.hasNoSurplus(br, r) {
				p.handler.hasResponded.Store(true)
				if p.linesCounted == 0 { // only the first record makes the writer wait
					wait.Notify(p.wakeWriter)
				}
				return true
			}
			// If this is the program's first record, its configuration must be wrong. Otherwise one bad line may be the cause.
			p.killForSurplus(ctx, !p.handler.hasResponded.Load() && p.recordsDone == 0)
			return false
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

// killForSurplus kills a process that has printed a line that responds to nothing. That fails the current task, or stops
// the role if stopsRole is set or the role pairs responses with records.
func (p *lineProtocol) killForSurplus(ctx context.Context, stopsRole bool) {
	p.handler.hadCountMismatch.Store(true)
	if p.handler.pairsResponses {
		p.failRunForSurplus(ctx)
		return
	}
	rule := "in mode: line it must print one line per input line; mode: each lets it print any number"
	if p.handler.batched {
		rule = "with batch it must read a count and then that many lines, and print one line for each"
	}
	err := fmt.Errorf("%s printed an unexpected line: %s", p.handler.name, rule)
	if p.isIdle() { // There may be no further record to carry the error.
		p.pool.log.Warn("the output may have a line that is no response, and lack the last response", "err", err)
	}
	if stopsRole {
		err = &stream.ConfigError{Err: err}
	}
	p.kill(err)
}

// isIdle reports whether the process has no task.
func (p *lineProtocol) isIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.inFlight) == 0
}

// awaitsResponse reports whether any line is waiting for its response.
func (p *lineProtocol) awaitsResponse() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.linesAnswered < p.linesSent
}

// currentProgress returns how far the process is with its task.
func (p *lineProtocol) currentProgress() taskProgress {
	p.mu.Lock()
	defer p.mu.Unlock()
	return taskProgress{startedAt: p.busySince, done: p.linesAnswered - p.answeredAtBusyStart, remaining: p.linesSent - p.linesAnswered}
}

// trackResponse counts a response line, and reports whether it was the last outstanding one.
func (p *lineProtocol) trackResponse() (last bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight[0].hasOutput = true
	if p.linesAnswered++; p.linesAnswered == 1 {
		p.madeProgress = true
		p.handler.startupNanos.Store(int64(time.Since(p.startedAt)))
		if p.handler.batched {
			p.scheduleCheckLocked()
		}
	}
	return p.linesAnswered == p.linesSent
}

// finishTask completes a task that has as many responses as lines. It emits the responses and the stderr lines that
// were held back.
func (p *lineProtocol) finishTask(ctx context.Context, t *task) {
	for _, resp := range p.heldResponses {
		if err := p.handler.emitResponses(ctx, resp.text, &t.records[resp.index], t.results.To(resp.index)); err != nil {
			t.results.Nack(resp.index, err)
		}
	}
	for _, f := range p.heldFailures {
		f.done.Add(1)
		p.settleFailure(ctx, f)
	}
	p.heldResponses, p.heldFailures = nil, nil
	for _, held := range p.heldStderr {
		if err := p.pool.emitStderr(ctx, &held.lines, &t.records[held.index], t.results.To(held.index)); err != nil {
			t.results.Nack(held.index, err)
		}
	}
	p.heldStderr, p.recordsDone = p.heldStderr[:0], 0
	p.mu.Lock()
	defer p.mu.Unlock()
	p.completeTaskLocked(0)
}

// onTimeout checks for responses since its last call, and decides what the silence means. A responsive program that has
// read all lines and may be waiting for more has perhaps skipped one. Its stdin is closed, so that it prints the
// responses that it has and exits.
func (p *lineProtocol) onTimeout() error {
	waiting := p.linesSent - p.linesAnswered
	if waiting == 0 {
		return nil
	}
	if p.silentFor += p.timeout; p.linesAnswered != p.answeredAtLastTimeout {
		p.answeredAtLastTimeout, p.silentFor = p.linesAnswered, 0
	}
	switch {
	case !p.isResponsiveLocked():
		if err := p.checkFirstResponse(waiting); err != nil {
			return err
		}
	case p.silentFor >= p.handler.deadline:
		if p.closingStdin || p.mayHaveSkippedLine() {
			p.handler.hadCountMismatch.Store(true)
		}
		return fmt.Errorf("%s: did not respond for %v, with %d of its lines unanswered, and was killed: in mode: line it must "+
			"respond to each; raise deadline if it is slow", p.handler.name, p.handler.deadline, waiting)
	case !p.closingStdin && !p.hasKeyState && p.fullySent && p.silentFor >= p.handler.silenceTimeout() && p.mayHaveSkippedLine():
		p.closingStdin = true
		wait.Notify(p.wakeWriter)
	}
	p.scheduleCheckLocked()
	return nil
}

// mayHaveSkippedLine reports whether a silent process has read all its input, and may be waiting for more.
func (p *lineProtocol) mayHaveSkippedLine() bool {
	return !p.hasUnreadInput() && len(p.backlog) == 0 && p.stdinState() != platform.StdinIgnored
}

// checkFirstResponse is onTimeout for a program that has never responded. The program has one deadline to start and
// read its first line, and another to respond. If it certainly waits for more input instead, it has buffered or skipped
// the response. That must be seen twice in a row, because the first time the response may just have been on its way.
func (p *lineProtocol) checkFirstResponse(waiting int) error {
	unread := p.hasUnreadInput()
	if p.hadUnreadInput && !unread {
		p.silentFor = 0
	}
	isIdle := !unread && platform.IsIdleOnStdin(p.cmd.Process.Pid)
	staysIdle := isIdle && p.wasIdle
	p.hadUnreadInput, p.wasIdle = unread, isIdle
	waited := p.handler.deadline
	switch {
	case staysIdle:
		waited = min(waited, p.handler.firstResponseLimit)
	case p.silentFor < p.handler.deadline:
		return nil
	case unread:
		// unusableOnNode marks an error that stops the run, unless the program works on another node.
		return unusableOnNode(fmt.Errorf("%s has not read a line for %v: raise deadline if it is slow to start", p.handler.name, waited))
	}
	if waiting > 1 { // one line of the first batch may be the cause
		return p.handler.noResponseError(waited)
	}
	return unusableOnNode(p.handler.noResponseError(waited))
}

func (p *lineProtocol) checkCleanExit() error {
	waiting := p.linesSent - p.linesAnswered
	switch {
	case len(p.responseBuf) > 0 && !bytes.HasSuffix(p.responseBuf, newline):
		return fmt.Errorf("%s: exited in the middle of a response", p.handler.name)
	case waiting > 0 && p.closingStdin:
		p.handler.hadCountMismatch.Store(true)
		return fmt.Errorf("%s: left %d of its lines without a response: in mode: line it must print one line per input line; mode: each "+
			"lets it print any number", p.handler.name, waiting)
	case waiting > 0:
		return fmt.Errorf("%s: exited with %d of its lines unanswered: in mode: line it must read until its input ends", p.handler.name, waiting)
	case p.closingStdin:
		p.handler.silenceTimeoutNanos.Store(2 * int64(p.handler.silenceTimeout()))
	}
	return nil
}
