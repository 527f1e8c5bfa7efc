package worker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"weir/stream"
)

// sendAloneAfterFailure is how many documents a program receives one at a time after a failure, if it responds to lines
// in order (mode line). Documents are otherwise sent in groups, and a failed group must be repeated entirely, which has
// to remain rare.
const sendAloneAfterFailure = 10_000

// slowLineThreshold is the time per document from which documents are sent one at a time. In mode line, weir checks that
// a program has not printed more responses than a group had documents. It does so once the process is idle. A program
// this slow may look idle while it waits for a service, so the check would come too early. The threshold does not apply
// if weir can observe that the program blocks in a read of stdin.
const slowLineThreshold = time.Millisecond

// documentHandler is the handler of a long-running program whose records are JSON documents. The program responds to
// lines in order (mode line), or to requests by ID (mode frame). The handler sends records that hold exactly one
// document in groups, so that the program does not have to wait for weir after each response.
//
// In mode line, responses are matched to documents only by their order, and one failure invalidates the entire
// group. Groups are therefore kept short, and are avoided after a failure.
type documentHandler struct {
	*processPool
	document           *Document    // how the role treats documents
	fallback           recordFunc   // handles records that are not exactly one document on one line
	nanosPerLine       atomic.Int64 // time per document in the last group; 0 if unknown
	sendAloneRemaining atomic.Int64 // how many more documents must be sent one at a time
}

func newDocumentHandler(pool *processPool, cfg Config) *documentHandler {
	return &documentHandler{processPool: pool, document: cfg.Document,
		// The inner wrapper splits a record into documents, and takes their outputs from the output journal where it can. The
		// outer one forwards Kafka messages without a value unchanged, if cfg.Tombstones is set.
		fallback: withTombstoneBypass(cfg.Tombstones, withJournaledDocuments(cfg.Document, cfg.Role, pool.handleOne))}
}

// Handle sends the documents of b to the program in order.
func (h *documentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	g := newRecordGroup(b, h.document, h.role)
	defer g.returnToPool()
	send := h.handle
	if h.lineMode {
		send = func(ctx context.Context, _ []stream.Record, _ resultBatch) error { return h.sendLineGroup(ctx, g) }
	}
	wantsStderr := b.HasEdge(stream.PortErr) // if so, each stderr line must be attributed to its own document
	for i := range b.Records {
		r := &b.Records[i]
		sendAlone := h.lineMode && (wantsStderr || h.mustSendAlone(r))
		if sendAlone {
			g.flush(ctx, send)
		}
		switch {
		case !g.tryAdd(i):
			g.flush(ctx, send)
			if err := h.fallback(ctx, *r, b.To(i)); err != nil {
				b.Nack(i, err)
			}
		case sendAlone, h.lineMode && h.isGroupFull(len(g.records)):
			g.flush(ctx, send)
		}
	}
	g.flush(ctx, send)
	return nil
}

// mustSendAlone reports whether a document must not share a group. A program that has once printed too many or too few
// responses is never trusted again: it might omit one and add another, which the count for a group would not reveal.
func (h *documentHandler) mustSendAlone(r *stream.Record) bool {
	return h.hadCountMismatch.Load() || h.sendAloneRemaining.Load() > 0 || h.calls.wasInFailedGroup(r.ID)
}

// isGroupFull reports whether a group with this many documents should be sent without adding another. It applies to
// mode line, where the program receives all of them again if the group fails.
func (h *documentHandler) isGroupFull(documents int) bool {
	perLine := time.Duration(h.nanosPerLine.Load())
	return perLine == 0 || perLine >= slowLineThreshold && !h.blocksOnStdin.Load() || time.Duration(documents+1)*perLine > targetTaskDuration
}

// sendLineGroup sends a group to a program in mode line. If one of several documents fails, the culprit is unknown. An
// invalid response may even be a surplus line that has shifted all the others. Every document is therefore retried
// alone, without using up an attempt.
func (h *documentHandler) sendLineGroup(ctx context.Context, g *recordGroup) error {
	startedAt := time.Now()
	err := h.handle(ctx, g.records, g)
	h.nanosPerLine.Store(int64(time.Since(startedAt))/int64(len(g.records)) + 1) // +1, because 0 means unknown
	firstFailed := slices.IndexFunc(g.results, func(c groupResult) bool { return c.err != nil })
	if firstFailed < 0 {
		h.sendAloneRemaining.Add(-int64(len(g.records)))
		return err
	}
	h.sendAloneRemaining.Store(sendAloneAfterFailure)
	if err != nil || len(g.results) == 1 {
		return err
	}
	retryErr := stream.Retry(0, errors.New(g.results[firstFailed].err.Error())) // 0 lets the sender choose the delay
	for i := range g.results {
		result := &g.results[i]
		// A record with a key (KeySlot is not 0) always goes to the same process, which may keep state for that key.
		if stateful := g.records[i].KeySlot != 0; stateful && (result.err == nil || stream.IsPoison(result.err)) {
			continue // the process is still alive with its state, and would count the document twice
		}
		h.calls.markGroupFailed(g.records[i].ID)
		if _, isFatal := errors.AsType[*stream.ConfigError](result.err); !isFatal {
			result.err = retryErr
		}
	}
	return nil
}
