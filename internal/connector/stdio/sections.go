package stdio

import (
	"bytes"
	"context"
	"io"
	"slices"

	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/filedoc"
	"weir/stream"
)

// SectionOutput is a standard output whose reader, the Python package, decodes sections. The stdout sink then writes each
// document as a function would get it.
type SectionOutput struct {
	io.Writer
	Marker docbuffer.Marker // for typed values. A package of release 0.13.0 has none, and gets their JSON.
}

// sectionSink puts a section in front of each record that has buffers. internal/record/docbuffer defines the format.
type sectionSink struct {
	stream.Sink
	marker   docbuffer.Marker
	sections docbuffer.SectionWriter
}

// TakesBuffers implements docbuffer.Consumer.
func (s *sectionSink) TakesBuffers() bool { return true }

// ConsumesFileRefs implements fileref.Consumer.
func (s *sectionSink) ConsumesFileRefs() bool { return true }

func (s *sectionSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	records = slices.Clone(records)
	for i := range records {
		r := &records[i]
		if err := filedoc.Convert(ctx, r); err != nil {
			return err
		}
		if r.IsIndivisible() && jsonl.Valid(r.Body) {
			r.Body = jsonl.ToSingleLine(jsonl.Trim(r.Body))
		} else if r.IsFile() {
			r.Body = bytes.TrimSuffix(r.Body, []byte{'\n'})
		}
		r.Body, r.Header, r.Buffers = s.withSection(r.Body, r.Buffers), nil, nil // Each is now text, which gets a newline.
	}
	return s.Sink.Write(ctx, records, seen)
}

func (s *sectionSink) withSection(text []byte, buffers *docbuffer.Set) []byte {
	if s.marker == (docbuffer.Marker{}) {
		text = buffers.Untyped(text)
	} else if buffers.HasTypedValues() {
		text = s.marker.AppendForPipe(nil, text, buffers)
	}
	if buffers = buffers.UsedBy(text); buffers == nil {
		return text
	}
	line, body := s.sections.Encode(text, buffers)
	parts := [][]byte{line}
	for b := range buffers.All() {
		parts = append(parts, b.Data)
	}
	return slices.Concat(append(parts, body)...)
}
