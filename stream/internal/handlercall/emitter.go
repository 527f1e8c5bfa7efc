package handlercall

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/assembly"
	"weir/stream/internal/idpath"
	"weir/stream/internal/memory"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/seqpath"
	"weir/stream/send"
	"weir/stream/wire"
)

// Emitter implements stream.Emitter for one input record of a batch.
//
// The ID of an output says whether it is the last output of its input. The emitter therefore holds back the
// newest output until the next one arrives or the handler returns. As a side benefit, the last outputs of all
// records in a batch are sent together, under one lock. If a merge or an ordered role is downstream
// (Batch.DefersOutputs), all outputs are deferred until the handler returns.
//
// The exported fields describe the input, and are constant during a call. The others are protected by Batch.mu.
type Emitter struct {
	IsKeyed  bool // the input came on a keyed edge, so Slot and Lane are valid
	Slot     uint8
	Lane     uint8                 // hash bucket of the key within the slot
	Group    *assembly.Group       // if the input is the result of a merge, the parts that it was joined from; otherwise nil
	SeqPath  seqpath.Path          // of the input
	Location string                // line number and file at which the input starts; see stream.HeaderAt
	Calls    responsecache.Attempt // counts the program or endpoint calls of this attempt; Record.Calls points here

	batch *Batch
	index int // of the input in Batch.Records

	packedInput []byte // the body with which the input has arrived, if it has buffers; constant during a call
	hasNoText   bool   // see Batch.HasNoText; likewise

	pendingOutput    stream.Out        // the output that is held back; its slices point into buf
	buf              []byte            // reused across batches
	spareBuf         []byte            // alternates with buf while an output is being sent
	headers          map[string]string // backing map for pendingOutput.Header; reused like buf
	hasPendingOutput bool              // pendingOutput is valid
	ordinal          int               // number of pendingOutput among the outputs, from 0
	stderrCount      int               // outputs so far at PortErr, the port for a program's stderr
	failedLines      int               // lines of the input that became dead letters
	nackErr          error             // why the input failed; nil if it has not
	closed           bool
	isFinished       bool // Finish has sent all outputs, and released the input

	deferred         []stream.Out // the outputs before pendingOutput, if a merge or an ordered role is downstream
	deferredBytes    int64
	unspillableBytes int64 // the part of deferredBytes that stays in memory; counted only with Config.HasGenerator
	inputLineCount   int64 // cache for inputLines; 0 until it is computed
	// annotations holds, by ordinal, extra bytes that the handler has attached to an output for the downstream merge. They
	// travel with the output's sequence path, and so have its type.
	annotations map[int]seqpath.Path

	// unrouted holds outputs for ports without an edge. They become dead letters once the input has been handled.
	unrouted      []stream.Out
	unroutedBytes int
}

// maxUnroutedOutputs limits the outputs of one record that go to ports without an edge. Every line of a block may be
// such an output, and a tap's block rarely has more lines.
const maxUnroutedOutputs = 1 << 16

// maxUnspillableBytes limits the memory for the deferred outputs of a generator, which allows for a million large ones.
const maxUnspillableBytes = 256 << 20

// maxRetainedBufferBytes limits the buffer space that an emitter retains between batches. The first emitter of a batch
// is normally exempt. It is not if the handler is a batching.BulkHandler, which works on all records of a batch concurrently,
// because such a role has hundreds of batches.
const maxRetainedBufferBytes = 4 << 10

// newItem converts an output into the form that the outlet sends, with its ID and lineage.
func (e *Emitter) newItem(o *stream.Out, ordinal int, last bool) send.Output {
	id := &e.batch.Records[e.index].ID
	if o.Header != nil && e.WouldHoldFile(o) {
		o = e.holdFile(o)
	}
	return e.withLineage(send.Output{
		Record: wire.Record{
			Source: id.Source, Gen: id.Gen, Claim: e.batch.Claims[e.index], Seq: id.Seq,
			Path:    idpath.Child(id.Path, e.batch.outlet.RoleHash(), ordinal, last),
			Attempt: 1, Key: o.Key, Body: o.Body, Header: e.outputHeader(o),
		},
		Port:    o.Port,
		Tracker: e.batch.Trackers[e.index],
	}, ordinal)
}

// newStderrItem converts the next output at PortErr. These outputs are numbered separately, because a program may print
// different diagnostics on each attempt, and that must not change the IDs of its other outputs.
func (e *Emitter) newStderrItem(o *stream.Out) send.Output {
	e.stderrCount++
	if o.Buffers != nil {
		o = new(recordconv.Pack(*o))
	}
	// Ordinary outputs have ordinals from 0 up, and outputs without an edge have negative ones down to minUnroutedOrdinal.
	// Stderr outputs count down from there, and none of them is the last output.
	return e.newItem(o, minUnroutedOrdinal-e.stderrCount, false)
}

// lastOutputIndex returns the index of the last output that is not at PortErr, or -1 if there is none.
func lastOutputIndex(outs []stream.Out) int {
	last := len(outs) - 1
	for last >= 0 && outs[last].Port == stream.PortErr {
		last--
	}
	return last
}

// outputHeader returns the headers for an output, as rewritten by the callback OutletConfig.Stamp. If the new
// headers would exceed the size limit, it returns the original ones.
func (e *Emitter) outputHeader(o *stream.Out) map[string]string {
	header, stamp := recordconv.MarkedHeader(o), e.batch.outlet.Config().Stamp
	if stamp == nil {
		return header
	}
	r := wire.Record{Key: o.Key, Header: stamp(&e.batch.Records[e.index], header, e.batch.StartedAt)}
	if r.Check() != nil {
		return header
	}
	return r.Header
}

// setPendingOutput stores a copy of o as the held-back output.
func (e *Emitter) setPendingOutput(o *stream.Out) {
	header := o.Header
	if o.Buffers == nil {
		e.buf = append(e.buf[:0], o.Body...)
	} else {
		if size := docbuffer.BodyBytes(o.Body, o.Buffers) + len(o.Key); cap(e.buf) < size {
			e.buf = memory.GetScratch(size)
		}
		e.buf = docbuffer.AppendBody(e.buf[:0], o.Body, o.Buffers)
		e.batch.PackedOutputBytes += len(e.buf)
		header = docbuffer.Mark(header)
	}
	n := len(e.buf)
	e.buf = append(e.buf, o.Key...)
	e.pendingOutput = stream.Out{Body: e.buf[:n:n], Port: o.Port}
	if e.hasPendingOutput { // the previous output still uses the map
		e.headers = nil
	}
	if header != nil {
		if clear(e.headers); e.headers == nil {
			e.headers = make(map[string]string, len(header))
		}
		maps.Copy(e.headers, header)
		e.pendingOutput.Header = e.headers
	}
	if o.Key != nil {
		e.pendingOutput.Key = e.buf[n:]
	}
	e.hasPendingOutput = true
	e.ordinal++
}

// checkOutput returns an error if o cannot be emitted.
func (e *Emitter) checkOutput(o *stream.Out) error {
	if e.closed {
		return stream.ErrClosed
	}
	if e.batch.outlet == nil {
		return stream.ErrNoEdge
	}
	if o.Header != nil { // The headers must leave space for the marks that are added later.
		marked := stream.Out{Body: o.Body, Key: o.Key, Header: recordconv.MarkedHeader(o), Port: o.Port}
		if o.Buffers != nil {
			marked.Header = docbuffer.Mark(marked.Header)
		}
		o = &marked
	}
	return e.batch.outlet.CheckOutput(o)
}

// resolveAndCheck is checkOutput for an output whose buffers are not resolved yet.
func (e *Emitter) resolveAndCheck(o *stream.Out) error {
	if !e.closed { // The input of a closed emitter may be gone.
		if err := e.resolveBuffers(o); err != nil {
			return err
		}
	}
	return e.checkOutput(o)
}

// storeUnrouted handles an error from checkOutput. If the error means that no edge starts at the output's port, and the
// role has a dead letter store, it saves the output as a future dead letter and returns nil. Otherwise it returns an
// error. The caller must hold Batch.mu.
func (e *Emitter) storeUnrouted(o *stream.Out, err error) error {
	if !errors.Is(err, stream.ErrNoEdge) || o.Port == "" || o.Port == stream.PortErr || e.batch.outlet == nil || e.batch.role.StoreDeadLetter == nil {
		return err
	}
	if e.unroutedBytes += len(docbuffer.TextOf(o.Body, o.Header)); len(e.unrouted) == maxUnroutedOutputs || e.unroutedBytes > e.batch.role.RecordMax {
		return fmt.Errorf("more than %d outputs or %d bytes of one record: %w", maxUnroutedOutputs, e.batch.role.RecordMax, err)
	}
	packed := recordconv.Pack(*o)
	e.unrouted = append(e.unrouted, stream.Out{Body: slices.Clone(packed.Body), Key: slices.Clone(o.Key), Header: maps.Clone(packed.Header), Port: o.Port})
	return nil
}

// HasUnrouted reports whether the input has outputs for ports without an edge. The emitter must be closed.
func (e *Emitter) HasUnrouted() bool { return e.unrouted != nil }

// Emit implements stream.Emitter.
func (e *Emitter) Emit(ctx context.Context, o stream.Out) error {
	if err := e.batch.outlet.AwaitTypedValues(ctx, o.Buffers); err != nil {
		return err
	}
	if o.Buffers != nil && !o.Buffers.HasOnlyTypedValues() && !e.batch.DefersOutputs {
		if err := e.batch.awaitGate(ctx); err != nil {
			return err
		}
	}
	e.batch.mu.Lock()
	if err := e.resolveAndCheck(&o); err != nil {
		err = e.storeUnrouted(&o, err)
		e.batch.mu.Unlock()
		return err
	}
	if e.batch.DefersOutputs {
		defer e.batch.mu.Unlock()
		return e.deferOutput(&o)
	}
	if o.Port == stream.PortErr {
		return e.sendAndUnlock(ctx, []send.Output{e.newStderrItem(&o)}, nil)
	}
	if !e.hasPendingOutput {
		e.setPendingOutput(&o)
		e.batch.mu.Unlock()
		return nil
	}
	items := [1]send.Output{e.newItem(&e.pendingOutput, e.ordinal, false)}
	inUseBuf := e.buf
	e.buf, e.spareBuf = e.spareBuf, nil
	e.setPendingOutput(&o)
	return e.sendAndUnlock(ctx, items[:], inUseBuf)
}

// sendAndUnlock passes items to the outlet. The caller must hold Batch.mu, which sendAndUnlock releases. inUseBuf,
// which may be nil, backs the items, and is recycled afterward.
//
// The input cannot be acked until sendAndUnlock returns, even if the handler returns first. An error nacks the input,
// because one of its outputs is lost.
func (e *Emitter) sendAndUnlock(ctx context.Context, items []send.Output, inUseBuf []byte) error {
	// The input's ack tracker acks it when its reference count drops to zero. Hold a reference during the send.
	t := items[0].Tracker
	atomic.AddInt32(&t.Refs, 1)
	e.batch.activeSends++
	e.batch.mu.Unlock()
	err := e.batch.outlet.Emit(ctx, items)
	e.batch.mu.Lock()
	e.batch.activeSends--
	if e.closed {
		e.spareBuf = nil
	} else if e.spareBuf = inUseBuf; err != nil && e.nackErr == nil {
		e.nackErr = err
	}
	e.batch.mu.Unlock()
	e.batch.outlet.Config().Budget.Slabs.ReleaseOne(t) // drops that reference
	return err
}

// filterRoutable returns the outputs whose port has an edge, and saves the others as future dead letters. The caller
// must hold Batch.mu.
func (e *Emitter) filterRoutable(outs []stream.Out) ([]stream.Out, error) {
	routable := outs
	for i := range outs {
		err := e.checkOutput(&outs[i])
		if err != nil {
			if err = e.storeUnrouted(&outs[i], err); err != nil {
				return nil, err
			}
			if len(routable) == len(outs) {
				routable = slices.Clone(outs[:i])
			}
		} else if len(routable) < len(outs) {
			routable = append(routable, outs[i])
		}
	}
	return routable, nil
}

// EmitBatch implements stream.Emitter.
func (e *Emitter) EmitBatch(ctx context.Context, outs []stream.Out) error {
	if len(outs) == 0 {
		return nil
	}
	e.batch.mu.Lock()
	outs, err := e.packAll(outs)
	if err == nil {
		outs, err = e.filterRoutable(outs)
	}
	if err != nil || len(outs) == 0 {
		e.batch.mu.Unlock()
		return err
	}
	if e.batch.DefersOutputs {
		defer e.batch.mu.Unlock()
		for i := range outs {
			if err := e.deferOutput(&outs[i]); err != nil {
				return err
			}
		}
		return nil
	}
	items := make([]send.Output, 0, len(outs))
	last := lastOutputIndex(outs)
	if e.hasPendingOutput && last >= 0 {
		items = append(items, e.newItem(&e.pendingOutput, e.ordinal, false))
		e.buf = nil // the item owns the buffer now
	}
	for i := range outs {
		switch {
		case outs[i].Port == stream.PortErr:
			items = append(items, e.newStderrItem(&outs[i]))
		case i == last:
			e.setPendingOutput(&outs[i])
		default:
			e.ordinal++
			items = append(items, e.newItem(&outs[i], e.ordinal, false))
		}
	}
	if len(items) == 0 {
		e.batch.mu.Unlock()
		return nil
	}
	return e.sendAndUnlock(ctx, items, nil)
}

// Offer is a non-blocking Emit: it returns ErrBusy instead of waiting for credit.
func (e *Emitter) Offer(o stream.Out) error {
	e.batch.mu.Lock()
	defer e.batch.mu.Unlock()
	if err := e.resolveAndCheck(&o); err != nil {
		return e.storeUnrouted(&o, err)
	}
	if e.batch.DefersOutputs {
		return e.deferOutput(&o)
	}
	if o.Port == stream.PortErr {
		item := e.newStderrItem(&o)
		err := e.batch.outlet.TryEmit(&item)
		if err != nil {
			e.stderrCount--
			e.batch.Progress() // Waiting for downstream must not count against the handler's deadline.
		}
		return err
	}
	if e.hasPendingOutput {
		previous := e.newItem(&e.pendingOutput, e.ordinal, false)
		if err := e.batch.outlet.TryEmit(&previous); err != nil {
			e.batch.Progress() // the handler is not the one that is stalled
			return err
		}
		e.batch.outlet.ReportIfDeadLetter(&previous)
	} else if !e.batch.outlet.Writable() {
		e.batch.Progress()
		return stream.ErrBusy
	}
	e.setPendingOutput(&o)
	return nil
}

// deferOutput retains an output until the handler returns, as required upstream of a merge or an ordered role. It fails
// the input if its outputs need too much memory. The caller must hold Batch.mu.
func (e *Emitter) deferOutput(o *stream.Out) error {
	// Amplification is the growth from one input line to all of its outputs.
	limit := int64(assembly.MaxAmplifiedBytes(e.batch.outlet.Config().Budget))
	records := 1
	if e.batch.outlet.EdgeGroups().SplitsLines { // a keyed edge may turn each line into a record
		records = int(stream.Lines(docbuffer.TextOf(o.Body, o.Header)))
	}
	size, overhead := len(o.Body)+o.Buffers.Bytes(), records*memory.QueuedRecordOverhead
	e.deferredBytes += int64(size + overhead)
	if e.batch.role.HasGenerator {
		if size >= minHeldOutputBytes { // It can be spilled.
			size = 0
		}
		if e.unspillableBytes += int64(size + overhead); e.unspillableBytes > maxUnspillableBytes {
			e.nackErr = stream.Poison(fmt.Errorf("too much output: %d outputs of one call are waiting for it to return: yield fewer and larger ones", e.ordinal+1))
			return e.nackErr
		}
	} else if e.deferredBytes > limit && e.deferredBytes/e.inputLines() > limit {
		e.nackErr = stream.Poison(fmt.Errorf("too much output: the outputs of one line have more than %d bytes, a quarter of the memory, before a merge or an order: %s",
			limit, assembly.AmplificationHint))
		return e.nackErr // the input fails even if the handler ignores this error
	}
	if e.hasPendingOutput {
		e.chargeLastOutput() // counts pendingOutput against the memory budget
		e.deferred = append(e.deferred, e.pendingOutput)
		e.buf = nil // the deferred output owns the buffer now
	}
	e.setPendingOutput(o)
	return nil
}

// inputLines returns the number of lines that the input has, or had at its fork. Memory limits apply per line, so that
// they do not depend on the size of a block.
func (e *Emitter) inputLines() int64 {
	if e.inputLineCount == 0 {
		atFork, _ := e.ForkLines()
		e.inputLineCount = max(int64(e.batch.Records[e.index].LineCount()), int64(atFork), 1)
	}
	return e.inputLineCount
}

// appendDeferredItems appends all deferred outputs to items, each with its position among its siblings. If no output goes
// toward a merge or an ordered role that is waiting for this input, it appends a tombstone.
func (e *Emitter) appendDeferredItems(items []send.Output) []send.Output {
	if e.hasPendingOutput {
		e.deferred = append(e.deferred, e.pendingOutput)
	}
	// groups summarizes the edges that lead to a merge or an ordered role. An output is sequenced, that is, gets a sequence
	// path, if its port has such an edge. If there are none, all outputs are.
	groups := e.batch.outlet.EdgeGroups()
	isSequenced := func(o *stream.Out) bool { return groups.Count == 0 || slices.Contains(groups.Ports, o.Port) }
	total := 0
	for i := range e.deferred {
		if isSequenced(&e.deferred[i]) {
			total++
		}
	}
	var siblings *seqpath.SiblingSet
	if total > 1 {
		siblings = seqpath.NewSiblingSet()
	}
	items = slices.Grow(items, len(e.deferred))
	n, last := 0, lastOutputIndex(e.deferred)
	byPort := ordinalsByPort(e.batch.role.Handler, e.deferred) // nil unless the handler wants its outputs numbered port by port
	for i := range e.deferred {
		var item send.Output
		switch {
		case e.deferred[i].Port == stream.PortErr:
			item = e.newStderrItem(&e.deferred[i])
		case byPort != nil:
			item = e.newItem(&e.deferred[i], byPort[i], byPort[i] == len(byPort)-1)
		default:
			item = e.newItem(&e.deferred[i], i-e.stderrCount, i == last)
		}
		if isSequenced(&e.deferred[i]) {
			item.Position = seqpath.Position{ParentPath: e.SeqPath, Annotation: e.annotations[i], TombstoneKind: seqpath.TombstoneNoOutput,
				Index: n, Last: n == total-1, Siblings: siblings}
			if siblings != nil {
				siblings.Add(item.Port, item.Record.Body)
			}
			n++
		}
		items = append(items, item)
	}
	if total == 0 && e.SeqPath != nil && !e.batch.outlet.Config().Hooks.Has(datapath.BugNoVoid) { // BugNoVoid is the simulator's bug of omitting the tombstone
		item := e.newItem(&stream.Out{}, 0, true)
		item.Position = seqpath.Position{ParentPath: e.SeqPath, NoOutput: true, TombstoneKind: seqpath.TombstoneNoOutput, Last: true}
		items = append(items, item)
	}
	return items
}

// minHeldOutputBytes is the size from which an output that waits for its handler to return is charged to the budget,
// and may be spilled. Smaller ones are not worth a write.
const minHeldOutputBytes = 1 << 10

// chargeLastOutput charges the emitter's newest output to the budget, and spills it if necessary. It is called upstream
// of a merge or an ordered role, where no output is sent until the handler returns, so that outputs can pile up. e.buf
// holds the output's body, followed by its key. The caller must hold Batch.mu.
func (e *Emitter) chargeLastOutput() {
	if len(e.buf) < minHeldOutputBytes {
		return
	}
	mapped, held := e.batch.role.Held.HoldOrSpill(e.buf, nil)
	e.batch.heldOutputs = append(e.batch.heldOutputs, held)
	if n := len(e.pendingOutput.Body); mapped != nil {
		if e.pendingOutput.Body = mapped[:n:n]; e.pendingOutput.Key != nil {
			e.pendingOutput.Key = mapped[n:]
		}
	}
}

// withLineage returns item with its lineage set. It skips the last output, which gets its lineage in
// Batch.FlushOutputs, after all others. It also skips outputs at PortErr, because stderr is not part of a result. The
// caller must hold Batch.mu.
func (e *Emitter) withLineage(item send.Output, ordinal int) send.Output {
	if item.Record.Path&1 == 0 && item.Port != stream.PortErr { // the lowest bit of the ID path marks the last output
		s := &e.batch.weights[e.index]
		item.Record.Lineage = s.Next(item.Record.Path, item.Record.Body)
		item.Record.Lineage.Redelivered = s.IsOutputRedelivered(ordinal)
	}
	return item
}

// assignFinalLineage gives the input's remaining weight to the last output among items. The caller must hold Batch.mu.
func (e *Emitter) assignFinalLineage(items []send.Output) {
	s := &e.batch.weights[e.index]
	// Some of the input became dead letters, or failed. unrouted holds outputs for ports without an edge, which become dead
	// letters too.
	if e.failedLines > 0 || e.unrouted != nil || e.nackErr != nil {
		s.PreventCompletion()
	}
	for i := range items {
		if r := &items[i].Record; r.Path&1 == 1 {
			r.Lineage = s.Final()
			r.Lineage.Redelivered = s.IsOutputRedelivered(max(e.ordinal, 0))
		}
	}
}

// RetainFiles implements fileref.Retainer.
func (e *Emitter) RetainFiles(release func()) error {
	b := e.batch
	if b.outlet == nil {
		return stream.ErrNoEdge
	}
	switch {
	case b.outlet.OutputsOutliveAck():
		return errors.New("such an output cannot go to a lossy edge, a merge or an ordered role: raise record-max, or store it with a directory sink")
	case !b.CaptureOnly:
		b.Trackers[e.index].AddCleanup(release)
	case b.IsProbe: // a breaker's probe with one line of a block, whose outputs are discarded
		release()
	default: // Work for another node is never acked here.
		return ErrCapturedFailure
	}
	return nil
}
