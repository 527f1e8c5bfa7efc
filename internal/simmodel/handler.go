package simmodel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc64"
	"maps"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/sim/check"
	"weir/stream"
)

const (
	// DefaultHandlerTime is the default time that a step or a program takes for a batch.
	DefaultHandlerTime = time.Millisecond
	// excerptBytes is how much of a line a report quotes.
	excerptBytes = 60
)

var errBroken = errors.New("the scenario has broken this node")

// A delivery names a record at a role. It is the same on redelivery, and in all runs.
type delivery struct {
	role string
	root
	path, sum uint64
}

// sumOf returns a hash of the body of a record, and of its parts.
func sumOf(r *stream.Record) uint64 {
	table := crc64.MakeTable(crc64.ECMA)
	sum := crc64.Checksum(r.Body, table)
	for i := range r.Parts {
		sum = crc64.Update(sum+1, table, r.Parts[i].Body)
	}
	return sum
}

// handler runs the handler of a role at the pace of its node, and watches what it emits.
type handler struct {
	seat
	inner   stream.Handler
	program bool // inner runs in real time
}

// Run runs the processes of a program that stays.
func (h *handler) Run(ctx context.Context) error {
	runner, ok := h.inner.(stream.HandlerRunner)
	switch {
	case ok && h.program:
		defer h.run.cfg.RealTime.start(runner.Run)()
	case ok:
		return runner.Run(ctx)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

func (h *handler) Handle(ctx context.Context, b *stream.Batch) error {
	return h.pace.Work(ctx, func() error {
		h.beginCalls(b.Records)
		if err := wait.Sleep(ctx, h.takes); err != nil {
			return err
		}
		if h.pace.Broken() {
			return errBroken
		}
		return h.handle(ctx, b)
	})
}

func (h *handler) handle(ctx context.Context, b *stream.Batch) (err error) {
	recorders := make([]recorder, b.Len())
	emitters := make([]stream.Emitter, b.Len())
	for i := range recorders {
		recorders[i] = recorder{emitter: b.To(i).(emitter), defers: h.program}
		emitters[i] = &recorders[i]
	}
	nacked := b.Divert(emitters, func() {
		if h.program {
			err = h.run.cfg.RealTime.call(ctx, func(ctx context.Context) error { return h.inner.Handle(ctx, b) })
		} else {
			err = h.inner.Handle(ctx, b)
		}
	})
	for i := range recorders {
		if failed := recorders[i].flush(ctx); failed != nil {
			b.Nack(i, failed)
		} else if err == nil && ctx.Err() == nil && !nacked[i] {
			h.compare(&b.Records[i], recorders[i].text)
		}
		if recorders[i].outputs > 1 {
			h.run.mu.Lock()
			h.run.divided = true
			h.run.mu.Unlock()
		}
	}
	return err
}

// compare notes what the role has made of a record, and whether it has made something else of it before.
func (h *handler) compare(record *stream.Record, output []byte) {
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	of := r.rootLocked(record.ID)
	r.note(check.EventHandled, h.life, h.role, of, record)
	key := delivery{h.role, of, record.ID.Path, sumOf(record)}
	h.endCallLocked(key)
	before, known := r.outputs[key]
	if !known && r.cfg.Reference != nil {
		before, known = r.cfg.Reference.outputs[key]
	}
	switch {
	case !known:
		r.outputs[key] = r.textLocked(output)
		r.progress = time.Now()
	case before != string(output) && r.unsteady[h.role] == "":
		r.unsteady[h.role] = contrast(before, string(output))
	}
}

// contrast quotes two texts where they first differ.
func contrast(a, b string) string {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	from := max(strings.LastIndexByte(a[:same], '\n')+1, same-excerptBytes/2)
	return excerpt(a[from:]) + ", then " + excerpt(b[from:])
}

// excerpt quotes the beginning of a text's first line.
func excerpt(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return fmt.Sprintf("%#.*q", excerptBytes, line)
}

// emitter has all methods that handlers look for in their stream.Emitter.
type emitter interface {
	stream.Emitter
	stream.Noter
	ForkLines() (lines, filled int)
	Branch(part int) int
}

// A recorder notes the outputs of one record.
type recorder struct {
	emitter
	defers bool // The outputs wait for flush, since a goroutine in real time must not touch a link.

	mu       sync.Mutex
	text     []byte // all outputs but stderr, which may differ
	outputs  int    // in text
	deferred []output
}

type output struct {
	stream.Out
	note  []byte
	noted bool
}

func (r *recorder) Emit(ctx context.Context, o stream.Out) error {
	return r.record(output{Out: o}, func() error { return r.emitter.Emit(ctx, o) })
}

func (r *recorder) EmitNoted(ctx context.Context, o stream.Out, note []byte) error {
	return r.record(output{o, note, true}, func() error { return r.emitter.EmitNoted(ctx, o, note) })
}

func (r *recorder) Offer(o stream.Out) error {
	return r.record(output{Out: o}, func() error { return r.emitter.Offer(o) })
}

func (r *recorder) EmitBatch(ctx context.Context, outs []stream.Out) error {
	for _, o := range outs {
		if err := r.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

func (r *recorder) record(o output, emit func() error) error {
	if !r.defers {
		if err := emit(); err != nil {
			return err
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if o.Port != stream.PortErr {
		if o.Port != "" {
			r.text = append(r.text, o.Port+": "...)
		}
		r.text = append(append(r.text, o.Body...), '\n')
		r.outputs++
	}
	if r.defers {
		o.Out = stream.Out{Body: bytes.Clone(o.Body), Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port}
		o.note = bytes.Clone(o.note)
		r.deferred = append(r.deferred, o)
	}
	return nil
}

// flush emits the deferred outputs, after the handler has returned.
func (r *recorder) flush(ctx context.Context) (err error) {
	for _, o := range r.deferred {
		if o.noted {
			err = r.emitter.EmitNoted(ctx, o.Out, o.note)
		} else {
			err = r.emitter.Emit(ctx, o.Out)
		}
		if unwanted := o.Port == stream.PortErr && errors.Is(err, stream.ErrNoEdge); err != nil && !unwanted {
			return err
		}
	}
	return nil
}
