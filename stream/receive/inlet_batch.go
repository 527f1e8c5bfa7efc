package receive

import (
	"context"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/record/takeover"
	"weir/stream"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/admission"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/journal"
	"weir/stream/wire"
)

// handlerBatch is the batch of one call, together with what the inlet knows about that call.
type handlerBatch struct {
	handlercall.Batch
	inlet *Inlet

	maxRecords, maxBytes int               // limits for filling the batch
	runsAlone            bool              // holds one record that must run alone, usually because it failed before
	hasSuspects          bool              // all records are suspected of crashing nodes, and came on one link
	received             []*receivedBatch  // the frames from which records were taken for it
	tombstones           []tombstoneRecord // forwarded without going to the handler
	retries              []queuedRecord    // failed records that will be retried on this node
	// When a record fails its last attempt, the inlet may hold back that failure until it knows whether this node or the
	// record is at fault. heldFinalFailure is set if it did, in which case the call is already counted in the health stats.
	heldFinalFailure bool

	call      admission.Call // what the admission rules have decided
	journaled journal.Call
	// hasSkippedJournal is set if the role has an output journal, but was cheap when the batch was taken.
	hasSkippedJournal bool
	busyRecords       int // what the batch has added to HandlerPool.BusyRecords; protected by Inlet.mu

	// The remaining fields are for work stealing.
	permit          takeover.Permit // lets the handler return records that wait for a process
	receiver        *Receiver       // link of the first record; nil unless the work stealer handles the batch
	timedUnits      int             // the records or lines over which the call's duration is averaged, to compare nodes
	busyAtStart     int             // records in handlers when the call started, including its own
	finishedRecords int32           // what the call has added to workStealer.finishedRecords
}

// tombstoneRecord is a received tombstone: a placeholder which tells a downstream merge or ordered role that no record
// will arrive at its position. Handlers never see tombstones.
type tombstoneRecord struct {
	rec     wire.Record
	tracker *acktrack.Tracker
}

func (in *Inlet) newBatch() *handlerBatch {
	b := &handlerBatch{inlet: in}
	b.Init(in.role)
	return b
}

// reset empties the batch for reuse.
func (b *handlerBatch) reset() {
	b.Reset()
	b.runsAlone, b.hasSuspects, b.received, b.tombstones, b.finishedRecords = false, false, b.received[:0], b.tombstones[:0], 0
}

// add appends a received record to the batch.
func (b *handlerBatch) add(rec *wire.Record, t *acktrack.Tracker) {
	r, _ := inboundLink(t)
	b.Add(rec, t, r.key.edge.From)
	if rec.Header != nil {
		size, _ := b.inlet.cfg.smallInputSize(rec.Header)
		b.Bytes += int(size) // The handler gets the content.
	}
}

// newStandaloneBatch builds a batch outside of the goroutines that normally take records from the queue. If
// deferOutputs is set, the batch holds back all outputs until the handler has returned.
func (in *Inlet) newStandaloneBatch(records []wire.Record, trackers []*acktrack.Tracker, deferOutputs bool) *handlerBatch {
	b := in.newBatch()
	b.DefersOutputs, b.StartedAt = deferOutputs, time.Now()
	for i := range records {
		b.add(&records[i], trackers[i])
		b.Records[i].ID.Sum = xxh3.Hash(records[i].Body)
		// InputRecords has stored in the field Suspect whether the record is a redelivery. Move that flag back to its usual
		// place, the record's lineage.
		lineage := records[i].Lineage
		lineage.Redelivered = records[i].Suspect
		b.SetLineage(i, lineage)
	}
	return b
}

// callWithLine calls the handler with one line of the batch's only record, and discards the outputs.
func (b *handlerBatch) callWithLine(ctx context.Context, line int, text []byte) error {
	tracker := &acktrack.Tracker{Slab: &acktrack.Slab{Owner: linkOwner{new(Receiver)}}} // a dummy, because nothing is acked
	single := b.inlet.newStandaloneBatch([]wire.Record{{Body: text}}, []*acktrack.Tracker{tracker}, true)
	single.CaptureOnly, single.IsProbe = true, true
	defer single.CloseEmitters(nil)
	r := &single.Records[0]
	*r = b.Records[0]
	r.Body, r.ID.Sum = text, r.ID.Sum+uint64(line) // the ID that handlers give to this line
	err := single.callHandler(ctx)
	if err == nil {
		_, err = single.CapturedOutputs(true)
	}
	return err
}

// Divert lets the simulator intercept the outputs of a handler that an inlet has called with b. While handle runs, b.To
// returns the given emitters, one for each record. Divert returns which records are nacked afterward.
func Divert(b *stream.Batch, emitters []stream.Emitter, handle func()) (nacked []bool) {
	control := b.BatchControl
	b.BatchControl = divertedControl{control, emitters}
	defer func() { b.BatchControl = control }()
	handle()
	for i := range b.Records {
		nacked = append(nacked, control.(interface{ IsNacked(int) bool }).IsNacked(i))
	}
	return nacked
}

type divertedControl struct {
	stream.BatchControl
	emitters []stream.Emitter
}

func (d divertedControl) To(i int) stream.Emitter { return d.emitters[i] }
