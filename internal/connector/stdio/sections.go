package stdio

import (
	"context"
	"io"
	"slices"

	"weir/internal/record/docbuffer"
	"weir/stream"
)

// SectionOutput is a standard output whose reader, the Python package, decodes sections. The stdout sink then passes on bytes
// and arrays as they are, and does not turn them into text.
type SectionOutput struct{ io.Writer }

// sectionSink puts a section in front of each record that has buffers. internal/record/docbuffer defines the format.
type sectionSink struct {
	stream.Sink
	sections docbuffer.SectionWriter
}

// TakesBuffers implements docbuffer.Consumer.
func (s *sectionSink) TakesBuffers() bool { return true }

func (s *sectionSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	records = slices.Clone(records)
	for i := range records {
		r := &records[i]
		buffers := r.Buffers.UsedBy(r.Body)
		if buffers == nil {
			continue
		}
		line, body := s.sections.Encode(r.Body, buffers)
		parts := [][]byte{line}
		for b := range buffers.All() {
			parts = append(parts, b.Data)
		}
		r.Body, r.Buffers = slices.Concat(append(parts, body)...), nil
	}
	return s.Sink.Write(ctx, records, seen)
}
