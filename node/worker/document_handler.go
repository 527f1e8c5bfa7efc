package worker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"weir/stream"
)

// documentsAloneAfterFailure is how many documents a program in "mode: line" receives one at a time after a failure.
// Documents are otherwise sent in groups. A failed group must be repeated entirely, so such groups have to remain rare.
const documentsAloneAfterFailure = 10_000

// slowDocumentThreshold is the time per document from which a program in "mode: line" gets no groups. After a group,
// weir waits until the process looks idle, and then checks that it has printed no surplus responses. A program this
// slow may look idle while it waits for a service, and could print a surplus response after the check. The threshold
// does not apply if weir can see that the program blocks in a read of stdin, which proves that it has finished.
const slowDocumentThreshold = time.Millisecond

// documentHandler is the handler of a long-running program whose records are JSON documents. In "mode: line", the
// program prints one response line for each input line, in order. In "mode: frame", requests and responses carry IDs.
// The handler sends records that hold exactly one document in groups, so that the program does not have to wait for
// weir after each response.
//
// In "mode: line", responses are matched to documents only by their order, and one failure invalidates the entire
// group. Groups are therefore kept short, and are avoided after a failure.
type documentHandler struct {
	*processPool
	documentConfig     *Document    // how the role treats documents, such as whether it merges responses into them
	fallback           recordFunc   // handles records that are not exactly one document on one line
	nanosPerDocument   atomic.Int64 // time per document in the last group; 0 if unknown
	sendAloneRemaining atomic.Int64 // how many more documents must be sent one at a time
}

func newDocumentHandler(pool *processPool, cfg Config) *documentHandler {
	return &documentHandler{processPool: pool, documentConfig: cfg.Document,
		// withTombstoneBypass forwards Kafka messages without a value unchanged, if cfg.Tombstones is set.
		// withJournaledDocuments splits any other record into documents, and sends those that the output journal lacks.
		fallback: withTombstoneBypass(cfg.Tombstones, withJournaledDocuments(cfg.Document, cfg.Role, pool.handleOne))}
}

// Handle sends the documents of b to the program in order.
func (h *documentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.beingProbed.Store(b.Probe())
	g := newRecordGroup(b, h.documentConfig, h.role)
	defer g.returnToPool()
	send := h.handle
	if h.lineMode {
		send = func(ctx context.Context, _ []stream.Record, _ resultBatch) error { return h.sendLineGroup(ctx, g) }
	}
	// If an edge takes the program's stderr, each stderr line must be attributed to a document. Documents are then sent
	// alone.
	wantsStderr := b.HasEdge(stream.PortErr)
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

// mustSendAlone reports whether a document must not share a group. That holds in a role that is not idempotent, after a
// recent failure, and for a document that was in a failed group. It holds permanently once the program has printed too
// many or too few responses: the program might omit one and add another, which the count for a group would not reveal.
func (h *documentHandler) mustSendAlone(r *stream.Record) bool {
	return h.nonIdempotent || h.hadCountMismatch.Load() || h.sendAloneRemaining.Load() > 0 || h.calls.wasInFailedGroup(r.ID)
}

// isGroupFull reports whether a group with this many documents should be sent without adding another. It applies to
// "mode: line", where the program receives all of them again if the group fails. A group has a single document if the
// program is slow or its speed is unknown, and otherwise as many as it processes within targetTaskDuration.
func (h *documentHandler) isGroupFull(documents int) bool {
	perDoc := time.Duration(h.nanosPerDocument.Load())
	return perDoc == 0 || perDoc >= slowDocumentThreshold && !h.blocksOnStdin.Load() || time.Duration(documents+1)*perDoc > targetTaskDuration
}

// sendLineGroup sends a group to a program in "mode: line". If one of several documents fails, the culprit is unknown.
// An invalid response may even be a surplus line that has shifted all the others. Every document is therefore retried
// alone, without using up an attempt.
func (h *documentHandler) sendLineGroup(ctx context.Context, g *recordGroup) error {
	startedAt := time.Now()
	err := h.handle(ctx, g.records, g)
	h.nanosPerDocument.Store(int64(time.Since(startedAt))/int64(len(g.records)) + 1) // +1, because 0 means unknown
	firstFailed := slices.IndexFunc(g.results, func(c groupResult) bool { return c.err != nil })
	if firstFailed < 0 {
		h.sendAloneRemaining.Add(-int64(len(g.records)))
		return err
	}
	h.sendAloneRemaining.Store(documentsAloneAfterFailure)
	if err != nil || len(g.results) == 1 {
		return err
	}
	retryErr := stream.Retry(0, errors.New(g.results[firstFailed].err.Error())) // 0 lets the sender choose the delay
	for i := range g.results {
		result := &g.results[i]
		// A record with a key (KeySlot is not 0) always goes to the same process, which may keep state for that key.
		if stateful := g.records[i].KeySlot != 0; stateful && (result.err == nil || stream.IsPoison(result.err)) {
			continue // the process has survived, so a retry would apply the document to that state twice
		}
		h.calls.markGroupFailed(g.records[i].ID)
		if _, isFatal := errors.AsType[*stream.ConfigError](result.err); !isFatal {
			result.err = retryErr
			h.warnOfRerun(ctx)
		}
	}
	return nil
}
