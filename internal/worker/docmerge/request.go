package docmerge

// With the key body, a program gets only a part of each document. The request takes the document's place before anything
// else sees it, so batches and the response cache need no special case. A merge still uses the entire document.

import (
	"cmp"
	"context"

	"weir/internal/base/jsonl"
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
	if d.body == nil {
		return jsonl.ToSingleLine(doc.text), nil
	}
	isSingleField := d.body.field != "" && doc.fields.IndexOf(d.body.field) >= 0
	switch copiesBytes := isSingleField || d.body.picked != nil; {
	case !copiesBytes && doc.mayBeNonFinite:
		return d.body.filter.Build(ctx, nonFiniteToNull(doc.text))
	case !copiesBytes:
		return d.body.filter.Build(ctx, doc.text)
	}
	fields := &doc.fields
	if doc.mayBeNonFinite { // doc.fields has null instead.
		fields = new(jsonObject)
		fields.AddMembers(doc.text)
	}
	if isSingleField {
		return jsonl.ToSingleLine(fields.AppendValue(scratch, d.body.field)), nil
	}
	return jsonl.ToSingleLine(d.body.appendPicked(scratch, fields.AppendValue)), nil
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
