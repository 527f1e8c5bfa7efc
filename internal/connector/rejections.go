package connector

import (
	"bytes"
	"context"
	"slices"

	"weir/stream"
)

// A RejectFunc returns the lines of a record that a sink would reject on its own, without contacting its server or its
// disk. Tests, dry runs and the simulator replace real sinks with stubs, and use it to produce the same dead letters as
// a real run.
//
// A RejectFunc stores nothing, and is called by one goroutine at a time. A record that is rejected as a whole is
// reported as a single line.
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

// RejectLines returns the lines of a record that fail check.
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

func (s rejectingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	var failed stream.FailedLines
	for i := 0; i < len(records) && failed == nil; i++ {
		failed = s.reject(&records[i])
	}
	switch {
	case failed == nil:
		return s.Sink.Write(ctx, records, seen)
	// A stream.Poison error marks bad input, which becomes a dead letter. For a batch of several records, the caller
	// bisects the batch and calls Write again, until it finds the bad record. A single record that was rejected as a whole
	// has no other lines to write.
	case len(records) > 1, len(failed[0].Body) == len(records[0].Body):
		return stream.Poison(failed[0].Err)
	}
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
// it cannot store some lines of a record. The record then enters the dedup set, so its other lines are stored exactly
// once.
type LineRejecter interface {
	// Refused returns the rejected lines of r, which must become dead letters. It is called for each record of a batch,
	// between Write and Flush. That includes duplicate records, because their dead letters may not have been stored the
	// first time.
	Refused(r *stream.Record) stream.FailedLines
}

// RejectedLines calls sink.Refused if sink is a LineRejecter, and otherwise returns nil. It is for wrappers around
// arbitrary sinks.
func RejectedLines(sink stream.BufferedSink, r *stream.Record) stream.FailedLines {
	if s, ok := sink.(LineRejecter); ok {
		return s.Refused(r)
	}
	return nil
}
