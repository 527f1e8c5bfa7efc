package stream

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/record/document"
	"weir/internal/record/takeover"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/batching"
	"weir/stream/internal/lineage"
	"weir/stream/internal/memory"
	"weir/stream/wire"
)

// Handler transforms input records into output records. It is the interface through which an Inlet runs the code of a
// role.
//
// Several goroutines call Handle concurrently, with at most InletConfig.Capacity records in total. If Handle returns
// nil, each record is acked once all its outputs are acked. An error nacks every record of the batch that Batch.Nack
// has not already nacked individually. A Handler may also implement [HandlerRunner], [HandlerWaiter] and
// [StderrCounter].
type Handler interface {
	Handle(ctx context.Context, b *Batch) error
}

// HandlerRunner may be implemented by a Handler that has its own goroutines or processes. Run is called once,
// concurrently with Handle. It returns after its context is done and those goroutines or processes have exited.
type HandlerRunner interface {
	Run(context.Context) error
}

// HandlerWaiter may be implemented by a Handler that can be temporarily unable to work.
type HandlerWaiter interface {
	// Waits returns the reason why the handler cannot process records at the moment, or "" if it can.
	Waits() string
}

// StderrCounter may be implemented by a Handler that emits a program's stderr at PortErr.
type StderrCounter interface {
	// ErrLost returns the number of stderr lines that the handler had to drop.
	ErrLost() uint64
}

// Emitter sends the outputs that a handler produces for one input record. It is safe for concurrent use until the
// handler returns. After that, its methods return ErrClosed. Upstream of a merge or an ordered role, no method blocks,
// because the outputs are not sent until the handler has returned.
type Emitter interface {
	// Emit copies o and sends it. It blocks while no downstream node has credit. If Emit fails, the handler should
	// return the error.
	Emit(ctx context.Context, o Out) error
	// EmitBatch is like Emit, but sends several outputs with one lock acquisition.
	EmitBatch(ctx context.Context, outs []Out) error
	// Offer is a non-blocking Emit: it returns ErrBusy instead of waiting for credit.
	Offer(o Out) error
}

// Batch is the input of one Handle call. It has at least one record, and at most as many as the role's capacity. Its
// methods are safe for concurrent use until Handle returns.
//
// Outputs are normally sent while the handler runs. If a merge or an ordered role is downstream, they are deferred: held
// in memory until the handler returns.
type Batch struct {
	Records []Record

	inlet       *Inlet
	outlet      *Outlet // nil for a sink
	runsAlone   bool    // holds one record that must run alone, usually because it failed before
	hasSuspects bool    // all records are suspected of crashing nodes, and came on one link
	hasKeyed    bool    // some record came on a keyed edge
	// When a record fails its last attempt, the inlet may hold back that failure until it knows whether this node or the
	// record is at fault. heldFinalFailure is set if it did, in which case the call is already counted in the health stats.
	heldFinalFailure bool
	permit           takeover.Permit     // lets the handler return records that wait for a process
	defersOutputs    bool                // a merge or an ordered role is downstream, so outputs are deferred
	tombstones       []tombstoneRecord   // forwarded without going to the handler
	parts            []Record            // backing array for Record.Parts, the inputs of a merged record
	retries          []queuedRecord      // failed records that will be retried on this node
	trackers         []*acktrack.Tracker // one for each record
	claims           []uint64            // for each record, the fencing token under which the tap read it
	// weights has one entry for each record, which divides the record's lineage weight among its outputs. The entries
	// are protected by mu, except for the record's own lineage (lineage.WeightSplitter.Parent).
	weights   []lineage.WeightSplitter
	received  []*receivedBatch // the buffers that the records point into
	bytes     int              // total size of the bodies
	items     []outputItem     // scratch space for flushOutputs
	startedAt time.Time        // when the handler was called

	receiver    *Receiver // link of the first record; nil unless the work stealer handles the batch
	timedUnits  int       // the records or lines over which work stealing averages the call's duration, to compare nodes
	captureOnly bool      // outputs are collected for work stealing instead of sent

	call callState // halt and output journal state of this call
	// If the output journal already has the outputs of some records, the handler gets a second Batch, called a view, with
	// only the records that it must still process. In a view, fullBatch points to the original batch. Otherwise it is nil.
	fullBatch  *Batch
	journaling []*journalingEmitter // in a view: each record's emitter, which also copies its outputs for the journal

	simulatorEmitters []Emitter // returned by To instead of emitters; nil except in the simulator

	maxRecords, maxBytes int // limits for filling the batch

	progressCalls atomic.Uint64 // calls of Progress

	mu          sync.Mutex
	activeSends int              // calls that are sending outputs or waiting for credit
	heldOutputs []*memory.Held   // memory charges for the deferred outputs
	emitters    []*recordEmitter // at least one for each record; reused with their buffers

	// bundle collects the dead letters for single lines of a block that have failed, so that one write stores them all.
	// Protected by mu.
	bundle      []lineDeadLetter
	bundleBytes int // total size of their bodies; protected by mu
}

// Len returns the number of records.
func (b *Batch) Len() int { return len(b.Records) }

// HasEdge reports whether an edge starts at the given port of the role.
func (b *Batch) HasEdge(port string) bool { return b.outlet != nil && b.outlet.hasOpenEdge(port) }

// To returns the Emitter for the outputs of record i. It must not be used after Handle has returned, because emitters
// are reused.
func (b *Batch) To(i int) Emitter {
	if b.simulatorEmitters != nil {
		return b.simulatorEmitters[i]
	}
	if b.fullBatch != nil {
		return b.journaling[i]
	}
	return b.emitters[i]
}

// Nack marks record i as not handled, regardless of what Handle returns. The error determines what happens next:
//
//   - With [Retry], the record is delivered again later.
//   - With [Poison], it becomes a dead letter.
//   - Any other error is a failed attempt. After the role's Backoff, the record goes to another node, whose handler
//     receives it in a batch of its own. It becomes a dead letter when it has failed too often.
func (b *Batch) Nack(i int, err error) {
	if b.fullBatch != nil {
		b.fullBatch.Nack(b.journaling[i].discardOutputs(), err)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if e := b.emitters[i]; !e.closed && e.nackErr != errReturned {
		e.nackErr = err
	}
}

// Progress signals that the handler is still working. A role may have a deadline, which fails a batch that makes no
// progress for that long. Outputs and nacks count as progress, so only a handler that has neither must call Progress.
func (b *Batch) Progress() { cmp.Or(b.fullBatch, b).progressCalls.Add(1) }

// Each returns a Handler that calls f for each record of a batch in turn. An error from f nacks only that record.
func Each(f func(context.Context, Record, Emitter) error) Handler { return perRecordHandler(f) }

type perRecordHandler func(context.Context, Record, Emitter) error

func (f perRecordHandler) Handle(ctx context.Context, b *Batch) error {
	for i, r := range b.Records {
		if err := f(ctx, r, b.To(i)); err != nil {
			b.Nack(i, err)
		}
		if b.inlet != nil && b.inlet.cfg.Deadline > 0 {
			b.Progress()
		}
	}
	return nil
}

// tombstoneRecord is a received tombstone: a placeholder which tells a downstream merge or ordered role that no record
// will arrive at its position. Handlers never see tombstones.
type tombstoneRecord struct {
	rec     wire.Record
	tracker *acktrack.Tracker
}

// reset empties the batch for reuse.
func (b *Batch) reset() {
	b.Records, b.trackers, b.claims, b.received, b.bytes = b.Records[:0], b.trackers[:0], b.claims[:0], b.received[:0], 0
	b.runsAlone, b.hasSuspects, b.hasKeyed, b.tombstones, b.parts = false, false, false, b.tombstones[:0], b.parts[:0]
	b.weights = b.weights[:0]
	b.defersOutputs, b.bundle, b.bundleBytes = b.outlet.feedsAssembler(), nil, 0
}

// releaseBuffers drops the batch's references to the buffers that its records point into.
func (b *Batch) releaseBuffers() {
	for _, rb := range b.received {
		rb.release(b.inlet.cfg.Budget)
	}
}

// appendRecord appends rec in the form in which a handler sees it. It fills the element in place, because copying a
// Record shows up in CPU profiles.
func appendRecord(records []Record, rec *wire.Record, t *acktrack.Tracker) []Record {
	records = append(records, Record{})
	r := &records[len(records)-1]
	receiver, _ := inboundLink(t)
	r.ID.Source, r.ID.Gen, r.ID.Seq, r.ID.Path = rec.Source, rec.Gen, rec.Seq, rec.Path
	r.From, r.Attempt = receiver.key.edge.From, int(rec.Attempt)
	// Repeated means that a handler may have seen the record before: it failed, may have crashed a node, or lost its
	// link.
	r.Repeated = rec.Attempt > 1 || rec.Suspect || rec.Lineage.Redelivered
	if r.Body, r.Key = rec.Body, rec.Key; rec.Header != nil {
		r.Header = rec.Header
	}
	return records
}

// add appends a received record to the batch, and resets its emitter.
func (b *Batch) add(rec *wire.Record, t *acktrack.Tracker) {
	i := len(b.Records)
	b.Records = appendRecord(b.Records, rec, t)
	if r := &b.Records[i]; r.Header != nil && b.inlet.cfg.Sharing.Lines { // The role has asked for lines.
		r.Header = document.Unmark(r.Header)
	}
	b.trackers = append(b.trackers, t)
	b.claims = append(b.claims, rec.Claim)
	b.weights = append(b.weights, lineage.WeightSplitter{}) // filled in place, like the record
	b.weights[i].Parent = rec.Lineage
	b.bytes += len(rec.Body)
	if i == len(b.emitters) {
		b.emitters = append(b.emitters, &recordEmitter{batch: b, index: i})
	}
	e := b.emitters[i]
	e.hasPendingOutput, e.nackErr, e.closed, e.ordinal, e.stderrCount = false, nil, false, -1, 0 // -1: no output yet
	// A lane is a finer hash bucket of the key within its slot. Different lanes may be processed concurrently.
	e.keyed, e.slot, e.lane, e.group = rec.Keyed, rec.Slot, rec.Lane, nil
	e.failedLines, e.inputLocation = 0, rec.At // rec.At is the value of HeaderAt
	if rec.Keyed {
		b.hasKeyed = true
		b.Records[i].KeySlot = 1 + int(rec.Slot) // 0 would mean "not keyed"
	}
	// The sequence path is needed only if an assembling role is downstream. Annotations are extra data that the handler may
	// attach to an output for a merge.
	if e.seqPath = nil; b.defersOutputs {
		e.seqPath, e.deferred, e.deferredBytes, e.annotations = rec.Trail, e.deferred[:0], 0, nil
		e.inputLineCount = 0
	}
	if e.unrouted != nil { // outputs for ports that have no edge
		e.unrouted, e.unroutedBytes = nil, 0
	}
}

// flushOutputs runs after the handler has returned. For all records that were not nacked, it sends the outputs that the
// emitters have held back, and stores the dead letters of any single lines that failed.
func (b *Batch) flushOutputs(ctx context.Context) error {
	b.mu.Lock()
	b.items = b.items[:0]
	for _, e := range b.emitters[:len(b.Records)] {
		if b.outlet == nil { // A sink has no outputs.
			break
		}
		start := len(b.items)
		switch {
		case e.nackErr != nil && !isPartialFailure(e.nackErr): // in a partial failure, the good lines still have outputs
		case b.defersOutputs:
			b.items = e.appendDeferredItems(b.items)
			e.markTombstoneIfAllFailed(b.items[start:])
		case e.hasPendingOutput: // an emitter holds back its newest output, since it may turn out to be the last
			b.items = append(b.items, e.newItem(&e.pendingOutput, e.ordinal, true))
		}
		e.assignFinalLineage(b.items[start:])
	}
	if slices.ContainsFunc(b.heldOutputs, (*memory.Held).OnDisk) {
		// Deferred outputs that exceeded the memory budget were moved to a memory-mapped file. Hashing them above has read
		// them in again, so release those pages.
		b.inlet.cfg.Budget.memory.Spill.DropAllPages()
	}
	hasDeadLetters := len(b.bundle) > 0
	b.mu.Unlock()
	if len(b.items) > 0 {
		if err := b.outlet.emit(ctx, b.items); err != nil {
			return err
		}
	}
	if hasDeadLetters {
		b.writeBundleAsync(ctx)
	}
	return nil
}

// closeEmitters closes the batch's emitters, nacks with err all records that were not nacked individually, and
// drops large buffers. A Poison error for a batch of several records is downgraded to a failed attempt, because
// it is unknown which record caused it. If outputs were deferred, closeEmitters returns their total size.
func (b *Batch) closeEmitters(err error) (deferredBytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if poison, ok := errors.AsType[*poisonError](err); ok && len(b.Records) > 1 {
		err = poison.error
	}
	freesOutputs := b.defersOutputs
	for i, e := range b.emitters[:len(b.Records)] {
		e.closed = true
		if e.nackErr == nil {
			e.nackErr = err
		}
		// Free large buffers. Only the first emitter keeps its own for reuse, and even that one does not if the handler
		// takes many records at a time (bulk).
		if (i > 0 || b.inlet.pool.Bulk) && cap(e.buf)+cap(e.spareBuf) > maxRetainedBufferBytes {
			e.buf, e.spareBuf, e.pendingOutput = nil, nil, Out{}
			freesOutputs = true
		}
		if len(e.deferred) > 1 {
			e.deferred = nil
		}
		if b.defersOutputs {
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

// HeaderAt is the header that locates a block of consecutive input lines. Its value is the number of the first line,
// counting from 1, followed by a space and the file name if there is one. Built-in steps use it to identify a line that
// fails. After a step has dropped or added lines, the first number is followed by a bitmap that gives the numbers of
// the other lines.
//
// Handlers and sinks never find HeaderAt among the headers of a record, because one that changes the lines would pass
// on wrong numbers. A handler that needs it calls [Batch.At].
const HeaderAt = wire.HeaderAt

// At returns the HeaderAt of record i, or "" if it has none. A record that came on a keyed edge has none, because keyed
// edges split blocks.
func (b *Batch) At(i int) string {
	if e := b.emitters[i]; !e.keyed {
		return e.inputLocation
	}
	return ""
}

// lineage returns the lineage of record i. It is zero in a batch that did not come from an inlet.
func (b *Batch) lineage(i int) wire.Lineage {
	if i >= len(b.weights) {
		return wire.Lineage{}
	}
	return b.weights[i].Parent
}
