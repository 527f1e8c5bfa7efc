package frame

// Quoting a body and parsing its frame cost more than a small function does. The usual request to a runner, and the usual
// response, therefore have a short form, which is one byte and the body as it is:
//
//	request   {"id":ID,"attempt":1,"body":BODY}    ID follows that of the previous request
//	response  {"id":ID,"body":BODY,"done":true}    ID follows that of the previous response
//
// A runner can handle many such lines as one block, while each remains a record with its own attempts and deadline.

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"unicode/utf8"

	"weir/internal/worker/function"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

const (
	// shortRequestPrefix is white space, so that a runner can parse the line without copying the body.
	shortRequestPrefix = ' '
	// shortResponsePrefix is not, because an indented line that a launcher has printed must not count as a response.
	shortResponsePrefix = '+'
)

// hasShortForm reports whether the request for r needs no field but the body.
func hasShortForm(r *stream.Record) bool {
	return r.Attempt == 1 && hasOnlyBody(r) && bytes.IndexByte(r.Body, '\n') < 0 && utf8.Valid(r.Body)
}

func writeShortRequest(buf *bytes.Buffer, r *stream.Record) {
	buf.WriteByte(shortRequestPrefix)
	buf.Write(r.Body)
	buf.WriteByte('\n')
}

// parseShortResponse parses a line that starts with shortResponsePrefix. The result uses the memory of line.
func parseShortResponse(line []byte, previousID uint64) (response, error) {
	if !utf8.Valid(line) {
		return response{}, errors.New("it is not UTF-8")
	}
	return response{ID: previousID + 1, Done: true, text: line[1:]}, nil
}

// handleBufferedSuccesses has the effect of handleResponse on the short responses that lines has already read, but locks the
// window only twice for all. It may leave some to handleResponse. The response before them must have been a success, which
// has taken the stderr lines of this read, and has shown that the process works.
func (s *session) handleBufferedSuccesses(ctx context.Context, lines *bufio.Reader) {
	r := &s.reader
	buffered, _ := lines.Peek(lines.Buffered())
	tasks, bodies := r.tasks[:0], r.bodies[:0]
	s.mu.Lock()
	for rest := buffered; len(tasks) < len(s.window.calls); {
		c := &s.window.calls[len(tasks)]
		line, next, isComplete := bytes.Cut(rest, []byte{'\n'})
		isShort := isComplete && len(line) > 0 && line[0] == shortResponsePrefix && utf8.Valid(line)
		if !isShort || c.id != r.lastID+1 || c.hasOutput || c.overdueAt != 0 {
			break
		}
		tasks, bodies, rest, r.lastID = append(tasks, c.Task), append(bodies, line[1:]), next, c.id
	}
	s.mu.Unlock()
	hasFailed, hasTypedValues := false, function.PipeMarker.IsIn(buffered)
	for i := range tasks {
		t, record := &tasks[i], &tasks[i].Records[0]
		out := stream.Out{Body: bodies[i], Key: record.Key, Header: record.Header}
		if hasTypedValues {
			out.Body, out.Buffers = s.withTypedValues(out.Body, nil, record)
		}
		err := proc.EmitSplit(ctx, out, s.cfg.MaxOutput-1, t.Emitter(0))
		if err != nil || hasFailed { // A success after another changes nothing.
			s.health.RecordResult(record, err)
		}
		if hasFailed = err != nil; hasFailed {
			t.Nack(0, err)
		} else {
			t.MarkSucceeded()
		}
		_, _ = lines.Discard(len(bodies[i]) + len("+\n")) // The bytes are buffered, and stay in place until the next read.
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.window.removeOldest(len(tasks))
	s.queue.SetInFlight(len(s.window.calls))
	r.completedInRead += len(tasks)
	pool.EndTasks(tasks)
	clear(tasks)
	r.tasks, r.bodies = tasks, bodies
}
