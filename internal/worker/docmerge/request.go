package docmerge

// With the key body, a program gets only a part of each document. The request takes the document's place before anything
// else sees it, so batches and the response cache need no special case. A merge still uses the entire document.

import (
	"cmp"
	"context"

	"weir/internal/base/jsonl"
	"weir/internal/record/docbuffer"
	"weir/internal/worker/callfilter"
	"weir/stream"
)

// A requestBuilder is the compiled key body of a program.
type requestBuilder struct {
	filter *callfilter.Body
	picked []callfilter.PickedField // nil unless the filter only picks fields, whose bytes are then copied
	field  string                   // "" unless the filter is only this field, whose bytes are then the request, even if they are null
}

// WithBody returns a copy of d that builds each request by a filter, or d itself if the filter is empty. d may be nil.
func (d *Splitter) WithBody(text string) (*Splitter, error) {
	filter, err := callfilter.CompileBody(text)
	switch {
	case err != nil:
		return nil, &stream.ConfigError{Err: err}
	case filter == nil:
		return d, nil
	}
	extended := *cmp.Or(d, new(Splitter))
	extended.body = &requestBuilder{filter, callfilter.PickedFields(text), callfilter.SingleField(text)}
	return &extended, nil
}

// WithSentFields returns a copy of d for an endpoint that sends only some top-level fields of each document. The buffers in other
// fields then need no text. d may be nil.
func (d *Splitter) WithSentFields(sendsField func(name string) bool) *Splitter {
	if d == nil {
		return nil
	}
	limited := *d
	limited.sendsField = sendsField
	return &limited
}

// WithBuffers returns a copy of d whose requests may refer to buffers. d may be nil.
func (d *Splitter) WithBuffers() *Splitter {
	if d == nil {
		return nil
	}
	extended := *d
	extended.passesBuffers = true
	return &extended
}

// WithoutBody returns a copy of d whose requests are the entire documents, or nil if they are already. d may be nil.
func (d *Splitter) WithoutBody() *Splitter {
	if d == nil || d.body == nil {
		return nil
	}
	entire := *d
	entire.body = nil
	return &entire
}

// request returns the line that the program gets for a document. It may use the memory of scratch, which must be empty. An
// error of the filter is a stream.Poison.
func (d *Splitter) request(ctx context.Context, doc *documentMerger, scratch []byte) ([]byte, error) {
	request, isCopy := d.copyRequest(doc, scratch)
	switch {
	case !isCopy:
		return d.buildRequest(ctx, doc)
	case doc.buffers == nil || d.passesBuffers:
		return request, nil
	}
	return bufferText(request, doc.buffers, d.sendsField)
}

// copyRequest returns the request for a document, if that only copies the document or some of its fields.
func (d *Splitter) copyRequest(doc *documentMerger, scratch []byte) (request []byte, isCopy bool) {
	if d.body == nil {
		return jsonl.ToSingleLine(doc.text), true
	}
	isSingleField := d.body.field != "" && doc.fields.IndexOf(d.body.field) >= 0
	if !isSingleField && d.body.picked == nil {
		return nil, false
	}
	fields := &doc.fields
	if doc.mayBeNonFinite { // doc.fields has references instead.
		fields = new(jsonObject)
		fields.AddMembers(doc.text)
	}
	if isSingleField {
		return jsonl.ToSingleLine(fields.AppendValue(scratch, d.body.field)), true
	}
	return jsonl.ToSingleLine(d.body.appendPicked(scratch, fields.AppendValue)), true
}

// buildRequest runs the filter of the key body, which gets the fields that it reads as JSON.
func (d *Splitter) buildRequest(ctx context.Context, doc *documentMerger) (_ []byte, err error) {
	text, buffers := doc.text, doc.buffers
	if doc.mayBeNonFinite {
		text, buffers = referToNonFinite(text), docbuffer.Union(buffers, nonFiniteNumbers)
	}
	if buffers != nil {
		if text, err = bufferText(text, buffers, d.body.filter.MayRead); err != nil {
			return nil, err
		}
	}
	return d.body.filter.Build(ctx, text)
}

// bufferText returns a document with JSON in place of the buffers in the fields that needsText selects.
func bufferText(document []byte, buffers *docbuffer.Set, needsText func(field string) bool) ([]byte, error) {
	text, err := docbuffer.AppendTextOfFields(nil, document, buffers, needsText)
	if err != nil {
		return nil, stream.Poison(err)
	}
	return text, nil
}

// appendPicked appends the object with the picked fields. appendValue appends the JSON text of a field of the document.
func (b *requestBuilder) appendPicked(dst []byte, appendValue func(dst []byte, key string) []byte) []byte {
	separator := byte('{')
	for _, p := range b.picked {
		dst = append(append(append(dst, separator, '"'), p.Name...), `":`...)
		dst, separator = appendValue(dst, p.Field), ','
	}
	return append(dst, '}')
}
