package text

// This file gives typed values to the records of Parquet files. See package rowtype.

import (
	"weir/internal/record/rowtype"
	"weir/stream"
)

// WithTypedValues returns c for a source with typed columns, which then marks their values if some role downstream can use them.
func WithTypedValues(c Config, areUsed bool) Config {
	c.marksTypes = areUsed
	return c
}

// MarksTypes returns the value that was passed to WithTypedValues.
func MarksTypes(c Config) bool { return c.marksTypes }

// A TypedSource is a Source that may read Parquet.
type TypedSource interface {
	// AppendRowTypes appends a span for each file that has unconsumed bytes, in their order. The last one may have any size.
	AppendRowTypes([]rowtype.Span) []rowtype.Span
}

// markTypes marks the values of out, which has the rows of the next n pending bytes.
func (r *Reader) markTypes(out *stream.Out, n int) {
	if r.typedSource == nil {
		return
	}
	switch r.spans = r.typedSource.AppendRowTypes(r.spans[:0]); {
	case len(r.spans) == 0:
	case r.spans[0].Bytes >= n: // Only the body of a single file may differ from the pending bytes.
		out.Body, out.Buffers = r.spans[0].Row.Mark(out.Body, out.Buffers)
	default:
		out.Body, out.Buffers = rowtype.MarkSpans(r.spans, out.Body, out.Buffers)
	}
}
