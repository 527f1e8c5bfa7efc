package simmodel

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"hash/crc64"
	"maps"
	"strings"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/record/docbuffer"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/stream/receive"
)

const (
	// DefaultHandlerTime is the default virtual time that a step or a program takes for a batch.
	DefaultHandlerTime = time.Millisecond
	// maxExcerptBytes is how much of a line a report quotes.
	maxExcerptBytes = 60
)

// errInjectedFailure is the error of every batch while the scenario makes the node's handlers fail.
var errInjectedFailure = errors.New("the scenario has broken this node")

// A deliveryKey identifies a record at a role. It stays the same when the record is redelivered, and in every simulated
// run of the pipeline. The record's ID would not do, because it includes the generation, a random number that changes
// whenever a tap's numbering starts over.
type deliveryKey struct {
	role         string
	sourceRecord // the partition and index of the source record from which the record descends
	// ancestryHash is stream.ID.Path, a hash of how the record descends from its source record. contentHash comes from
	// hashRecord.
	ancestryHash, contentHash uint64
}

// hashRecord returns a hash of the body of a record and, for the input of a merge, of the part from each branch.
func hashRecord(r *stream.Record) uint64 {
	table := crc64.MakeTable(crc64.ECMA)
	sum := crc64.Checksum(r.Buffers.WithDigests(r.Body), table)
	for i := range r.Parts {
		sum = crc64.Update(sum+1, table, r.Parts[i].Buffers.WithDigests(r.Parts[i].Body))
	}
	return sum
}

// comparableText returns text without references, which differ between runs. A line that has any gets their summaries, followed
// by a checksum of their values.
func comparableText(text []byte, buffers *docbuffer.Set) []byte {
	if buffers == nil {
		return text
	}
	lines := bytes.Split(text, []byte("\n"))
	for i, line := range lines {
		if buffers.UsedBy(line) != nil {
			lines[i] = fmt.Appendf(docbuffer.AppendSummary(nil, line, buffers), " (CRC %08x)", crc32.ChecksumIEEE(buffers.WithDigests(line)))
		}
	}
	return bytes.Join(lines, []byte("\n"))
}

// instrumentedHandler wraps the handler of a role on a simulated node. It applies the faults that the scenario injects,
// such as stalls and slowdowns, and records all outputs in order to detect a role that is not deterministic.
type instrumentedHandler struct {
	roleInstance // the role, its node and its injected faults, and in the field run, the state of the simulated run
	inner        stream.Handler
	// isProgram is set if inner runs an external program. A goroutine that waits for a real process would stop virtual time,
	// so cfg.RealTime makes all calls of such a handler on goroutines outside the simulation.
	isProgram bool
	// callsService is set if the role runs a program or calls an endpoint, even if inner is a stub.
	callsService bool
}

// Run runs the background work of the inner handler, such as the processes of a long-running program, until ctx is
// done.
func (h *instrumentedHandler) Run(ctx context.Context) error {
	runner, ok := h.inner.(stream.HandlerRunner)
	switch {
	case ok && h.isProgram:
		// startBackground starts runner.Run immediately. The function that it returns, which stops it, is deferred.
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
	return h.runAttempts(ctx, b.Records, func(attempts []*attempt) error {
		// For the report, count each line as a first call, a repeated call, or a hit in the response cache.
		h.countCalls(b.Records)
		if err := wait.Sleep(ctx, h.serviceTime); err != nil {
			return err
		}
		if h.faults.Broken() {
			return errInjectedFailure
		}
		return h.handleAndRecord(ctx, b, attempts)
	})
}

// handleAndRecord calls the inner handler with a recordingEmitter for each record, and checks the outputs of the
// records that succeed.
func (h *instrumentedHandler) handleAndRecord(ctx context.Context, b *stream.Batch, attempts []*attempt) (err error) {
	recorders := make([]recordingEmitter, b.Len())
	emitters := make([]stream.Emitter, b.Len())
	for i := range recorders {
		recorders[i] = recordingEmitter{extendedEmitter: b.To(i).(extendedEmitter), buffered: h.isProgram} // b.To(i) is the real emitter of record i
		recorders[i].inputBuffers = b.Records[i].Buffers
		for _, part := range b.Records[i].Parts {
			recorders[i].inputBuffers = docbuffer.Union(recorders[i].inputBuffers, part.Buffers)
		}
		emitters[i] = &recorders[i]
	}
	// Divert makes the handler's outputs go to the recorders during the call, and reports which records it has nacked.
	nacked := receive.Divert(b, emitters, func() {
		if h.isProgram {
			err = h.run.cfg.RealTime.callWithContext(ctx, func(ctx context.Context) error { return h.inner.Handle(ctx, b) })
		} else {
			err = h.inner.Handle(ctx, b)
		}
	})
	for i := range recorders {
		switch flushErr := recorders[i].flush(ctx); {
		case flushErr != nil:
			b.Nack(i, flushErr)
		case ctx.Err() != nil:
		case nacked[i], err != nil && b.Len() == 1: // The error of a larger batch may be due to another record.
			h.run.recordRejection(attempts[i])
		case err == nil:
			h.recordHandled(&b.Records[i], recorders[i].text)
		}
		// The check for duplicates needs to know whether the result of a source record can consist of several records.
		if recorders[i].outputs > 1 {
			h.run.mu.Lock()
			h.run.sawMultipleOutputs = true
			h.run.mu.Unlock()
		}
	}
	return err
}

// recordHandled does the bookkeeping for a record that the role has handled successfully. It adds the event to the
// history, fills the simulated response cache, and looks up the role's earlier output for the record, in this run or in
// the reference run. If there is none, it stores the output and updates lastProgressAt, by which a stuck run is detected.
// If the earlier output differs, it marks the role as nondeterministic.
func (h *instrumentedHandler) recordHandled(record *stream.Record, output []byte) {
	r := h.run
	r.mu.Lock()
	defer r.mu.Unlock()
	key := h.deliveryKeyLocked(record)
	r.addEventLocked(check.EventHandled, h.node, h.role, key.sourceRecord, record)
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

// extendedEmitter is a stream.Emitter with all the optional methods that handlers look for by type assertion.
type extendedEmitter interface {
	stream.Emitter
	// Annotator provides EmitNoted, which emits an output together with a note. A note is a short byte string that a role on a
	// branch of a fork passes to the merge, and that no other role sees.
	stream.Annotator
	// ForkLines tells a merge how many lines were in the block that its fork received, and how many of them were not blank.
	ForkLines() (lines, nonBlank int)
	Branch(part int) int // the index of the branch through which a part has reached the merge
}

// A recordingEmitter forwards the outputs of one record, and keeps their text for comparison.
type recordingEmitter struct {
	extendedEmitter
	// buffered makes the emitter hold the outputs until flush. It is set for a program, whose handler runs on goroutines
	// outside the simulation. Links belong to the simulation, and testing/synctest forbids other goroutines to use them.
	buffered     bool
	inputBuffers *docbuffer.Set // an output may refer to these without listing them

	// mu protects the fields below.
	mu             sync.Mutex
	text           []byte           // all outputs except a program's stderr (stream.PortErr), which may differ between attempts
	outputs        int              // number of outputs in text
	pendingOutputs []bufferedOutput // the outputs that wait for flush
}

// bufferedOutput holds the arguments of a call to Emit or EmitNoted.
type bufferedOutput struct {
	stream.Out
	note    []byte // the bytes for the merge that were passed to EmitNoted
	hasNote bool
}

func (r *recordingEmitter) Emit(ctx context.Context, o stream.Out) error {
	return r.record(bufferedOutput{Out: o}, func() error { return r.extendedEmitter.Emit(ctx, o) })
}

func (r *recordingEmitter) EmitNoted(ctx context.Context, o stream.Out, note []byte) error {
	return r.record(bufferedOutput{o, note, true}, func() error { return r.extendedEmitter.EmitNoted(ctx, o, note) })
}

// Offer is the form of Emit that does not wait for credit.
func (r *recordingEmitter) Offer(o stream.Out) error {
	return r.record(bufferedOutput{Out: o}, func() error { return r.extendedEmitter.Offer(o) })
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
		r.text = append(append(r.text, comparableText(o.Body, docbuffer.Union(o.Buffers, r.inputBuffers))...), '\n')
		r.outputs++
	}
	if r.buffered {
		o.Out = stream.Out{Body: bytes.Clone(o.Body), Key: bytes.Clone(o.Key), Header: maps.Clone(o.Header), Port: o.Port, Buffers: o.Buffers.Clone()}
		o.note = bytes.Clone(o.note)
		r.pendingOutputs = append(r.pendingOutputs, o)
	}
	return nil
}

// flush emits the buffered outputs. It must be called in virtual time, after the handler has returned.
func (r *recordingEmitter) flush(ctx context.Context) (err error) {
	for _, o := range r.pendingOutputs {
		if o.hasNote {
			err = r.extendedEmitter.EmitNoted(ctx, o.Out, o.note)
		} else {
			err = r.extendedEmitter.Emit(ctx, o.Out)
		}
		if ignorable := o.Port == stream.PortErr && errors.Is(err, stream.ErrNoEdge); err != nil && !ignorable {
			return err
		}
	}
	return nil
}

// TakesBuffers implements docbuffer.Consumer.
func (h *instrumentedHandler) TakesBuffers() bool { return docbuffer.IsTakenBy(h.inner) }
