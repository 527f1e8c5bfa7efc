package docmerge

import (
	"context"
	"sync"

	"weir/stream"
)

// groupDocument is the emitter that merges the responses to one document of a Group. It has the same effect as a
// documentMerger, but keeps only the document's text, since a thousand parsed documents would not fit into the CPU's cache.
// The usual response has only new fields, and is appended to that text. For any other, the document is parsed again.
type groupDocument struct {
	stream.Emitter
	group          *Group
	index          int        // in the group
	input          stream.Out // the record as it arrived
	isAppendable   bool       // group.texts has the document, and no rule of the role needs its fields
	awaitsResponse bool       // Document.Merge is set, and nothing has been emitted yet
}

// appendScratch is pooled, because the readers of several processes may merge the documents of one group.
type appendScratch struct {
	response jsonObject
	output   []byte
}

var appendScratchPool = sync.Pool{New: func() any { return new(appendScratch) }}

// addDocument appends the groupDocument for doc, which was parsed from r. em receives its outputs.
func (g *Group) addDocument(doc *documentMerger, r *stream.Record, em stream.Emitter) {
	d := g.splitter
	annotator, _ := em.(stream.Annotator)
	_, feedsMerge := annotationCapacity(annotator)
	if d.Merge {
		g.texts.Add(&doc.fields, doc.text)
	}
	g.docs = append(g.docs, groupDocument{
		Emitter: em, group: g, index: len(g.docs), input: r.Out, awaitsResponse: d.Merge,
		isAppendable: d.Under == "" && !d.ProtectsFields && !doc.mayBeNonFinite && !feedsMerge,
	})
}

func (d *groupDocument) Emit(ctx context.Context, o stream.Out) error {
	if d.isAppendable && o.Port == "" {
		scratch := appendScratchPool.Get().(*appendScratch)
		defer appendScratchPool.Put(scratch)
		response, texts := &scratch.response, &d.group.texts
		if response.Reset(); response.TryAddMembers(o.Body) && texts.CanAppend(d.index, response) {
			scratch.output = texts.AppendWithFields(scratch.output[:0], d.index, response)
			o.Body, d.awaitsResponse = scratch.output, false
			return d.Emitter.Emit(ctx, o)
		}
	}
	return d.withMerger(func(doc *documentMerger) error { return doc.Emit(ctx, o) })
}

func (d *groupDocument) EmitBatch(ctx context.Context, outs []stream.Out) error {
	return d.withMerger(func(doc *documentMerger) error { return doc.EmitBatch(ctx, outs) })
}

// finish emits the document unchanged if there was no response to merge into it.
func (d *groupDocument) finish(ctx context.Context) error {
	if !d.awaitsResponse {
		return nil
	}
	return d.withMerger(func(doc *documentMerger) error { return doc.finish(ctx) })
}

// withMerger parses the document again, and calls use with a documentMerger that stands in for d.
func (d *groupDocument) withMerger(use func(*documentMerger) error) error {
	var storage [1]*documentMerger
	docs, err := appendDocuments(storage[:0], &stream.Record{Out: d.input}, d.group.splitter)
	if err != nil {
		return err
	}
	doc := docs[0]
	defer doc.release()
	doc.emitterForResponses(d.group.splitter, d.input, d.input.Body, d.Emitter)
	doc.awaitsResponse = d.awaitsResponse
	err = use(doc)
	d.awaitsResponse = doc.awaitsResponse
	return err
}
