package worker

// This file implements batchTarget twice: for a pool of long-running processes, and for an HTTP endpoint. Both take a
// batch of lines from a batchingHandler and store a result in each line.

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"weir/internal/base/fieldpath"
	"weir/internal/failure/breaker"
	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// newBatcher returns the handler of a long-running program that receives batches. In `mode: line` the program exchanges
// lines of text, and in `mode: frame` it exchanges framed records.
func (h *poolHandler) newBatcher(cfg Config) *batchingHandler {
	b := newBatchingHandler(h.program, h, *cfg.Batch, cap(h.processSlots))
	b.poolControl = h.poolControl
	b.document, b.frameMode = cfg.Document, cfg.Frame
	// With b.tombstones, Kafka messages without a value bypass the program. Only a program in mode frame that receives
	// plain records, and not documents, gets to see them.
	b.tombstones = cfg.Tombstones && (cfg.Line || cfg.Document != nil)
	return b
}

// batchLineResults implements pool.Results by storing each response or error in its batchLine.
type batchLineResults []*batchLine

func (ls batchLineResults) To(i int) stream.Emitter { return ls[i] }

func (ls batchLineResults) Nack(i int, err error) { ls[i].err = err }

// awaitsFirstResponse reports whether no process of the program has responded yet.
func (h *poolHandler) awaitsFirstResponse() bool { return !h.pool.HasResponded() }

// sendBatch submits a batch to one process, and waits for the responses.
func (h *poolHandler) sendBatch(ctx context.Context, process int, lines []*batchLine, countCalls func()) {
	records := make([]stream.Record, len(lines))
	for i, l := range lines {
		records[i] = l.record
	}
	h.pool.SubmitBatch(ctx, lines[0].callerCtx, process, records, batchLineResults(lines), countCalls)
	_, _ = h.imports.Sync(ctx) // An error means that the role is ending, or has too many modules to list.
}

// newBatcher returns the handler of an endpoint that receives batches.
func (h *httpHandler) newBatcher() *batchingHandler {
	b := newBatchingHandler(h.limits, h, *h.cfg.Batch, h.cfg.Capacity)
	b.document, b.tombstones = h.cfg.Document, h.cfg.Tombstones
	b.readsJSON = h.readsJSON
	return b
}

// awaitsFirstResponse reports false. Failures before the first response can stop a role that runs a program, but never
// one that calls an endpoint.
func (h *httpHandler) awaitsFirstResponse() bool { return false }

// sendBatch posts the lines in one request. The response must have one line for each, or be empty.
func (h *httpHandler) sendBatch(ctx context.Context, _ int, lines []*batchLine, countCalls func()) {
	countCalls()
	guard, _ := breaker.GuardOf[stream.Record](lines[0].callerCtx)
	ctx = breaker.WithPauseRelay(breaker.WithGuard(ctx, guard), breaker.PauseRelayOf(lines[0].callerCtx))
	response, err := h.client.DeliverBatch(ctx, h.joinRequest(lines), len(lines))
	text := bytes.TrimSuffix(response, newline)
	if n := bytes.Count(text, newline) + 1; len(response) > 0 && n != len(lines) {
		h.limits.hadCountMismatch.Store(true)
		err = fmt.Errorf("the endpoint responded to a batch of %d with %d lines: it must return one line per input line", len(lines), n)
	}
	for _, l := range lines {
		var body []byte
		body, text = splitAfterLines(text, 1)
		switch {
		case err != nil || len(response) == 0:
			l.err = err
		case len(body) > h.cfg.RecordMax:
			l.err = calls.SingleRecordError(fmt.Sprintf("returned more than %d bytes for one record: raise record-max", h.cfg.RecordMax))
		default:
			l.err = l.Emit(ctx, stream.Out{Body: body, Key: l.record.Key, Header: l.record.Header})
		}
	}
}

// joinRequest joins the lines of a batch into one record, whose ID is derived from the IDs of all the lines.
func (h *httpHandler) joinRequest(lines []*batchLine) *stream.Record {
	r := &stream.Record{ID: lines[0].record.ID}
	sum := fnv.New64a()
	for _, l := range lines {
		body := l.record.Body
		if h.readsJSON {
			body = fieldpath.TrimLine(body)
		}
		r.Body = append(append(r.Body, body...), '\n')
		r.Attempt = max(r.Attempt, l.record.Attempt)
		id := l.record.ID
		_ = binary.Write(sum, binary.BigEndian, []uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum}) // writing to a hash never fails
	}
	r.ID.Sum = sum.Sum64()
	return r
}

// maxResponseSize returns the size limit, in bytes, of the response to request r.
func (h *httpHandler) maxResponseSize(r *stream.Record) int {
	if h.cfg.Batch == nil {
		return h.cfg.RecordMax
	}
	return int(min(int64(bytes.Count(r.Body, newline))*int64(h.cfg.RecordMax+1)-1, proc.MaxBufferedResponseBytes))
}
