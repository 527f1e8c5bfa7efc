package worker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"weir/stream"
)

// waryDocuments is how many documents a program of mode line gets one by one after a failure. A group that fails is repeated whole, which
// must stay rare.
const waryDocuments = 10_000

// blindLineMax is the time for a document from which they go one by one, unless it is known when the program has finished them. A slower
// program may wait for something, and then looks finished.
const blindLineMax = time.Millisecond

// ofDocuments is the handler of a program that stays and gets documents. Records that are one document each go to the program together,
// so that it need not wait for weir after each answer.
type ofDocuments struct {
	*resident
	document *Document
	other    handler      // It takes every other record.
	lineTook atomic.Int64 // nanoseconds for each document of the last group; 0: unknown
	wary     atomic.Int64 // So many more documents go one by one.
}

func newOfDocuments(s *resident, cfg Config) *ofDocuments {
	return &ofDocuments{resident: s, document: cfg.Document, other: bypassed(cfg.Tombstones, documentCalls(cfg.Document, cfg.Role, s.one))}
}

// Handle gives the program the documents in their order.
func (h *ofDocuments) Handle(ctx context.Context, b *stream.Batch) error {
	g := newLineGroup(b, h.document, h.role)
	defer g.free()
	answer := h.handle
	if h.alone {
		answer = func(ctx context.Context, _ []stream.Record, _ batch) error { return h.answerLines(ctx, g) }
	}
	heard := b.HasEdge(stream.PortErr) // Then each line of stderr must go with its own document.
	for i := range b.Records {
		r := &b.Records[i]
		single := h.alone && (heard || h.distrusts(r))
		if single {
			g.send(ctx, answer)
		}
		switch {
		case !g.add(i):
			g.send(ctx, answer)
			if err := h.other(ctx, *r, b.To(i)); err != nil {
				b.Nack(i, err)
			}
		case single, h.alone && h.fills(len(g.records)):
			g.send(ctx, answer)
		}
	}
	g.send(ctx, answer)
	return nil
}

// distrusts reports whether a document must go alone. A program that has once miscounted may also leave one answer out and add another,
// which no count of a group would show.
func (h *ofDocuments) distrusts(r *stream.Record) bool {
	return h.miscounted.Load() || h.wary.Load() > 0 || h.calls.hasFailed(r.ID)
}

// fills reports whether so many documents are enough for a job of mode line. If that fails, the program gets them all again.
func (h *ofDocuments) fills(documents int) bool {
	took := time.Duration(h.lineTook.Load())
	return took == 0 || took >= blindLineMax && !h.blocks.Load() || time.Duration(documents+1)*took > sharedJobTarget
}

// answerLines gives a group to a program of mode line. If one of several fails, it is not known which is to blame. An answer that is no
// document may even be a surplus line that has shifted the others. So they all come again, each alone, and lose no attempt.
func (h *ofDocuments) answerLines(ctx context.Context, g *lineGroup) error {
	began := time.Now()
	err := h.handle(ctx, g.records, g)
	h.lineTook.Store(int64(time.Since(began))/int64(len(g.records)) + 1)
	failed := slices.IndexFunc(g.calls, func(c groupCall) bool { return c.err != nil })
	if failed < 0 {
		h.wary.Add(-int64(len(g.records)))
		return err
	}
	h.wary.Store(waryDocuments)
	if err != nil || len(g.calls) == 1 {
		return err
	}
	again := stream.Retry(0, errors.New(g.calls[failed].err.Error()))
	for i := range g.calls {
		c := &g.calls[i]
		if stateful := g.records[i].KeySlot != 0; stateful && (c.err == nil || stream.IsPoison(c.err)) {
			continue // Its process lives on, and would count the document twice.
		}
		h.calls.fail(g.records[i].ID)
		if _, stops := errors.AsType[*stream.ConfigError](c.err); !stops {
			c.err = again
		}
	}
	return nil
}
