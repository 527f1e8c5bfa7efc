package handlercall

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/record/document"
	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/assembly"
	"weir/stream/internal/batching"
	"weir/stream/internal/errclass"
	"weir/stream/internal/lineage"
	"weir/stream/internal/memory"
	"weir/stream/internal/recordconv"
	"weir/stream/send"
	"weir/stream/wire"
)

// Batch has the records of one call of a handler, and collects its results. It implements stream.BatchControl. A batch is reused
// for call after call, together with its emitters and their buffers.
//
// The inlet fills it, with Reset and Add, and then passes Batch.Batch to the handler. Afterward it calls FlushOutputs and
// CloseEmitters, reads each record's result with Err, and calls ReleaseBuffers.
type Batch struct {
	stream.Batch
	Trackers      []*acktrack.Tracker    // one for each record
	Claims        []uint64               // for each record, the fencing token under which the tap read it
	Buffers       []*memory.SharedBuffer // what the records point into; the batch holds a reference to each
	Bytes         int                    // total size of the bodies
	StartedAt     time.Time              // when the handler was called
	HasKeyed      bool                   // some record came on a keyed edge
	DefersOutputs bool                   // no output is sent during the call, as upstream of a merge or an ordered role
	CaptureOnly   bool                   // the outputs are collected with CapturedOutputs instead of sent
	IsProbe       bool                   // the call tests whether an open breaker can close

	Releaser       RecordReleaser // nil unless a handler loop has made the batch
	MayFinishEarly bool           // Emitter.Finish takes effect; needs a Releaser

	role   *Role
	outlet *send.Outlet    // nil for a sink
	parts  []stream.Record // backing array for Record.Parts, the inputs of a merged record
	// weights has one entry for each record, which divides the record's lineage weight among its outputs. The entries
	// are protected by mu, except for the record's own lineage (lineage.WeightSplitter.Parent).
	weights        []lineage.WeightSplitter
	items          []send.Output // scratch space for FlushOutputs
	hasPackedInput bool          // some record has arrived with buffers
	progressCalls  atomic.Uint64 // calls of Progress

	mu          sync.Mutex
	activeSends int // calls that are sending outputs or waiting for credit
	// PackedOutputBytes is the size of the call's outputs with buffers. It may be read without mu once the emitters are closed.
	PackedOutputBytes int
	heldOutputs       []*memory.Held // memory charges for the deferred outputs
	emitters          []*Emitter     // at least one for each record; reused with their buffers
	// bundle collects the dead letters for single lines of a block that have failed, so that one write stores them all.
	bundle      []lineDeadLetter
	bundleBytes int // total size of their bodies
}

// Init prepares a zero Batch for the calls of a role. The batch must not be copied afterward.
func (b *Batch) Init(role *Role) { b.BatchControl, b.role, b.outlet = b, role, role.Outlet }

// Reset empties the batch for reuse.
func (b *Batch) Reset() {
	b.Records, b.Trackers, b.Claims, b.Buffers, b.Bytes = b.Records[:0], b.Trackers[:0], b.Claims[:0], b.Buffers[:0], 0
	b.HasKeyed, b.parts, b.weights, b.PackedOutputBytes = false, b.parts[:0], b.weights[:0], 0
	b.hasPackedInput = false
	b.DefersOutputs, b.bundle, b.bundleBytes = b.outlet.FeedsAssembler() || b.role.HoldsOutputs, nil, 0
}

// Role returns the role that the batch belongs to.
func (b *Batch) Role() *Role { return b.role }

// Emitter returns the emitter of record i, which also describes how the record has arrived.
func (b *Batch) Emitter(i int) *Emitter { return b.emitters[i] }

// LargestLen returns the most records that the batch has ever had, for each of which it retains an emitter.
func (b *Batch) LargestLen() int { return len(b.emitters) }

// ReleaseBuffers drops the batch's references to the buffers that its records point into.
func (b *Batch) ReleaseBuffers() {
	for _, buf := range b.Buffers {
		buf.Release()
	}
	if b.hasPackedInput { // An idle batch must not keep large memory from being collected.
		for i, e := range b.emitters[:len(b.Records)] {
			b.Records[i].Body, b.Records[i].Buffers, e.packedInput = nil, nil, nil
		}
		clear(b.Buffers)
	}
}

// Add appends a record that the role from has sent, and resets its emitter. t acks the record.
func (b *Batch) Add(rec *wire.Record, t *acktrack.Tracker, from string) {
	i := len(b.Records)
	b.Records = recordconv.Append(b.Records, rec, from)
	if r := &b.Records[i]; r.Header != nil && b.role.WantsLines {
		r.Header = document.Unmark(r.Header)
	}
	b.Trackers = append(b.Trackers, t)
	b.Claims = append(b.Claims, rec.Claim)
	b.weights = append(b.weights, lineage.WeightSplitter{}) // filled in place, like the record
	b.weights[i].Parent = rec.Lineage
	b.Bytes += len(rec.Body)
	if i == len(b.emitters) {
		b.emitters = append(b.emitters, &Emitter{batch: b, index: i})
	}
	e := b.emitters[i]
	e.hasPendingOutput, e.nackErr, e.closed, e.ordinal, e.stderrCount = false, nil, false, -1, 0 // -1: no output yet
	// A lane is a finer hash bucket of the key within its slot. Different lanes may be processed concurrently.
	e.IsKeyed, e.Slot, e.Lane, e.Group = rec.Keyed, rec.Slot, rec.Lane, nil
	e.packedInput, e.hasNoText, e.isFinished = nil, false, false
	e.failedLines, e.Location = 0, rec.At // rec.At is the value of HeaderAt
	if rec.Keyed {
		b.HasKeyed = true
		b.Records[i].KeySlot = 1 + int(rec.Slot) // 0 would mean "not keyed"
	}
	// The sequence path is needed only if an assembling role is downstream. Annotations are extra data that the handler may
	// attach to an output for a merge.
	if e.SeqPath = nil; b.DefersOutputs {
		e.SeqPath, e.deferred, e.deferredBytes, e.annotations = rec.SequencePath, e.deferred[:0], 0, nil
		e.inputLineCount, e.unspillableBytes = 0, 0
	}
	if e.unrouted != nil { // outputs for ports that have no edge
		e.unrouted, e.unroutedBytes = nil, 0
	}
}

// AttachParts makes the batch's last record a merged record, by setting its field Parts to the outputs of the fork's branches.
func (b *Batch) AttachParts(group *assembly.Group) {
	i := len(b.Records) - 1
	b.emitters[i].Group = group
	b.weights[i].Parent = group.Lineage()
	b.Records[i].KeySlot = 0 // The handler must not see the slot, which belongs to no key.
	start := len(b.parts)
	parts := group.DataParts()
	for k := range parts {
		p := &parts[k]
		_, from := b.role.Links.Origin(p.Tracker)
		b.parts = recordconv.Append(b.parts, &p.Record, from)
		// A part's field From names the role that sent it. A part that is replayed with a dead letter has that name in a header
		// instead, so move it back.
		recordconv.RestoreFrom(&b.parts[len(b.parts)-1])
		b.Bytes += len(p.Record.Body)
		if p.Buffer != nil {
			b.Buffers = append(b.Buffers, p.Buffer)
		}
	}
	b.Records[i].Parts = b.parts[start:len(b.parts):len(b.parts)]
}

// FlushOutputs runs after the handler has returned. For all records that were not nacked, it sends the outputs that the
// emitters have held back, and stores the dead letters of any single lines that failed.
func (b *Batch) FlushOutputs(ctx context.Context) error {
	b.mu.Lock()
	b.items = b.items[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		if b.outlet == nil { // A sink has no outputs.
			break
		}
		if !e.isFinished {
			b.items = e.appendFinalItems(b.items)
		}
	}
	if slices.ContainsFunc(b.heldOutputs, (*memory.Held).OnDisk) {
		// Deferred outputs that exceeded the memory budget were moved to a memory-mapped file. Hashing them above has read
		// them in again, so release those pages.
		b.role.Budget.Memory.Spill.DropAllPages()
	}
	hasDeadLetters, packedBytes := len(b.bundle) > 0, int64(b.PackedOutputBytes)
	b.mu.Unlock()
	if packedBytes > 0 {
		b.role.gate.add(packedBytes)
		defer b.role.gate.add(-packedBytes)
	}
	if len(b.items) > 0 {
		if err := b.outlet.Emit(ctx, b.items); err != nil {
			return err
		}
	}
	if hasDeadLetters {
		b.writeBundleAsync(ctx)
	}
	return nil
}

// appendFinalItems appends the outputs that the emitter has held back until the end of its record. The caller must hold Batch.mu.
func (e *Emitter) appendFinalItems(items []send.Output) []send.Output {
	start := len(items)
	switch {
	case e.nackErr != nil && errclass.BadLines(e.nackErr) == nil: // in a partial failure, the good lines still have outputs
	case e.batch.DefersOutputs:
		items = e.appendDeferredItems(items)
		e.markTombstoneIfAllFailed(items[start:])
	case e.hasPendingOutput: // an emitter holds back its newest output, since it may turn out to be the last
		items = append(items, e.newItem(&e.pendingOutput, e.ordinal, true))
	}
	e.assignFinalLineage(items[start:])
	return items
}

// CloseEmitters closes the batch's emitters, nacks with err all records that were not nacked individually, and
// drops large buffers. A Poison error for a batch of several records is downgraded to a failed attempt, because
// it is unknown which record caused it. If outputs were deferred, closeEmitters returns their total size.
func (b *Batch) CloseEmitters(err error) (deferredBytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if poison, ok := errors.AsType[*errclass.Poison](err); ok && len(b.Records) > 1 {
		err = poison.Err
	}
	freesOutputs := b.DefersOutputs
	for i, e := range b.emitters[:len(b.Records)] {
		e.closed = true
		if e.nackErr == nil && !e.isFinished {
			e.nackErr = err
		}
		// Free large buffers. Only the first emitter keeps its own for reuse, and even that one does not if the handler
		// takes many records at a time (bulk).
		if (i > 0 || b.role.IsBulk || b.PackedOutputBytes > 0) && cap(e.buf)+cap(e.spareBuf) > maxRetainedBufferBytes {
			if b.PackedOutputBytes > 0 {
				memory.PutScratch(e.buf)
			}
			e.buf, e.spareBuf, e.pendingOutput = nil, nil, stream.Out{}
			freesOutputs = true
		}
		if len(e.deferred) > 1 {
			e.deferred = nil
		}
		if b.DefersOutputs {
			deferredBytes += e.deferredBytes
		}
	}
	for _, held := range b.heldOutputs {
		held.Release()
	}
	if b.heldOutputs = nil; len(b.items) > batching.MaxRecords {
		b.items = nil
	} else if freesOutputs {
		clear(b.items) // drop the references to the outputs
	}
	return deferredBytes
}

// Lineage returns the lineage of record i. It is zero in a batch that did not come from an inlet.
func (b *Batch) Lineage(i int) wire.Lineage {
	if i >= len(b.weights) {
		return wire.Lineage{}
	}
	return b.weights[i].Parent
}

// SetLineage replaces the lineage of record i, which its outputs inherit. No handler may have the batch.
func (b *Batch) SetLineage(i int, l wire.Lineage) { b.weights[i].Parent = l }

// PreventCompletion keeps the lineage of record i from showing a complete result, because some of its lines have failed.
func (b *Batch) PreventCompletion(i int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.weights[i].PreventCompletion()
}

// HoldAcks takes a reference on each record, which withholds its ack. The caller must release the returned trackers.
func (b *Batch) HoldAcks() []*acktrack.Tracker {
	for _, t := range b.Trackers {
		atomic.AddInt32(&t.Refs, 1)
	}
	return slices.Clone(b.Trackers)
}
