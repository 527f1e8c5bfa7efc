package handlercall

// A document with buffers crosses a link as one marked record (package docbuffer). This file is the one place where such a record
// meets a handler:
//
//   - Before a call, OpenRecords unpacks it. A handler that takes no buffers gets the document as plain JSON instead.
//   - An emitter packs each output with the buffers to which it refers, which are its own or those of its input.
//
// A handler that only moves fields therefore passes buffers on, and one that knows nothing about them never sees a reference.

import (
	"bytes"
	"context"
	"fmt"

	"github.com/zeebo/xxh3"

	"weir/internal/record/docbuffer"
	"weir/stream"
	"weir/stream/internal/recordconv"
)

// OpenRecords brings the records into the form in which the handler gets them, and sets their ID.Sum. A line that the handler
// cannot get becomes a dead letter. An error applies to the entire batch.
func (b *Batch) OpenRecords(ctx context.Context) error {
	if err := b.outlet.CheckInputTypes(); err != nil {
		return err
	}
	for i := range b.Records {
		r := &b.Records[i]
		r.ID.Sum = xxh3.Hash(r.Body)
		for k := range r.Parts {
			if err := b.openPart(&r.Parts[k]); err != nil {
				return stream.Poison(err)
			}
		}
		if r.Header == nil || r.Header[docbuffer.Header] == "" {
			continue
		}
		packed := r.Body
		if r.Body, r.Header, r.Buffers = docbuffer.Unpack(r.Body, r.Header); r.Buffers == nil {
			continue
		}
		if b.emitters[i].packedInput, b.hasPackedInput = packed, true; !b.role.TakesBuffers {
			b.convertToText(ctx, i)
		} else if r.Buffers.HasTypedValues() {
			r.ID.Sum = docbuffer.Sum(packed, r.Body, r.Buffers)
		}
	}
	return nil
}

func (b *Batch) openPart(part *stream.Record) error {
	if part.Body, part.Header, part.Buffers = docbuffer.Unpack(part.Body, part.Header); part.Buffers == nil || b.role.TakesBuffers {
		return nil
	}
	text, err := docbuffer.AppendText(nil, part.Body, part.Buffers)
	if err != nil {
		return fmt.Errorf("in the result of role %s, %w", part.From, err)
	}
	part.Body, part.Buffers = text, nil
	return nil
}

// convertToText replaces the references of record i by JSON. The record then has the ID that it would have had if that text had been
// sent, so that journals, sinks and endpoints recognize it in either form.
func (b *Batch) convertToText(ctx context.Context, i int) {
	r := &b.Records[i]
	if content := r.Buffers.Lookup(r.Body); content != nil && content.Kind == docbuffer.Bytes && r.IsFile() {
		// A function has returned plain bytes for a file. Like the output of a program, they are its new content.
		r.Body, r.Buffers, r.ID.Sum = content.Data, nil, xxh3.Hash(content.Data)
		return
	}
	var text []byte
	var convertedLines [][]byte
	for index, line := range bytes.Split(r.Body, []byte{'\n'}) {
		converted, err := docbuffer.AppendText(text, line, r.Buffers)
		if err == nil {
			text, convertedLines = append(converted, '\n'), append(convertedLines, line)
		} else if b.PoisonLine(ctx, i, stream.FailedLine{Index: index, Body: line, Err: err}) != nil {
			break
		}
	}
	if b.emitters[i].hasNoText = text == nil || b.IsNacked(i); text != nil {
		buffers := r.Buffers
		r.Body, r.Buffers = text[:len(text)-1], nil
		r.ID.Sum = xxh3.Hash(r.Body)
		if b.role.IsSink {
			r.Buffers = buffers.AfterConversion(convertedLines)
		}
	}
}

// HasNoText reports whether nothing of record i is left for the handler, because OpenRecords has failed all its lines.
func (b *Batch) HasNoText(i int) bool { return i < len(b.emitters) && b.emitters[i].hasNoText }

// HasBuffers reports whether some record has arrived with buffers.
func (b *Batch) HasBuffers() bool { return b.hasPackedInput }

// Received returns record i in the form in which it has arrived.
func (b *Batch) Received(i int) stream.Record {
	r := b.Records[i]
	if packed := b.emitters[i].packedInput; packed != nil {
		r.Body, r.Header, r.Buffers = packed, docbuffer.Mark(r.Header), nil
	}
	return r
}

// resolveBuffers sets o.Buffers to exactly the buffers to which o refers, and removes a mark that the handler has set.
func (e *Emitter) resolveBuffers(o *stream.Out) error {
	input := &e.batch.Records[e.index]
	if o.Header = docbuffer.Unmark(o.Header); o.Buffers == nil && input.Buffers == nil && input.Parts == nil {
		return nil
	}
	o.Buffers = docbuffer.Union(o.Buffers.UsedBy(o.Body), input.Buffers.UsedBy(o.Body))
	for k := range input.Parts {
		o.Buffers = docbuffer.Union(o.Buffers, input.Parts[k].Buffers.UsedBy(o.Body))
	}
	return e.batch.outlet.PrepareBuffers(o)
}

// packAll returns outs as they are sent. It does not modify outs.
func (e *Emitter) packAll(outs []stream.Out) ([]stream.Out, error) {
	if e.closed { // The input may be gone.
		return nil, stream.ErrClosed
	}
	packed := outs
	for i := range outs {
		o := outs[i]
		if err := e.resolveBuffers(&o); err != nil {
			return nil, err
		}
		if o.Buffers == nil && outs[i].Buffers == nil && len(o.Header) == len(outs[i].Header) && len(o.Body) == len(outs[i].Body) {
			continue
		}
		if &packed[0] == &outs[0] {
			packed = append([]stream.Out(nil), outs...)
		}
		packed[i] = recordconv.Pack(o)
	}
	return packed, nil
}
