package longrun

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"weir/internal/record/takeover"
	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/line"
	"weir/internal/worker/pool"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// TargetTaskDuration is how long a task, a group of lines that is sent to one process together, should take. Responses
// are cached only when their task ends, so a longer task loses more of them in a crash. A shorter one leaves the process
// idle between tasks: for a third of the time, if each task is one line that takes 1 ms.
const TargetTaskDuration = 20 * time.Millisecond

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
	config   *docmerge.Splitter
	fallback callee.Func // handles records that are not exactly one document on one line
}

func newDocumentGroups(h *Handler, cfg workerconfig.Config, docs *docmerge.Splitter) documentGroups {
	// WithTombstoneBypass forwards Kafka messages without a value unchanged, if cfg.Tombstones is set.
	// WrapJournaled splits any other record into documents, and sends those that the output journal lacks.
	return documentGroups{docs, callee.WithTombstoneBypass(cfg.Tombstones, docs.WrapJournaled(h.HandleOne))}
}

// addOrHandle adds record i of b to g. If it cannot, it sends the group, and then handles the record by itself.
func (d documentGroups) addOrHandle(ctx context.Context, g *docmerge.Group, b *stream.Batch, i int, send docmerge.SendFunc) {
	if g.TryAdd(ctx, i) {
		return
	}
	g.Flush(ctx, send)
	if err := d.fallback(ctx, b.Records[i], b.To(i)); err != nil {
		b.Nack(i, err)
	}
}

// frameDocumentHandler is the handler of documents in mode frame.
type frameDocumentHandler struct {
	*FrameHandler
	documents documentGroups
	blocks    frameBlockHandler
}

func newFrameDocumentHandler(h *FrameHandler, cfg workerconfig.Config, docs *docmerge.Splitter) *frameDocumentHandler {
	return &frameDocumentHandler{h, newDocumentGroups(h.Handler, cfg, docs), frameBlockHandler{h, docs}}
}

// Handle sends the documents of b to the program in order.
func (h *frameDocumentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, h.handleBatch)
}

func (h *frameDocumentHandler) handleBatch(ctx context.Context, b *stream.Batch) error {
	g := docmerge.NewGroup(b, h.documents.config)
	defer g.Release()
	send := h.HandleRecords
	for i := 0; i < len(b.Records); {
		if !h.documents.config.IsBlock(&b.Records[i]) {
			h.documents.addOrHandle(ctx, g, b, i, send)
			i++
			continue
		}
		blocks := pool.Subset{Parent: b}
		for ; i < len(b.Records) && h.documents.config.IsBlock(&b.Records[i]); i++ {
			blocks.Add(b.Records, i)
		}
		g.Flush(ctx, send)
		if err := h.blocks.handle(ctx, blocks.Records, &blocks); err != nil {
			for n := range blocks.Records {
				blocks.Nack(n, err)
			}
		}
	}
	g.Flush(ctx, send)
	return nil
}

// lineDocumentHandler is the handler of documents in mode line. Responses are matched to documents only by their order, and
// one failure invalidates the entire group. Groups are therefore kept short, and are avoided after a failure.
type lineDocumentHandler struct {
	*Handler
	protocol           *line.Protocol
	documents          documentGroups
	nanosPerDocument   atomic.Int64 // time per document in the last group; 0 if unknown
	sendAloneRemaining atomic.Int64 // how many more documents must be sent one at a time
	// inFailedGroup has the documents of failed groups. Their retry does not raise the attempt number, so only this set shows
	// that they were tried before.
	inFailedGroup calls.RecordSet
}

func newLineDocumentHandler(h *LineHandler, cfg workerconfig.Config, docs *docmerge.Splitter) *lineDocumentHandler {
	return &lineDocumentHandler{Handler: h.Handler, protocol: h.Protocol, documents: newDocumentGroups(h.Handler, cfg, docs)}
}

// Handle sends the documents of b to the program in order.
func (h *lineDocumentHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	g := docmerge.NewGroup(b, h.documents.config)
	defer g.Release()
	startedAt, finished, groupStart := time.Now(), 0, 0
	finishEarlierGroups := func() {
		for ; finished < groupStart; finished++ {
			b.Finish(ctx, finished)
		}
	}
	send := func(ctx context.Context, records []stream.Record, _ pool.Results) error {
		return h.sendLineGroup(ctx, records, g, finishEarlierGroups)
	}
	// If an edge takes the program's stderr, each stderr line must be attributed to a document. Documents are then sent
	// alone.
	wantsStderr := b.HasEdge(stream.PortErr)
	for i := range b.Records {
		sendAlone := wantsStderr || h.mustSendAlone(&b.Records[i])
		if sendAlone {
			g.Flush(ctx, send)
		}
		if g.Len() == 0 && i > 0 {
			if groupStart = i; time.Since(startedAt) >= takeover.MaxWait { // The batch was sized for quicker calls.
				finishEarlierGroups()
			}
			if err := stream.Sleep(ctx, 0); err != nil { // The role has halted.
				b.Nack(i, err)
				continue
			}
		}
		h.documents.addOrHandle(ctx, g, b, i, send)
		if sendAlone || isGroupFull(g.Len(), time.Duration(h.nanosPerDocument.Load()), h.protocol.BlocksOnStdin()) {
			g.Flush(ctx, send)
		}
	}
	g.Flush(ctx, send)
	return nil
}

// mustSendAlone reports whether a document must not share a group. That holds in a role that is not idempotent, after a
// recent failure, and for a document that was in a failed group. It holds permanently once the program has printed too
// many or too few responses: the program might omit one and add another, which the count for a group would not reveal.
func (h *lineDocumentHandler) mustSendAlone(r *stream.Record) bool {
	return h.Tracker.NonIdempotent || h.HadCountMismatch.Load() || h.sendAloneRemaining.Load() > 0 || h.inFailedGroup.Contains(r.ID)
}

// isGroupFull reports whether a group with this many documents should be sent without adding another. The program
// receives all of them again if the group fails. A group has a single document if the
// program is slow or its speed is unknown, and otherwise as many as it processes within TargetTaskDuration.
func isGroupFull(documents int, perDoc time.Duration, blocksOnStdin bool) bool {
	return perDoc == 0 || perDoc >= slowDocumentThreshold && !blocksOnStdin || time.Duration(documents+1)*perDoc > TargetTaskDuration
}

// sendLineGroup sends a group to a program in "mode: line". If one of several documents fails, the culprit is unknown.
// An invalid response may even be a surplus line that has shifted all the others. Every document is therefore retried
// alone, without using up an attempt.
func (h *lineDocumentHandler) sendLineGroup(ctx context.Context, records []stream.Record, g *docmerge.Group, finishEarlierGroups func()) error {
	startedAt := time.Now()
	err := h.HandleRecords(ctx, records, g)
	if err == nil {
		err = h.sendSplitDocuments(ctx, records, g, finishEarlierGroups)
	}
	h.nanosPerDocument.Store(int64(time.Since(startedAt))/int64(len(records)) + 1) // +1, because 0 means unknown
	var firstErr error
	for i := range records {
		if err := g.Err(i); err != nil && !errors.Is(err, context.Canceled) { // A halt is no failure of the program.
			firstErr = err
			break
		}
	}
	if firstErr == nil {
		h.sendAloneRemaining.Add(-int64(len(records)))
		return err
	}
	h.sendAloneRemaining.Store(documentsAloneAfterFailure)
	if err != nil || len(records) == 1 {
		return err
	}
	retryErr := stream.Retry(0, errors.New(firstErr.Error())) // 0 lets the sender choose the delay
	for i := range records {
		err := g.Err(i)
		// A record with a key (KeySlot is not 0) always goes to the same process, which may keep state for that key.
		if stateful := records[i].KeySlot != 0; stateful && (err == nil || stream.IsPoison(err)) {
			continue // the process has survived, so a retry would apply the document to that state twice
		}
		h.inFailedGroup.Add(records[i].ID)
		if _, isFatal := errors.AsType[*stream.ConfigError](err); !isFatal {
			g.Nack(i, retryErr)
			h.Tracker.WarnOfRerun(ctx)
		}
	}
	return nil
}

// sendSplitDocuments sends the documents of a group that a slow call has left unstarted, one at a time. Before each, it finishes
// all earlier ones, so that outputs keep their order.
func (h *lineDocumentHandler) sendSplitDocuments(ctx context.Context, records []stream.Record, g *docmerge.Group, finishEarlierGroups func()) error {
	finished := 0
	for i := range records {
		if err := g.Err(i); err == nil || errors.Is(err, context.Canceled) {
			continue
		} else if err != pool.ErrTaskSplit {
			return nil // Responses may have shifted, so the caller retries the entire group.
		}
		for finishEarlierGroups(); finished < i; finished++ {
			g.Finish(ctx, finished)
		}
		if g.Nack(i, stream.Sleep(ctx, 0)); g.Err(i) != nil { // The role has halted.
			continue
		}
		alone := pool.Subset{Parent: g}
		alone.Add(records, i)
		if err := h.HandleRecords(ctx, alone.Records, &alone); err != nil {
			return err
		}
	}
	return nil
}
