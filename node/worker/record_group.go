package worker

import (
	"bytes"
	"cmp"
	"context"
	"sync"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// recordGroup collects records of a stream.Batch that are sent to a program or an endpoint together, which is cheaper
// than a call for each. Every record in it is a single line, and also a single JSON document if the role takes
// documents. The group is also the resultBatch that receives each record's outputs and error by index, and it maps those
// back to the parent batch.
type recordGroup struct {
	parent   *stream.Batch
	document *Document // how the role treats JSON documents; nil if records are arbitrary text
	role     string

	records []stream.Record   // in the form in which the program receives them
	results []groupResult     // parallel to records
	docs    []*documentMerger // each merges the responses into its document; parallel to records, or empty if document is nil
}

// groupResult receives the outputs and the error of one record in a group.
type groupResult struct {
	emitter stream.Emitter
	index   int // index of the record in the parent batch
	err     error
}

var recordGroupPool = sync.Pool{New: func() any { return new(recordGroup) }}

func newRecordGroup(parent *stream.Batch, d *Document, role string) *recordGroup {
	g := recordGroupPool.Get().(*recordGroup)
	g.parent, g.document, g.role = parent, d, role
	return g
}

// returnToPool makes the group, which must be empty, available for reuse.
func (g *recordGroup) returnToPool() {
	g.parent = nil
	recordGroupPool.Put(g)
}

// tryAdd adds record i of the parent batch to the group. It returns false if the record is a file, blank or multi-line,
// or is not exactly one document that the role accepts.
func (g *recordGroup) tryAdd(i int) bool {
	r := &g.parent.Records[i]
	if r.IsFile() || jsonl.IsBlank(r.Body) || bytes.IndexByte(r.Body, '\n') >= 0 { // a Kafka message without a value is blank too
		return false
	}
	input, em := *r, g.parent.To(i)
	if g.document != nil {
		docs, err := appendDocuments(g.docs, r, g.document, g.role)
		if err != nil || len(docs) != len(g.docs)+1 {
			return false
		}
		doc := docs[len(g.docs)]
		g.docs = docs
		input.Body = jsonl.ToSingleLine(doc.text)
		em = doc.emitterForResponses(g.document, g.role, input.Out, r.Body, em)
	}
	g.records = append(g.records, input)
	g.results = append(g.results, groupResult{emitter: em, index: i})
	return true
}

// flush passes the records to handle, nacks those that failed in the parent batch, and empties the group.
func (g *recordGroup) flush(ctx context.Context, handle func(context.Context, []stream.Record, resultBatch) error) {
	if len(g.records) == 0 {
		return
	}
	err := handle(ctx, g.records, g)
	for i, res := range g.results {
		if res.err = cmp.Or(res.err, err); res.err == nil && g.document != nil {
			res.err = g.docs[i].finish(ctx) // emits the document unchanged if it got no response to merge
		}
		if res.err != nil {
			g.parent.Nack(res.index, res.err)
		}
	}
	releaseDocuments(g.docs)
	clear(g.records)
	clear(g.docs)
	clear(g.results)
	g.records, g.docs, g.results = g.records[:0], g.docs[:0], g.results[:0]
}

// To returns the emitter for the outputs of record i of the group.
func (g *recordGroup) To(i int) stream.Emitter { return g.results[i].emitter }

func (g *recordGroup) Nack(i int, err error) { g.results[i].err = err }
