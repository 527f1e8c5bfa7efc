package connector

import (
	"bytes"
	"context"
	"slices"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

// A RejectFunc returns the lines of a record that a sink would reject, as far as that can be decided without contacting
// the sink's server or disk. Tests, dry runs and the simulator replace real sinks with stubs, and use it to produce the
// same dead letters as a real run.
//
// A RejectFunc stores nothing, and is called by one goroutine at a time. A record that is rejected as a whole is
// reported as one FailedLine that holds its entire body.
type RejectFunc func(*stream.Record) stream.FailedLines

// RejectWholeRecord returns the RejectFunc for a sink that accepts or rejects each record as a whole.
func RejectWholeRecord(check func(*stream.Record) error) RejectFunc {
	return func(r *stream.Record) stream.FailedLines {
		if err := check(r); err != nil {
			return stream.FailedLines{{Body: r.Body, Err: err}}
		}
		return nil
	}
}

// RejectLines helps to write a RejectFunc. It calls check on each line of r, and returns the lines that fail.
func RejectLines(r *stream.Record, check func(line []byte) error) (failed stream.FailedLines) {
	for i, line := range bytes.Split(r.Body, newline) {
		if err := check(line); err != nil {
			failed = append(failed, stream.FailedLine{Index: i, Body: line, Err: err})
		}
	}
	return failed
}

var newline = []byte{'\n'}

// WrapStub returns a sink that dead-letters the rejected lines as the real sink would, and writes the other lines to
// stub. A nil RejectFunc rejects nothing.
func (reject RejectFunc) WrapStub(stub stream.Sink) stream.Sink {
	if reject == nil {
		return stub
	}
	return rejectingSink{stub, reject}
}

// rejectingSink is the sink that WrapStub returns.
type rejectingSink struct {
	stream.Sink
	reject RejectFunc
}

// TakesBuffers implements docbuffer.Consumer.
func (s rejectingSink) TakesBuffers() bool { return docbuffer.IsTakenBy(s.Sink) }

func (s rejectingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	var failed stream.FailedLines
	for i := 0; i < len(records) && failed == nil; i++ {
		failed = s.reject(&records[i])
	}
	switch {
	case failed == nil:
		return s.Sink.Write(ctx, records, seen)
	// An error wrapped in stream.Poison marks bad input. If the batch has several records, the caller then bisects it and
	// calls Write again, until the bad record is alone. If that record is rejected as a whole, it becomes a dead letter.
	case len(records) > 1, len(failed[0].Body) == len(records[0].Body):
		return stream.Poison(failed[0].Err)
	}
	// The batch is one record with some bad lines. Write its other lines, and make dead letters of only the bad ones.
	accepted, lines := records[0], bytes.Split(records[0].Body, newline)
	for _, l := range failed {
		lines[l.Index] = nil
	}
	if lines = slices.DeleteFunc(lines, func(line []byte) bool { return line == nil }); len(lines) > 0 {
		accepted.Body = bytes.Join(lines, newline)
		if err := s.Sink.Write(ctx, []stream.Record{accepted}, seen); err != nil {
			return err
		}
	}
	return stream.Poison(failed)
}

// A LineRejecter is a sink that buffers its writes until Flush (a stream.BufferedSink), and whose Write succeeds even if
// it cannot store some lines of a record. It reports those lines separately. Because Write has succeeded, the record
// enters the dedup set, and a redelivery does not store its good lines a second time.
type LineRejecter interface {
	// Refused returns the rejected lines of r, which must become dead letters. It is called for each record of a batch,
	// between Write and Flush. That includes duplicate records, because their dead letters may not have been stored the
	// first time.
	Refused(r *stream.Record) stream.FailedLines
}

// RejectedLines asks sink which lines of r it has rejected. It returns nil if sink is not a LineRejecter, so a wrapper
// around an arbitrary sink can use it to pass the call on.
func RejectedLines(sink stream.BufferedSink, r *stream.Record) stream.FailedLines {
	if s, ok := sink.(LineRejecter); ok {
		return s.Refused(r)
	}
	return nil
}
