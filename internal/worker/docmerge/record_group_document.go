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
	index          int               // in the group
	header         map[string]string // for the document if it has no response
	isAppendable   bool              // group.texts has the document, and no rule of the role needs its fields
	awaitsResponse bool              // Document.Merge is set, and nothing has been emitted yet
}

// appendScratch is pooled, because the readers of several processes may merge the documents of one group.
type appendScratch struct {
	shape    objectShape // of the last response that was parsed
	response jsonObject
	output   []byte
}

var appendScratchPool = sync.Pool{New: func() any { return new(appendScratch) }}

// addDocument appends the groupDocument for record i of the parent batch.
func (g *Group) addDocument(i int, mayBeNonFinite bool) {
	d, em := g.splitter, g.parent.To(i)
	annotator, _ := em.(stream.Annotator)
	_, feedsMerge := annotationCapacity(annotator)
	g.docs = append(g.docs, groupDocument{
		Emitter: em, group: g, index: len(g.docs), header: g.parent.Records[i].Header, awaitsResponse: d.Merge,
		isAppendable: d.Under == "" && !d.ProtectsFields && !mayBeNonFinite && !feedsMerge,
	})
}

func (d *groupDocument) Emit(ctx context.Context, o stream.Out) error {
	if d.isAppendable && o.Port == "" {
		scratch := appendScratchPool.Get().(*appendScratch)
		defer appendScratchPool.Put(scratch)
		if scratch.merge(&d.group.texts, d.index, o.Body) {
			o.Body, d.awaitsResponse = scratch.output, false
			return d.Emitter.Emit(ctx, o)
		}
	}
	return d.withMerger(func(doc *documentMerger) error { return doc.Emit(ctx, o) })
}

// merge sets s.output to document i, followed by the fields of response. It reports false if that is not the merged document.
func (s *appendScratch) merge(texts *documentTexts, i int, response []byte) bool {
	if s.shape.Matches(response) {
		if !texts.CanAppend(i, s.shape.members) {
			return false
		}
		s.output = texts.AppendWithMatched(s.output[:0], i, &s.shape, response)
		return true
	}
	s.response.Reset()
	if hasLineBreak(response) || !s.response.TryAddMembers(response) || !texts.CanAppend(i, s.response.members) {
		return false
	}
	s.shape.Adopt(&s.response)
	s.output = texts.AppendWithFields(s.output[:0], i, &s.response)
	return true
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
	input := d.group.Input(d.index).Out
	input.Header = d.header
	docs, err := appendDocuments(storage[:0], &stream.Record{Out: input}, d.group.splitter)
	if err != nil {
		return err
	}
	doc := docs[0]
	defer doc.release()
	doc.emitterForResponses(d.group.splitter, input, input.Body, d.Emitter)
	doc.awaitsResponse = d.awaitsResponse
	err = use(doc)
	d.awaitsResponse = doc.awaitsResponse
	return err
}
