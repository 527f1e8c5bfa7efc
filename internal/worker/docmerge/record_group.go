package docmerge

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/stream"
)

// Group collects records of a stream.Batch that are sent to a program or an endpoint together, which is cheaper
// than a call for each. Every record in it is a single line, and also a single JSON document if the role takes
// documents.
//
// The group also receives the results. Its methods To and Nack, which make up the interface pool.Results, take a record's
// index within the group, and pass the record's outputs and error on to the parent batch.
type Group struct {
	parent   *stream.Batch
	splitter *Splitter // how the role treats JSON documents; nil if records are arbitrary text

	records []stream.Record // in the form in which the program receives them
	results []groupResult   // parallel to records
	// docs has the document of each record, into which the program's responses are merged if the role asks for that. It is
	// parallel to records, or empty if splitter is nil.
	docs  []groupDocument
	texts documentTexts // parallel to docs, or empty without Document.Merge
	shape objectShape   // of the last document in docs that was parsed

	requests []byte // the memory of the requests that addMatchedDocument has built
}

// groupResult receives the error of one record in a group.
type groupResult struct {
	index int // index of the record in the parent batch
	err   error
}

var recordGroupPool = sync.Pool{New: func() any { return new(Group) }}

// NewGroup returns an empty group for records of parent. splitter may be nil.
func NewGroup(parent *stream.Batch, splitter *Splitter) *Group {
	g := recordGroupPool.Get().(*Group)
	g.parent, g.splitter = parent, splitter
	return g
}

// Release makes the group, which must be empty, available for reuse.
func (g *Group) Release() {
	g.parent = nil
	recordGroupPool.Put(g)
}

// TryAdd adds record i of the parent batch to the group. It returns false if the record is a file or multi-line, or is
// not exactly one document that the role accepts. It also returns false for a blank record, such as one that was read
// from a Kafka message without a value.
func (g *Group) TryAdd(ctx context.Context, i int) bool {
	r := &g.parent.Records[i]
	request := bytes.TrimSuffix(r.Body, []byte{'\r'})
	switch {
	case r.IsFile():
		return false
	case (r.Buffers == nil || g.splitter != nil && g.splitter.passesBuffers) && g.shape.Matches(request):
		request = g.addMatchedDocument(i, request)
	case jsonl.IsBlank(r.Body) || bytes.IndexByte(r.Body, '\n') >= 0:
		return false
	case g.splitter == nil:
		request = r.Body
	default:
		var err error
		if request, err = g.parseAndAddDocument(ctx, i); err != nil {
			return false
		}
	}
	g.records = append(g.records, *r)
	g.records[len(g.records)-1].Body = request
	g.results = append(g.results, groupResult{index: i})
	return true
}

// addMatchedDocument adds text, the document of record i of the parent batch, and returns its request.
func (g *Group) addMatchedDocument(i int, text []byte) (request []byte) {
	if g.splitter.Merge {
		g.texts.AddMatched(&g.shape, text)
	}
	g.addDocument(i, false)
	if g.splitter.body == nil {
		return text
	}
	start := len(g.requests)
	g.requests = g.splitter.body.appendPicked(g.requests, func(dst []byte, key string) []byte {
		return g.shape.AppendValue(dst, text, key)
	})
	return slices.Clip(g.requests[start:])
}

// parseAndAddDocument adds the only document of record i of the parent batch, and returns its request.
func (g *Group) parseAndAddDocument(ctx context.Context, i int) (request []byte, _ error) {
	var storage [1]*documentMerger
	docs, err := appendDocuments(storage[:0], &g.parent.Records[i], g.splitter)
	defer releaseDocuments(docs)
	if err != nil || len(docs) != 1 {
		return nil, ErrNeedsSingleLines
	}
	doc := docs[0]
	if request, err = g.splitter.request(ctx, doc, nil); err != nil {
		return nil, err
	}
	if g.splitter.Merge {
		g.texts.Add(&doc.fields, doc.text)
	}
	if body := g.splitter.body; body == nil || body.picked != nil && body.field == "" { // Any other body needs the parsed fields.
		g.shape.Adopt(&doc.fields)
	}
	g.addDocument(i, doc.mayBeNonFinite)
	return request, nil
}

// SendFunc processes several records. Its error applies to all that have none of their own.
type SendFunc func(context.Context, []stream.Record, pool.Results) error

// Flush passes the records to handle, and then empties the group. Each record that failed is nacked in the parent batch.
func (g *Group) Flush(ctx context.Context, handle SendFunc) {
	if len(g.records) == 0 {
		return
	}
	err := handle(ctx, g.records, g)
	for i, res := range g.results {
		if res.err = cmp.Or(res.err, err); res.err == nil && g.splitter != nil {
			res.err = g.docs[i].finish(ctx) // emits the document unchanged if it got no response to merge
		}
		if res.err != nil {
			g.parent.Nack(res.index, res.err)
		}
	}
	g.texts.Reset()
	g.shape.Reset()
	if g.requests = g.requests[:0]; cap(g.requests) > proc.MaxRetainedBufferBytes {
		g.requests = nil
	}
	clear(g.records)
	clear(g.docs)
	clear(g.results)
	g.records, g.docs, g.results = g.records[:0], g.docs[:0], g.results[:0]
}

// Len returns the number of records in the group.
func (g *Group) Len() int { return len(g.records) }

// Input returns record i of the group as it arrived.
func (g *Group) Input(i int) stream.Record { return g.parent.Records[g.results[i].index] }

// Err returns the error with which record i of the group was nacked, or nil.
func (g *Group) Err(i int) error { return g.results[i].err }

// EmitResult emits the buffered result of record i immediately, so that a document without a response keeps its place among
// the outputs. Such a document gets the headers of input, which replaces Input(i).
func (g *Group) EmitResult(ctx context.Context, p *callee.Role, i int, input *stream.Record, result *callee.Buffer) error {
	if g.splitter != nil {
		g.docs[i].header = input.Header
	}
	err := result.EmitTo(ctx, g.To(i))
	if err == nil && g.splitter != nil {
		err = g.docs[i].finish(ctx)
	}
	if err != nil {
		return err
	}
	return p.EmitStderr(ctx, &result.Stderr, input, g.To(i))
}

// To returns the emitter for the outputs of record i of the group.
func (g *Group) To(i int) stream.Emitter {
	if g.splitter != nil && g.splitter.Merge {
		return &g.docs[i]
	}
	return g.parent.To(g.results[i].index)
}

// Nack fails record i of the group.
func (g *Group) Nack(i int, err error) { g.results[i].err = err }

// Finish implements pool.Settler.
func (g *Group) Finish(ctx context.Context, i int) {
	result := &g.results[i]
	if result.err == nil && g.splitter != nil {
		result.err = g.docs[i].finish(ctx)
	}
	if result.err == nil {
		g.parent.Finish(ctx, result.index)
	}
}

// ReturnUnstarted implements pool.Settler. The error keeps Flush from emitting the record's document.
func (g *Group) ReturnUnstarted(i int) {
	g.Nack(i, stream.Retry(0, takeover.ErrBusy))
	g.parent.ReturnUnstarted(g.results[i].index)
}
