package worker

import (
	"context"
	"sync/atomic"
	"time"

	"weir/stream"
)

// ofDocuments is the handler of a program that stays and gets documents. Records that are one document each go to the program together,
// so that it need not wait for weir after each answer.
type ofDocuments struct {
	*resident
	document *Document
	other    handler      // It takes every other record.
	lineTook atomic.Int64 // nanoseconds for each document of the last group; 0: unknown
}

func newOfDocuments(s *resident, cfg Config) *ofDocuments {
	return &ofDocuments{resident: s, document: cfg.Document, other: bypassed(cfg.Tombstones, documentCalls(cfg.Document, cfg.Role, s.one))}
}

// Handle gives the program the documents in their order.
func (h *ofDocuments) Handle(ctx context.Context, b *stream.Batch) error {
	g := newLineGroup(b, h.document, h.role)
	defer g.free()
	apart := b.HasEdge(stream.PortErr) // Then each line of stderr goes with its own document.
	for i := range b.Records {
		switch {
		case !g.add(i):
			g.send(ctx, h.timed)
			if err := h.other(ctx, b.Records[i], b.To(i)); err != nil {
				b.Nack(i, err)
			}
		case apart, h.alone && h.fills(len(g.records)):
			g.send(ctx, h.timed)
		}
	}
	g.send(ctx, h.timed)
	return nil
}

// fills reports whether so many documents are enough for a job of mode line. If that fails, the program gets them all again.
func (h *ofDocuments) fills(documents int) bool {
	took := time.Duration(h.lineTook.Load())
	return took == 0 || time.Duration(documents+1)*took > sharedJobTarget
}

// timed is handle, and notes how long that has taken.
func (h *ofDocuments) timed(ctx context.Context, records []stream.Record, b batch) error {
	began := time.Now()
	err := h.handle(ctx, records, b)
	h.lineTook.Store(int64(time.Since(began))/int64(len(records)) + 1)
	return err
}
