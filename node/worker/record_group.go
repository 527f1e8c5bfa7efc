package worker

import (
	"bytes"
	"cmp"
	"context"
	"sync"

	"weir/internal/base/jsonl"
	"weir/internal/record/takeover"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/pool"
	"weir/stream"
)

// recordGroup collects records of a stream.Batch that are sent to a program or an endpoint together, which is cheaper
// than a call for each. Every record in it is a single line, and also a single JSON document if the role takes
// documents.
//
// The group also receives the results. Its methods To and Nack, which make up the interface pool.Results, take a record's
// index within the group, and pass the record's outputs and error on to the parent batch.
type recordGroup struct {
	parent    *stream.Batch
	docConfig *Document // how the role treats JSON documents; nil if records are arbitrary text
	role      string

	records []stream.Record // in the form in which the program receives them
	results []groupResult   // parallel to records
	// docs has the document of each record, into which the program's responses are merged if the role asks for that. It is
	// parallel to records, or empty if docConfig is nil.
	docs  []groupDocument
	texts docmerge.Block // parallel to docs, or empty without Document.Merge
}

// groupResult receives the outputs and the error of one record in a group.
type groupResult struct {
	emitter stream.Emitter
	index   int // index of the record in the parent batch
	err     error
}

var recordGroupPool = sync.Pool{New: func() any { return new(recordGroup) }}

func newRecordGroup(parent *stream.Batch, docConfig *Document, role string) *recordGroup {
	g := recordGroupPool.Get().(*recordGroup)
	g.parent, g.docConfig, g.role = parent, docConfig, role
	return g
}

// returnToPool makes the group, which must be empty, available for reuse.
func (g *recordGroup) returnToPool() {
	g.parent = nil
	recordGroupPool.Put(g)
}

// tryAdd adds record i of the parent batch to the group. It returns false if the record is a file or multi-line, or is
// not exactly one document that the role accepts. It also returns false for a blank record, such as one that was read
// from a Kafka message without a value.
func (g *recordGroup) tryAdd(ctx context.Context, i int) bool {
	r := &g.parent.Records[i]
	if r.IsFile() || jsonl.IsBlank(r.Body) || bytes.IndexByte(r.Body, '\n') >= 0 {
		return false
	}
	input, em := *r, g.parent.To(i)
	if g.docConfig != nil {
		var storage [1]*documentMerger
		docs, err := appendDocuments(storage[:0], r, g.docConfig, g.role)
		defer releaseDocuments(docs)
		if err != nil || len(docs) != 1 {
			return false
		}
		if input.Body, err = g.docConfig.request(ctx, docs[0], nil); err != nil {
			return false
		}
		g.addDocument(docs[0], r, em)
	}
	g.records = append(g.records, input)
	g.results = append(g.results, groupResult{emitter: em, index: i})
	return true
}

// groupFunc processes several records. Its error applies to all that have none of their own.
type groupFunc func(context.Context, []stream.Record, pool.Results) error

// flush passes the records to handle, and then empties the group. Each record that failed is nacked in the parent batch.
func (g *recordGroup) flush(ctx context.Context, handle groupFunc) {
	if len(g.records) == 0 {
		return
	}
	err := handle(ctx, g.records, g)
	for i, res := range g.results {
		if res.err = cmp.Or(res.err, err); res.err == nil && g.docConfig != nil {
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

// To returns the emitter for the outputs of record i of the group.
func (g *recordGroup) To(i int) stream.Emitter {
	if g.docConfig != nil && g.docConfig.Merge {
		return &g.docs[i]
	}
	return g.results[i].emitter
}

func (g *recordGroup) Nack(i int, err error) { g.results[i].err = err }

// ReturnUnstarted implements pool.Returner. The error keeps flush from emitting the record's document.
func (g *recordGroup) ReturnUnstarted(i int) {
	g.Nack(i, stream.Retry(0, takeover.ErrBusy))
	g.parent.ReturnUnstarted(g.results[i].index)
}
