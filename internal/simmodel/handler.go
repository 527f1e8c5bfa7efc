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
	"weir/internal/breaker"
	"weir/sim/check"
	"weir/stream"
)

const (
	// DefaultHandlerTime is the default virtual time that a step or a program takes for a batch.
	DefaultHandlerTime = time.Millisecond
	// maxExcerptBytes is how much of a line a report quotes.
	maxExcerptBytes = 60
)

var errBroken = errors.New("the scenario has broken this node")

// A deliveryKey identifies a record at a role. Unlike the record's ID, it is the same on redelivery and in all runs.
type deliveryKey struct {
	role string
	sourceRecord
	// lineageHash is stream.ID.Path, a hash of how the record descends from its source record. contentHash comes from
	// hashRecord.
	lineageHash, contentHash uint64
}

// hashRecord returns a hash of the body of a record and, for the input of a merge, of the part from each branch.
func hashRecord(r *stream.Record) uint64 {
	table := crc64.MakeTable(crc64.ECMA)
	sum := crc64.Checksum(r.Body, table)
	for i := range r.Parts {
		sum = crc64.Update(sum+1, table, r.Parts[i].Body)
	}
	return sum
}

// instrumentedHandler wraps the handler of a role on a simulated node. It applies the faults that the scenario injects,
// such as stalls and slowdowns, and records all outputs in order to detect a role that is not deterministic.
type instrumentedHandler struct {
	roleInstance
	inner     stream.Handler
	isProgram bool // inner runs an external program, and must be called in real time
	// callsService is set if the role runs a program or calls an endpoint, even if inner is a stub.
	callsService bool
}

// Run runs the background work of the inner handler, such as the processes of a long-running program, until ctx is
// done.
func (h *instrumentedHandler) Run(ctx context.Context) error {
	runner, ok := h.inner.(stream.HandlerRunner)
	switch {
	case ok && h.isProgram:
		defer h.run.cfg.RealTime.startBackground(runner.Run)()
	case ok:
		return runner.Run(ctx)
	}
	<-ctx.Done()
	return context.Cause(ctx)
}

// CalledService gives the role a breaker if it has one outside the simulator. It implements breaker.Caller.
func (h *instrumentedHandler) CalledService() (breaker.Service, bool) {
	return breaker.Service{}, h.callsService
}

func (h *instrumentedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if breaker.IsCheck(ctx) { // A check only tests the scenario's fault, and is not part of the history.
		if h.faults.Broken() {
			return errBroken
		}
		return nil
	}
	// Run the batch under the faults that the scenario currently injects into this role.
	return h.faults.Work(ctx, func() error {
		h.countCalls(b.Records) // for the report: is each line a first call, a repeated call, or a hit in the response cache?
		if err := wait.Sleep(ctx, h.serviceTime); err != nil {
			return err
		}
		if h.faults.Broken() { // The scenario makes this node fail every batch.
			return errBroken
		}
		return h.handleAndRecord(ctx, b)
	})
}

// handleAndRecord calls the inner handler with a recordingEmitter for each record, and checks the outputs of the
// records that succeed.
func (h *instrumentedHandler) handleAndRecord(ctx context.Context, b *stream.Batch) (err error) {
	recorders := make([]recordingEmitter, b.Len())
	emitters := make([]stream.Emitter, b.Len())
	for i := range recorders {
		recorders[i] = recordingEmitter{fullEmitter: b.To(i).(fullEmitter), buffered: h.isProgram} // b.To(i) is the real emitter of record i
		emitters[i] = &recorders[i]
	}
	// Divert makes the handler's outputs go to the recorders during the call, and reports which records it has nacked.
	nacked := b.Divert(emitters, func() {
		if h.isProgram {
			err = h.run.cfg.RealTime.callWithContext(ctx, func(ctx context.Context) error { return h.inner.Handle(ctx, b) })
		} else {
			err = h.inner.Handle(ctx, b)
		}
	})
	for i := range recorders {
		if flushErr := recorders[i].flush(ctx); flushErr != nil {
			b.Nack(i, flushErr)
		} else if err == nil && ctx.Err() == nil && !nacked[i] {
			h.checkDeterminism(&b.Records[i], recorders[i].text)
		}
		if recorders[i].outputs > 1 {
			h.run.mu.Lock()
			h.run.sawMultipleOutputs = true
			h.run.mu.Unlock()
		}
	}
	return err
}

// checkDeterminism stores the role's output for a record. If the role has produced a different output for the same
// record before, in this run or in the reference run without faults, the role is marked as nondeterministic.
func (h *instrumentedHandler) checkDeterminism(record *stream.Record, output []byte) {
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	src := r.sourceRecordLocked(record.ID)
	r.addEventLocked(check.EventHandled, h.node, h.role, src, record)
	key := deliveryKey{h.role, src, record.ID.Path, hashRecord(record)}
	h.cacheResponseLocked(key) // models the response cache, so that a redelivery counts as a hit
	prev, known := r.outputs[key]
	if !known && r.cfg.Reference != nil {
		prev, known = r.cfg.Reference.outputs[key]
	}
	switch {
	case !known:
		r.outputs[key] = r.internLocked(output)
		r.lastProgressAt = time.Now()
	case prev != string(output) && r.nondeterministic[h.role] == "":
		r.nondeterministic[h.role] = quoteDifference(prev, string(output))
	}
}

// quoteDifference quotes two texts around the point where they first differ.
func quoteDifference(a, b string) string {
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	from := max(strings.LastIndexByte(a[:same], '\n')+1, same-maxExcerptBytes/2)
	return quoteExcerpt(a[from:]) + ", then " + quoteExcerpt(b[from:])
}

// quoteExcerpt quotes the beginning of the first line of text.
func quoteExcerpt(text string) string {
	line, _, _ := strings.Cut(text, "\n")
	return fmt.Sprintf("%#.*q", maxExcerptBytes, line)
}

// fullEmitter has all the optional methods that handlers look for on their stream.Emitter.
type fullEmitter interface {
	stream.Emitter
	// Noter provides EmitNoted, which emits an output together with a note. A note is a short byte string that a role on a
	// branch of a fork passes to the merge, and that no other role sees.
	stream.Noter
	ForkLines() (lines, nonBlank int) // how many lines the fork upstream of a merge has sent, and how many were not blank
	Branch(part int) int              // the index of the branch through which a part has reached the merge
}

// A recordingEmitter forwards the outputs of one record, and keeps their text for comparison.
type recordingEmitter struct {
	fullEmitter
	// buffered holds the outputs until flush. A program's handler runs outside the simulation's virtual time, and such a
	// goroutine must not touch a link.
	buffered bool

	// mu protects the fields below.
	mu       sync.Mutex
	text     []byte           // all outputs except those on the stderr port, which may differ between attempts
	outputs  int              // number of outputs in text
	deferred []bufferedOutput // the outputs that wait for flush
}

// bufferedOutput holds the arguments of a call to Emit or EmitNoted.
type bufferedOutput struct {
	stream.Out
	note    []byte // the bytes for the merge that were passed to EmitNoted
	hasNote bool
}

func (r *recordingEmitter) Emit(ctx context.Context, o stream.Out) error {
	return r.record(bufferedOutput{Out: o}, func() error { return r.fullEmitter.Emit(ctx, o) })
}

func (r *recordingEmitter) EmitNoted(ctx context.Context, o stream.Out, note []byte) error {
	return r.record(bufferedOutput{o, note, true}, func() error { return r.fullEmitter.EmitNoted(ctx, o, note) })
}

// Offer is the form of Emit that does not wait for credit.
func (r *recordingEmitter) Offer(o stream.Out) error {
	return r.record(bufferedOutput{Out: o}, func() error { return r.fullEmitter.Offer(o) })
}

func (r *recordingEmitter) EmitBatch(ctx context.Context, outs []stream.Out) error {
	for _, o := range outs {
		if err := r.Emit(ctx, o); err != nil {
			return err
		}
	}
	return nil
}

// record adds o to the recorded text. It calls emit first, or saves a copy of o for flush if the emitter is buffered.
func (r *recordingEmitter) record(o bufferedOutput, emit func() error) error {
	if !r.buffered {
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
	if r.buffered {
		o.Out = stream.Out{Body: bytes.Clone(o.Body), Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port}
		o.note = bytes.Clone(o.note)
		r.deferred = append(r.deferred, o)
	}
	return nil
}

// flush emits the buffered outputs. It must be called in virtual time, after the handler has returned.
func (r *recordingEmitter) flush(ctx context.Context) (err error) {
	for _, o := range r.deferred {
		if o.hasNote {
			err = r.fullEmitter.EmitNoted(ctx, o.Out, o.note)
		} else {
			err = r.fullEmitter.Emit(ctx, o.Out)
		}
		if ignorable := o.Port == stream.PortErr && errors.Is(err, stream.ErrNoEdge); err != nil && !ignorable {
			return err
		}
	}
	return nil
}
