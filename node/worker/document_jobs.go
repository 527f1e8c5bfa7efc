package worker

import (
	"bytes"
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/broker"
	"weir/internal/base/jsonl"
	"weir/stream"
)

// ofDocuments is the handler of a program that stays and gets documents. Records that are one document each go to the program together,
// so that it need not wait for weir after each answer.
type ofDocuments struct {
	*resident
	document *Document
	alone    handler      // It takes every other record.
	lineTook atomic.Int64 // nanoseconds for each document of the last group; 0: unknown
}

func newOfDocuments(s *resident, cfg Config) *ofDocuments {
	return &ofDocuments{resident: s, document: cfg.Document, alone: bypassed(cfg.Tombstones, documentCalls(cfg.Document, cfg.Role, s.one))}
}

// Handle gives the program the documents in their order.
func (h *ofDocuments) Handle(ctx context.Context, b *stream.Batch) error {
	g := spareGroups.Get().(*documentGroup)
	defer spareGroups.Put(g)
	g.of = b
	apart := b.HasEdge(stream.PortErr) // Then a line of stderr can be told to its document.
	for i := range b.Records {
		r := &b.Records[i]
		if r.IsFile() || bytes.IndexByte(r.Body, '\n') >= 0 || broker.IsTombstone(r.Body, r.Header) || !g.add(h, i) {
			h.send(ctx, g)
			if err := h.alone(ctx, *r, b.To(i)); err != nil {
				b.Nack(i, err)
			}
		} else if took := time.Duration(h.lineTook.Load()); apart || took == 0 || time.Duration(len(g.records)+1)*took > sharedJobTarget {
			h.send(ctx, g)
		}
	}
	h.send(ctx, g)
	return nil
}

// send returns when each record of a group is answered or nacked. Then the group is empty.
func (h *ofDocuments) send(ctx context.Context, g *documentGroup) {
	if len(g.records) == 0 {
		return
	}
	began := time.Now()
	err := h.resident.handle(ctx, g.records, g)
	h.lineTook.Store(int64(time.Since(began))/int64(len(g.records)) + 1)
	for i, c := range g.calls {
		if c.err = cmp.Or(c.err, err); c.err == nil {
			c.err = g.docs[i].end(ctx)
		}
		if c.err != nil {
			g.of.Nack(c.place, c.err)
		}
	}
	freeDocuments(g.docs)
	g.records, g.docs, g.calls = g.records[:0], g.docs[:0], g.calls[:0]
}

// documentGroup is records of a batch that the program gets together. Its slices have an element for each.
type documentGroup struct {
	of      *stream.Batch
	records []stream.Record // as the program gets them
	docs    []*document
	calls   []documentCall
}

var spareGroups = sync.Pool{New: func() any { return new(documentGroup) }}

// documentCall takes what comes of one record of a group.
type documentCall struct {
	to    stream.Emitter
	place int // in the batch
	err   error
}

// add takes record i of the batch, unless it is not one document that the role accepts.
func (g *documentGroup) add(h *ofDocuments, i int) bool {
	r := &g.of.Records[i]
	docs, err := appendDocuments(g.docs, r, h.document, h.role)
	if err != nil || len(docs) != len(g.docs)+1 {
		return false
	}
	doc := docs[len(g.docs)]
	g.docs, g.records = docs, append(g.records, *r)
	given := &g.records[len(g.records)-1].Out
	given.Body = jsonl.InLine(doc.text)
	g.calls = append(g.calls, documentCall{to: doc.begin(h.document, h.role, *given, r.Body, g.of.To(i)), place: i})
	return true
}

func (g *documentGroup) To(i int) stream.Emitter { return g.calls[i].to }

func (g *documentGroup) Nack(i int, err error) { g.calls[i].err = err }
