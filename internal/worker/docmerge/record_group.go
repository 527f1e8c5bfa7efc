package docmerge

import (
	"bytes"
	"cmp"
	"context"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/pool"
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
	// parallel to records, or empty if docConfig is nil.
	docs  []groupDocument
	texts documentTexts // parallel to docs, or empty without Document.Merge
}

// groupResult receives the outputs and the error of one record in a group.
type groupResult struct {
	emitter stream.Emitter
	index   int // index of the record in the parent batch
	err     error
}

var recordGroupPool = sync.Pool{New: func() any { return new(Group) }}

// NewGroup returns an empty group for records of parent. docConfig may be nil.
func NewGroup(parent *stream.Batch, docConfig *Splitter) *Group {
	g := recordGroupPool.Get().(*Group)
	g.parent, g.splitter = parent, docConfig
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
	if r.IsFile() || jsonl.IsBlank(r.Body) || bytes.IndexByte(r.Body, '\n') >= 0 {
		return false
	}
	input, em := *r, g.parent.To(i)
	if g.splitter != nil {
		var storage [1]*documentMerger
		docs, err := appendDocuments(storage[:0], r, g.splitter)
		defer releaseDocuments(docs)
		if err != nil || len(docs) != 1 {
			return false
		}
		if input.Body, err = g.splitter.request(ctx, docs[0], nil); err != nil {
			return false
		}
		g.addDocument(docs[0], r, em)
	}
	g.records = append(g.records, input)
	g.results = append(g.results, groupResult{emitter: em, index: i})
	return true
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
		g.docs[i].input.Header = input.Header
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
	return g.results[i].emitter
}

// Nack fails record i of the group.
func (g *Group) Nack(i int, err error) { g.results[i].err = err }

// ReturnUnstarted implements pool.Returner. The error keeps Flush from emitting the record's document.
func (g *Group) ReturnUnstarted(i int) {
	g.Nack(i, stream.Retry(0, takeover.ErrBusy))
	g.parent.ReturnUnstarted(g.results[i].index)
}
