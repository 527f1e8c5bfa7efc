package worker

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/pipereader"
	"weir/internal/base/rawjson"
	"weir/internal/base/wait"
	"weir/internal/record/brokermsg"
	"weir/internal/record/document"
	"weir/stream"
)

// frameOverheadBytes is the space that a response may use besides its body: a key and headers of at most 4 KiB each,
// with JSON escapes.
const frameOverheadBytes = 64 << 10

// newFramePool returns the handler of `mode: frame`, in which a long-running program reads requests and prints responses
// as JSON Lines. The mode is unrelated to framing, the splitting of text into records.
func newFramePool(p *program) *processPool {
	pool := newProcessPool(p)
	// A task is a group of consecutive records that is sent to one process. WindowRecords is how many records a process may
	// read ahead of its responses, and one task may take half of that.
	pool.maxTaskRecords = WindowRecords / 2
	pool.newProtocol = func(proc *pooledProcess) processProtocol { return &frameProtocol{pooledProcess: proc} }
	return pool
}

// frameRequest is the JSON form in which a program receives a record. The input of a merge role has only Parts.
type frameRequest struct {
	ID      uint64 `json:"id"`
	Attempt int    `json:"attempt"`
	Last    *bool  `json:"last,omitempty"` // only if the role passes records in batches: whether this record is the last of its batch
	frameContent
	Parts []framePart `json:"parts,omitempty"`
}

// framePart is one input of a program that merges the branches of a fork.
type framePart struct {
	Role string `json:"role"` // the role that produced it
	frameContent
}

// frameContent is the body, key and headers of a record. Data that is not valid UTF-8 goes into the base64 fields.
type frameContent struct {
	Body   *string           `json:"body,omitempty"`
	Body64 []byte            `json:"body64,omitempty"`
	Key    *string           `json:"key,omitempty"`
	Key64  []byte            `json:"key64,omitempty"`
	Header map[string]string `json:"header,omitempty"`

	Header64 map[string][]byte `json:"header64,omitempty"`
}

// frameProtocol implements processProtocol for one process in mode frame. Every request carries an ID that its
// responses repeat, so the program may respond in any order and with any number of outputs. The deadline applies to the
// oldest unanswered record.
type frameProtocol struct {
	*pooledProcess
	requestBuf    bytes.Buffer // the encoded requests of a task; owned by writeTask
	requestStarts []int        // offset of each request in requestBuf; owned by writeTask
	responseBuf   []byte       // the response line being read; owned by readResponses

	// These fields describe the responses since the last finishRead, and are owned by readResponses.
	oldestHasResponded bool
	completedInRead    int

	maxBodyBytes atomic.Int64 // the largest maxResponseSize of any record sent so far
}

// writeTask writes one request for each of t.records[t.next:t.end], and reports whether the write succeeded.
func (p *frameProtocol) writeTask(_ context.Context, w io.Writer, t task) bool {
	p.requestBuf.Reset()
	enc := json.NewEncoder(&p.requestBuf)
	enc.SetEscapeHTML(false)
	p.requestStarts = p.requestStarts[:0]
	for i := t.next; i < t.end; i++ {
		r := &t.records[i]
		p.requestStarts = append(p.requestStarts, p.requestBuf.Len())
		p.maxBodyBytes.Store(max(p.maxBodyBytes.Load(), int64(p.pool.maxResponseSize(r))))
		id := t.id + uint64(i-t.next)
		if !p.pool.batched && isSimpleRequest(r) {
			p.requestBuf.Write(appendSimpleRequest(p.requestBuf.AvailableBuffer(), id, r))
			continue
		}
		req := frameRequest{ID: id, Attempt: r.Attempt}
		if p.pool.batched {
			req.Last = new(i == t.end-1)
		}
		if r.Parts == nil {
			req.frameContent = newFrameContent(&r.Out)
		}
		for k := range r.Parts {
			req.Parts = append(req.Parts, framePart{r.Parts[k].From, newFrameContent(&r.Parts[k].Out)})
		}
		_ = enc.Encode(&req) // cannot fail for this type and a bytes.Buffer
	}
	p.mu.Lock()
	// Each record has become a task of its own. A batch keeps one offset, because its records are read together or not at all.
	for i := len(p.inFlight) - 1; i >= 0 && p.inFlight[i].id > t.id && !p.pool.batched; i-- {
		p.inFlight[i].stdinOffset += int64(p.requestStarts[p.inFlight[i].id-t.id])
	}
	if len(p.inFlight) > 0 && p.inFlight[0].id == t.id { // the deadline starts if this is the oldest unanswered task
		p.resetTimerLocked(p.pool.deadline)
	}
	p.mu.Unlock()
	_, err := w.Write(p.requestBuf.Bytes())
	if p.requestBuf.Cap() > maxRetainedBufferBytes {
		p.requestBuf = bytes.Buffer{}
	}
	return err == nil // the process's exit will explain the error better
}

// isSimpleRequest reports whether a record has nothing but text. Unicode's line separators are left to encoding/json,
// which escapes them, because some programs split their input there.
func isSimpleRequest(r *stream.Record) bool {
	hasOnlyBody := r.Parts == nil && r.Key == nil && len(r.Header) == 0
	return hasOnlyBody && utf8.Valid(r.Body) &&
		!bytes.Contains(r.Body, []byte("\u2028")) && !bytes.Contains(r.Body, []byte("\u2029"))
}

// appendSimpleRequest is the fast path for encoding the frameRequest of such a record.
func appendSimpleRequest(dst []byte, id uint64, r *stream.Record) []byte {
	dst = strconv.AppendUint(append(dst, `{"id":`...), id, 10)
	dst = strconv.AppendInt(append(dst, `,"attempt":`...), int64(r.Attempt), 10)
	return append(rawjson.Normal.AppendQuoted(append(dst, `,"body":`...), r.Body), "}\n"...)
}

func newFrameContent(o *stream.Out) (c frameContent) {
	c.Header, c.Header64 = splitHeadersByUTF8(o.Header)
	c.Body, c.Body64 = textOrBytes(o.Body)
	if o.Key != nil {
		c.Key, c.Key64 = textOrBytes(o.Key)
	}
	return c
}

// textOrBytes returns b as a string if it is valid UTF-8, and as bytes otherwise.
func textOrBytes(b []byte) (*string, []byte) {
	if !utf8.Valid(b) {
		return nil, b
	}
	s := string(b)
	return &s, nil
}

// splitHeadersByUTF8 separates the headers whose values are valid UTF-8 from the others.
func splitHeadersByUTF8(header map[string]string) (map[string]string, map[string][]byte) {
	var binary map[string][]byte
	for name, value := range header {
		if utf8.ValidString(value) {
			continue
		}
		if binary == nil {
			header, binary = maps.Clone(header), make(map[string][]byte)
		}
		delete(header, name)
		binary[name] = []byte(value)
	}
	return header, binary
}

func (p *frameProtocol) readResponses(ctx context.Context, r *pipereader.Reader) {
	br := bufio.NewReaderSize(responseReader{r, p}, initialBufferBytes)
	var scratch []byte // Emitters copy their input, so all bodies share one buffer.
	for p.readLine(br) {
		if jsonl.IsBlank(p.responseBuf) {
			continue
		}
		resp, err := parseFrameResponse(jsonl.Trim(p.responseBuf), scratch)
		if err == nil {
			err = p.handleResponse(ctx, resp)
		}
		if err != nil {
			p.killForBadResponse(err)
			return
		}
		if cap(p.responseBuf) > maxRetainedBufferBytes {
			p.responseBuf = nil
		} else if resp.text != nil {
			scratch = resp.text
		}
	}
}

// responseReader reads responses, but returns them only after everything that the program wrote to stderr before
// them has been read. That keeps stderr lines with the right record, although they use another pipe.
type responseReader struct {
	stdout   io.Reader
	protocol *frameProtocol
}

func (r responseReader) Read(p []byte) (int, error) {
	r.protocol.finishRead()
	n, err := r.stdout.Read(p)
	r.protocol.stderrTail.readPending()
	return n, err
}

// finishRead does, once for all the responses of a read, what would be too costly for each: it restarts the deadline if
// they concerned the oldest record, and wakes the writer.
func (p *frameProtocol) finishRead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case len(p.inFlight) == 0:
		p.resetTimerLocked(noTimeout)
	case p.oldestHasResponded:
		p.resetTimerLocked(p.pool.deadline)
	}
	p.completions.add(time.Since(p.startedAt), p.completedInRead)
	p.emitting, p.oldestHasResponded, p.completedInRead = false, false, 0
	wait.Notify(p.wakeWriter)
}

// readLine reads the next line into responseBuf. It returns false at the end of the output, or if the line is too long.
func (p *frameProtocol) readLine(br *bufio.Reader) bool {
	p.responseBuf = p.responseBuf[:0]
	for {
		fragment, err := br.ReadSlice('\n')
		p.responseBuf = append(p.responseBuf, fragment...)
		limit := 3*max(p.pool.maxOutput, int(p.maxBodyBytes.Load())) + frameOverheadBytes // Python's json.dumps can triple the size of UTF-8 text
		switch {
		case len(p.responseBuf) > limit:
			p.killForBadResponse(fmt.Errorf("it is longer than %d bytes", limit))
			return false
		case err == nil:
			p.responseBuf = p.responseBuf[:len(p.responseBuf)-1]
			return true
		case err != bufio.ErrBufferFull:
			return false
		}
	}
}

// handleResponse emits a response's output, and completes or nacks the record if the response is its last. It returns
// an error only if the response violates the protocol.
func (p *frameProtocol) handleResponse(ctx context.Context, resp *frameResponse) error {
	p.mu.Lock()
	i := slices.IndexFunc(p.inFlight, func(t task) bool { return t.id == resp.ID })
	if i < 0 {
		p.mu.Unlock()
		return fmt.Errorf("no record with id %d waits for a response", resp.ID)
	}
	t := p.inFlight[i]
	p.emitting = true
	p.mu.Unlock()
	if resp.Concurrent {
		p.pool.isAsyncFunction.Store(true)
	}
	isFinal := resp.Done || resp.Error != nil
	if isFinal && !p.pool.hasResponded.Load() {
		p.pool.hasResponded.Store(true)
	}
	if resp.Done && resp.Error == nil {
		p.pool.markCarriedOut(t.record())
	}
	var stderr stderrLines
	if isFinal && i == 0 { // stderr lines are attributed to the oldest unanswered record
		stderr = p.takeStderr()
	}

	var err error
	if p.pool.screenResponse != nil && resp.text != nil && resp.Port == "" && t.rejection == nil {
		var withheld *failedTask
		withheld, t.rejection = p.screen(ctx, t, t.next, bytes.Clone(resp.text))
		t.isWithheld = withheld != nil
	}
	if !t.isWithheld {
		t.hasOutput = t.hasOutput || resp.text != nil || resp.Body64 != nil
		err = p.emitOutput(ctx, &t, resp)
	}
	switch {
	case err != nil:
	case resp.Error != nil:
		err = resp.toError(p.pool.name)
	case t.isWithheld && isFinal:
		err = t.rejection
	case isFinal:
		err = p.pool.emitStderr(ctx, &stderr, t.record(), t.results.To(t.next)) // To returns the emitter for the record's outputs.
	}
	// A failed batch says nothing about the process until bisection has found the records that fail alone.
	hasOutcome := isFinal && !(resp.Split && p.pool.batched)
	if hasOutcome {
		p.recordOutcome(t.record(), cmp.Or(err, t.rejection))
	} else if isFinal {
		p.slot.recordInconclusive()
	}
	if hasOutcome && (resp.Error != nil || t.isWithheld) {
		t.done.Add(1) // for the failed task, which outlives its entry in inFlight
		p.settleFailure(ctx, failedTask{task: t, firstUnread: t.end, err: err})
	} else if err != nil {
		t.results.Nack(t.next, err)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight[i].taskOutput = t.taskOutput // i is still valid, because only this goroutine removes tasks
	if isFinal {
		p.madeProgress = p.madeProgress || err == nil
		p.removeTaskLocked(i)
		p.completedInRead++
	}
	p.oldestHasResponded = p.oldestHasResponded || i == 0
	return nil
}

// emitOutput emits the output of a response, if it has one.
func (p *frameProtocol) emitOutput(ctx context.Context, t *task, resp *frameResponse) error {
	r := t.record()
	out := stream.Out{Body: resp.Body64, Key: r.Key, Header: r.Header, Port: resp.Port}
	switch {
	case resp.Drop && p.pool.emitsDrops:
		out.Port = portDrop
	case resp.text != nil:
		out.Body = resp.text
	case resp.Body64 == nil:
		return nil
	}
	if resp.Key != nil {
		out.Key = []byte(*resp.Key)
	}
	if resp.Header != nil {
		out.Header = resp.Header
		for name, value := range r.Header {
			if brokermsg.IsOriginHeader(name) { // headers that say where the record came from are always kept
				out.Header[name] = value
			}
		}
		out.Header = document.Mark(out.Body, out.Header, document.ContentType(resp.Header))
	}
	return emitSplit(ctx, out, p.pool.maxOutput-1, t.results.To(t.next)) // maxOutput includes a final newline
}

// singleRecordError is a failure that is known to concern one record only, regardless of which others were sent with
// it.
type singleRecordError string

func (e singleRecordError) Error() string { return string(e) }

// toError converts the error fields of a response into the record's error. name is the program's name.
func (resp *frameResponse) toError(name string) error {
	err := singleRecordError(name + ": " + truncateMessage(*resp.Error))
	switch {
	case resp.Retry:
		return stream.Retry(0, err) // 0 lets the sender choose the delay
	case resp.Poison:
		return stream.Poison(err)
	case resp.Split:
		return errors.New(string(err))
	}
	return err
}

// truncateMessage shortens a program's error text to the length that an error may carry.
func truncateMessage(s string) string {
	if len(s) <= maxErrorTextBytes {
		return s
	}
	return strings.ToValidUTF8(s[:maxErrorTextBytes], "") + "…"
}

var errBadFrame = errors.New("printed a line that is not a valid response in mode: frame")

// killForBadResponse kills the process because it printed a line that is not a valid response. If the role has never
// had a valid one, the program probably does not speak this protocol, which is a configuration error.
func (p *frameProtocol) killForBadResponse(cause error) {
	prefix := p.responseBuf[:min(len(p.responseBuf), 80)]
	err := fmt.Errorf("%s %w, and was killed: %w: %q", p.pool.name, errBadFrame, cause, prefix)
	if !p.pool.hasResponded.Load() {
		err = &stream.ConfigError{Err: err}
	}
	p.kill(err)
}

func (p *frameProtocol) onTimeout() error {
	if len(p.inFlight) == 0 { // the response arrived at the last moment
		return nil
	}
	return fmt.Errorf("%s: made no progress on its oldest record for %v, with %d unanswered, and was killed: raise "+
		"deadline if it is slow", p.pool.name, p.pool.deadline, len(p.inFlight))
}

func (p *frameProtocol) checkCleanExit() error {
	if n := len(p.inFlight); n > 0 {
		return fmt.Errorf("%s: exited with %d of its records unanswered: in mode: frame it must read until its input ends", p.pool.name, n)
	}
	return nil
}
