package worker

import (
	"bytes"
	"cmp"
	"context"
	"sync"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// lineGroup is records of a batch that a program or an endpoint gets together. Each is one line, and one document if the role takes these.
type lineGroup struct {
	of       *stream.Batch
	document *Document // nil: records are any text
	role     string

	records []stream.Record // They are as the program gets them.
	calls   []groupCall     // It has an element for each record,
	docs    []*document     // and so has this, unless document is nil.
}

// groupCall takes what comes of one record of a group.
type groupCall struct {
	to    stream.Emitter
	place int // in the batch
	err   error
}

var spareGroups = sync.Pool{New: func() any { return new(lineGroup) }}

func newLineGroup(of *stream.Batch, d *Document, role string) *lineGroup {
	g := spareGroups.Get().(*lineGroup)
	g.of, g.document, g.role = of, d, role
	return g
}

// free ends the use of an empty group.
func (g *lineGroup) free() {
	g.of = nil
	spareGroups.Put(g)
}

// add takes record i of the batch. It reports false for any other kind of record, and for a document that the role refuses.
func (g *lineGroup) add(i int) bool {
	r := &g.of.Records[i]
	if r.IsFile() || jsonl.IsBlank(r.Body) || bytes.IndexByte(r.Body, '\n') >= 0 { // A tombstone is blank too.
		return false
	}
	given, to := *r, g.of.To(i)
	if g.document != nil {
		docs, err := appendDocuments(g.docs, r, g.document, g.role)
		if err != nil || len(docs) != len(g.docs)+1 {
			return false
		}
		doc := docs[len(g.docs)]
		g.docs = docs
		given.Body = jsonl.ToSingleLine(doc.text)
		to = doc.begin(g.document, g.role, given.Out, r.Body, to)
	}
	g.records = append(g.records, given)
	g.calls = append(g.calls, groupCall{to: to, place: i})
	return true
}

// send gives the records to handle, and passes on how each has ended. Then the group is empty.
func (g *lineGroup) send(ctx context.Context, handle func(context.Context, []stream.Record, batch) error) {
	if len(g.records) == 0 {
		return
	}
	err := handle(ctx, g.records, g)
	for i, c := range g.calls {
		if c.err = cmp.Or(c.err, err); c.err == nil && g.document != nil {
			c.err = g.docs[i].end(ctx)
		}
		if c.err != nil {
			g.of.Nack(c.place, c.err)
		}
	}
	freeDocuments(g.docs)
	clear(g.records)
	clear(g.docs)
	clear(g.calls)
	g.records, g.docs, g.calls = g.records[:0], g.docs[:0], g.calls[:0]
}

func (g *lineGroup) To(i int) stream.Emitter { return g.calls[i].to }

func (g *lineGroup) Nack(i int, err error) { g.calls[i].err = err }
