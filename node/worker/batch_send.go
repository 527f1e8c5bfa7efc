package worker

// How a batch goes to a program or an endpoint.

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/stream"
)

// newProgramBatcher returns the handler of a program that stays and gets batches.
func newProgramBatcher(p *program, cfg Config) *batcher {
	s := newFrame(p)
	if cfg.Line {
		s = newLine(p, cfg).resident
	}
	s.batched = true
	h := newBatcher(p, s, *cfg.Batch, s.procs)
	h.document, h.frames = cfg.Document, cfg.Frame
	h.tombstones = cfg.Tombstones && (cfg.Line || cfg.Document != nil)
	return h
}

// batchLines takes the answers of a process.
type batchLines []*batchLine

func (ls batchLines) To(i int) stream.Emitter { return ls[i] }

func (ls batchLines) Nack(i int, err error) { ls[i].err = err }

func (s *resident) untried() bool { return !s.proven.Load() }

// send makes one job of a batch in mode line, and one of each line in mode frame. They cost next to nothing of the window, since the
// program reads them all before it answers.
func (s *resident) send(ctx context.Context, process int, lines []*batchLine) {
	records := make([]stream.Record, len(lines))
	for i, l := range lines {
		records[i] = l.record
	}
	step := 1
	if s.alone {
		step = len(lines)
	}
	var done sync.WaitGroup
	for from := 0; from < len(lines); from += step {
		j := job{batch: batchLines(lines), records: records, next: from, to: from + step, cost: 1, done: &done}
		done.Add(1)
		select {
		case s.keyed[process] <- j:
		case <-ctx.Done():
			j.nack(context.Cause(ctx))
		}
	}
	done.Wait()
}

// batcher returns the handler of an endpoint that gets batches.
func (h *poster) batcher() *batcher {
	b := newBatcher(h.limits, h, *h.cfg.Batch, h.cfg.Capacity)
	b.document, b.tombstones = h.cfg.Document, h.cfg.Tombstones
	b.json = h.json
	return b
}

func (h *poster) untried() bool { return false }

// send posts the lines in one request. The answer has a line for each, or is empty.
func (h *poster) send(ctx context.Context, _ int, lines []*batchLine) {
	answer, err := h.client.DeliverBatch(ctx, h.request(lines), len(lines))
	text := bytes.TrimSuffix(answer, newline)
	if n := bytes.Count(text, newline) + 1; len(answer) > 0 && n != len(lines) {
		err = fmt.Errorf("the endpoint answered a batch of %d with %d lines: it must answer each line with one", len(lines), n)
	}
	for _, l := range lines {
		var body []byte
		body, text = cutLines(text, 1)
		switch {
		case err != nil || len(answer) == 0:
			l.err = err
		case len(body) > h.cfg.RecordMax:
			l.err = answerError(fmt.Sprintf("answered more than %d bytes for one record: raise record-max", h.cfg.RecordMax))
		default:
			l.err = l.Emit(ctx, stream.Out{Body: body, Key: l.record.Key, Header: l.record.Header})
		}
	}
}

// request returns a batch as one record, whose ID follows from those of all its lines.
func (h *poster) request(lines []*batchLine) *stream.Record {
	r := &stream.Record{ID: lines[0].record.ID}
	sum := fnv.New64a()
	for _, l := range lines {
		body := l.record.Body
		if h.json {
			body = fieldpath.TrimLine(body)
		}
		r.Body = append(append(r.Body, body...), '\n')
		r.Attempt = max(r.Attempt, l.record.Attempt)
		id := l.record.ID
		_ = binary.Write(sum, binary.BigEndian, []uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum}) // A hash takes all.
	}
	r.ID.Sum = sum.Sum64()
	return r
}

// answerMax is the most bytes of the answer to a request.
func (h *poster) answerMax(r *stream.Record) int {
	if h.cfg.Batch == nil {
		return h.cfg.RecordMax
	}
	return int(min(int64(bytes.Count(r.Body, newline))*int64(h.cfg.RecordMax+1)-1, answerBytesMax))
}
