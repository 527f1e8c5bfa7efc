package worker

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/worker/calls"
	"weir/internal/worker/line"
	"weir/internal/worker/pool"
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

// documentGroups is the part of a long-running program's handler that takes JSON documents. It sends records that hold
// exactly one document in groups, so that the program does not have to wait for weir after each response.
type documentGroups struct {
	config   *Document
	fallback recordFunc // handles records that are not exactly one document on one line
}

func newDocumentGroups(h *poolHandler, cfg Config) documentGroups {
	// withTombstoneBypass forwards Kafka messages without a value unchanged, if cfg.Tombstones is set.
	// withJournaledDocuments splits any other record into documents, and sends those that the output journal lacks.
	return documentGroups{cfg.Document, withTombstoneBypass(cfg.Tombstones, withJournaledDocuments(cfg.Document, cfg.Role, h.handleOne))}
}

// addOrHandle adds record i of a batch to g. If it cannot, it sends the group, and then handles the record by itself.
func (d documentGroups) addOrHandle(ctx context.Context, g *recordGroup, i int, send groupFunc) {
	if g.tryAdd(ctx, i) {
		return
	}
	g.flush(ctx, send)
	if err := d.fallback(ctx, g.parent.Records[i], g.parent.To(i)); err != nil {
		g.parent.Nack(i, err)
	}
}

// frameDocumentHandler is the handler of documents in mode frame.
type frameDocumentHandler struct {
	*frameHandler
	documents documentGroups
	blocks    frameBlockHandler
}

func newFrameDocumentHandler(h *frameHandler, cfg Config) *frameDocumentHandler {
	return &frameDocumentHandler{h, newDocumentGroups(h.poolHandler, cfg), frameBlockHandler{h, cfg.Document}}
}

// Handle sends the documents of b to the program in order.
func (h *frameDocumentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.beginBatch(b)
	g := newRecordGroup(b, h.documents.config, h.role)
	defer g.returnToPool()
	send := h.handle
	for i := 0; i < len(b.Records); {
		blocks := pool.Subset{Parent: b}
		for ; i < len(b.Records) && h.documents.config.isBlock(&b.Records[i]); i++ {
			blocks.Add(b.Records, i)
		}
		if len(blocks.Records) == 0 {
			h.documents.addOrHandle(ctx, g, i, send)
			i++
			continue
		}
		g.flush(ctx, send)
		if err := h.blocks.handle(ctx, blocks.Records, &blocks); err != nil {
			for n := range blocks.Records {
				blocks.Nack(n, err)
			}
		}
	}
	g.flush(ctx, send)
	return nil
}

// lineDocumentHandler is the handler of documents in mode line. Responses are matched to documents only by their order, and
// one failure invalidates the entire group. Groups are therefore kept short, and are avoided after a failure.
type lineDocumentHandler struct {
	*poolHandler
	protocol           *line.Protocol
	documents          documentGroups
	nanosPerDocument   atomic.Int64 // time per document in the last group; 0 if unknown
	sendAloneRemaining atomic.Int64 // how many more documents must be sent one at a time
	// inFailedGroup has the documents of failed groups. Their retry does not raise the attempt number, so only this set shows
	// that they were tried before.
	inFailedGroup calls.RecordSet
}

func newLineDocumentHandler(h *lineHandler, cfg Config) *lineDocumentHandler {
	return &lineDocumentHandler{poolHandler: h.poolHandler, protocol: h.protocol, documents: newDocumentGroups(h.poolHandler, cfg)}
}

// Handle sends the documents of b to the program in order.
func (h *lineDocumentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.beginBatch(b)
	g := newRecordGroup(b, h.documents.config, h.role)
	defer g.returnToPool()
	send := func(ctx context.Context, _ []stream.Record, _ pool.Results) error { return h.sendLineGroup(ctx, g) }
	// If an edge takes the program's stderr, each stderr line must be attributed to a document. Documents are then sent
	// alone.
	wantsStderr := b.HasEdge(stream.PortErr)
	for i := range b.Records {
		sendAlone := wantsStderr || h.mustSendAlone(&b.Records[i])
		if sendAlone {
			g.flush(ctx, send)
		}
		h.documents.addOrHandle(ctx, g, i, send)
		if sendAlone || isGroupFull(len(g.records), time.Duration(h.nanosPerDocument.Load()), h.protocol.BlocksOnStdin()) {
			g.flush(ctx, send)
		}
	}
	g.flush(ctx, send)
	return nil
}

// mustSendAlone reports whether a document must not share a group. That holds in a role that is not idempotent, after a
// recent failure, and for a document that was in a failed group. It holds permanently once the program has printed too
// many or too few responses: the program might omit one and add another, which the count for a group would not reveal.
func (h *lineDocumentHandler) mustSendAlone(r *stream.Record) bool {
	return h.calls.NonIdempotent || h.hadCountMismatch.Load() || h.sendAloneRemaining.Load() > 0 || h.inFailedGroup.Contains(r.ID)
}

// isGroupFull reports whether a group with this many documents should be sent without adding another. The program
// receives all of them again if the group fails. A group has a single document if the
// program is slow or its speed is unknown, and otherwise as many as it processes within targetTaskDuration.
func isGroupFull(documents int, perDoc time.Duration, blocksOnStdin bool) bool {
	return perDoc == 0 || perDoc >= slowDocumentThreshold && !blocksOnStdin || time.Duration(documents+1)*perDoc > targetTaskDuration
}

// sendLineGroup sends a group to a program in "mode: line". If one of several documents fails, the culprit is unknown.
// An invalid response may even be a surplus line that has shifted all the others. Every document is therefore retried
// alone, without using up an attempt.
func (h *lineDocumentHandler) sendLineGroup(ctx context.Context, g *recordGroup) error {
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
		h.inFailedGroup.Add(g.records[i].ID)
		if _, isFatal := errors.AsType[*stream.ConfigError](result.err); !isFatal {
			result.err = retryErr
			h.calls.WarnOfRerun(ctx)
		}
	}
	return nil
}
