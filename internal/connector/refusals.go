package connector

import (
	"bytes"
	"context"
	"slices"

	"weir/stream"
)

// RejectFunc tells which lines of a record a sink would refuse without asking its server or its disk. It stores nothing, and one goroutine
// at a time calls it. A record that is refused as a whole is one line.
type RejectFunc func(*stream.Record) stream.FailedLines

// RejectWholeRecord returns the Refusals of a sink that takes or refuses each record as a whole.
func RejectWholeRecord(check func(*stream.Record) error) RejectFunc {
	return func(r *stream.Record) stream.FailedLines {
		if err := check(r); err != nil {
			return stream.FailedLines{{Body: r.Body, Err: err}}
		}
		return nil
	}
}

// RejectLines returns the lines of a record that fail a check.
func RejectLines(r *stream.Record, check func(line []byte) error) (failed stream.FailedLines) {
	for i, line := range bytes.Split(r.Body, newline) {
		if err := check(line); err != nil {
			failed = append(failed, stream.FailedLine{Index: i, Body: line, Err: err})
		}
	}
	return failed
}

var newline = []byte{'\n'}

// WrapStub returns a sink that gives up the refused lines as the real sink would, and writes the others to a stand-in. A nil Refusals
// refuses nothing.
func (refusals RejectFunc) WrapStub(standIn stream.Sink) stream.Sink {
	if refusals == nil {
		return standIn
	}
	return guarded{standIn, refusals}
}

type guarded struct {
	stream.Sink
	refusals RejectFunc
}

func (g guarded) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	var failed stream.FailedLines
	for i := 0; i < len(records) && failed == nil; i++ {
		failed = g.refusals(&records[i])
	}
	switch {
	case failed == nil:
		return g.Sink.Write(ctx, records, seen)
	case len(records) > 1, len(failed[0].Body) == len(records[0].Body): // Smaller Writes find the record.
		return stream.Poison(failed[0].Err)
	}
	rest, lines := records[0], bytes.Split(records[0].Body, newline)
	for _, l := range failed {
		lines[l.Index] = nil
	}
	if lines = slices.DeleteFunc(lines, func(line []byte) bool { return line == nil }); len(lines) > 0 {
		rest.Body = bytes.Join(lines, newline)
		if err := g.Sink.Write(ctx, []stream.Record{rest}, seen); err != nil {
			return err
		}
	}
	return stream.Poison(failed)
}
