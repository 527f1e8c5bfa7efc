package endpoint

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"

	"weir/internal/base/fieldpath"
	"weir/internal/failure/breaker"
	"weir/internal/worker/callee"
	"weir/internal/worker/calls"
	"weir/internal/worker/proc"
	"weir/stream"
)

// AwaitsFirstResponse reports false. Failures before the first response can stop a role that runs a program, but never
// one that calls an endpoint.
func (h *Handler) AwaitsFirstResponse() bool { return false }

// SendBatch implements batch.Target. It posts the lines in one request. The response must have one line for each, or be empty.
func (h *Handler) SendBatch(ctx, callerCtx context.Context, _ int, lines []stream.Record, results callee.Buffers, countCalls func()) {
	countCalls()
	guard, _ := breaker.GuardOf[stream.Record](callerCtx)
	ctx = breaker.WithPauseRelay(breaker.WithGuard(ctx, guard), breaker.PauseRelayOf(callerCtx))
	response, err := h.client.deliverBatch(ctx, h.joinRequest(lines), len(lines))
	text := bytes.TrimSuffix(response, newline)
	if n := bytes.Count(text, newline) + 1; len(response) > 0 && n != len(lines) {
		h.Role.HadCountMismatch.Store(true)
		err = fmt.Errorf("the endpoint responded to a batch of %d with %d lines: it must return one line per input line", len(lines), n)
	}
	for i, l := range results {
		var body []byte
		body, text = callee.SplitAfterLines(text, 1)
		switch {
		case err != nil || len(response) == 0:
			l.Err = err
		case len(body) > h.Config.RecordMax:
			l.Err = calls.SingleRecordError(fmt.Sprintf("returned more than %d bytes for one record: raise record-max", h.Config.RecordMax))
		default:
			l.Err = l.Emit(ctx, stream.Out{Body: body, Key: lines[i].Key, Header: lines[i].Header})
		}
	}
}

// joinRequest joins the lines of a batch into one record, whose ID is derived from the IDs of all the lines.
func (h *Handler) joinRequest(lines []stream.Record) *stream.Record {
	r := &stream.Record{ID: lines[0].ID}
	sum := fnv.New64a()
	for _, l := range lines {
		body := l.Body
		if h.ReadsJSON {
			body = fieldpath.TrimLine(body)
		}
		r.Body = append(append(r.Body, body...), '\n')
		r.Attempt = max(r.Attempt, l.Attempt)
		id := l.ID
		_ = binary.Write(sum, binary.BigEndian, []uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum}) // writing to a hash never fails
	}
	r.ID.Sum = sum.Sum64()
	return r
}

// maxResponseSize returns the size limit, in bytes, of the response to request r.
func (h *Handler) maxResponseSize(r *stream.Record) int {
	if h.Config.Batch == nil {
		return h.Config.RecordMax
	}
	return int(min(int64(bytes.Count(r.Body, newline))*int64(h.Config.RecordMax+1)-1, proc.MaxBufferedResponseBytes))
}
