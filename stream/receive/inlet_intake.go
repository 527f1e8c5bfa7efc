package receive

import (
	"time"

	"weir/internal/record/docbuffer"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
)

// intake is the strategy by which an inlet moves records from its queue into the batches for its handler. There are
// three:
//
//   - plainIntake takes records in the order of their arrival.
//   - keyedIntake keeps the records of each key in order (inlet_keyed.go).
//   - assemblyIntake holds records for a merge or an ordered role (inlet_assembly.go).
//
// An inlet that is neither a merge nor ordered starts with plainIntake. Because an edge can get a key at any time, the
// inlet switches permanently to keyedIntake when the first keyed record arrives.
//
// The caller must hold Inlet.mu.
type intake interface {
	// fillBatch fills an empty batch from the inlet's queue, and from the records that wait in the intake.
	fillBatch(b *handlerBatch, now time.Time)
	// admitRecord consumes the next record of rb, and either adds it to b or queues it. It reports false if it leaves the
	// record for another batch. rb is a frame of records as it arrived on a link, whereas b is the batch for the handler.
	// The record is already decoded in rb.rec.
	admitRecord(rb *receivedBatch, b *handlerBatch) bool
}

// plainIntake takes records in the order of their arrival.
type plainIntake struct{}

func (plainIntake) fillBatch(b *handlerBatch, now time.Time) { b.inlet.fillFromQueue(b, now) }

func (plainIntake) admitRecord(rb *receivedBatch, b *handlerBatch) bool {
	if rb.rec.Keyed {
		b.inlet.intake = &b.inlet.keyed
		return b.inlet.keyed.admitRecord(rb, b)
	}
	return b.tryAddNext(rb)
}

// hasCapacity reports whether the batch is below its size limits.
func (b *handlerBatch) hasCapacity() bool {
	return len(b.Records) < b.maxRecords && b.Bytes < b.maxBytes
}

// isFromOtherSource reports whether r must stay out of a sink's batch, which has records of only one source.
func (b *handlerBatch) isFromOtherSource(r *wire.Record) bool {
	return b.inlet.cfg.Serial && len(b.Records) > 0 && r.Source != b.Records[0].ID.Source // Serial is set for a sink
}

// needsOwnBatch reports whether the headers of r keep it from sharing a batch. That includes a document whose buffers must become
// text for a handler, since nothing may be left of it.
func (b *handlerBatch) needsOwnBatch(r *wire.Record) bool {
	cfg := &b.inlet.cfg
	return b.isolatesFileRef(r) || !cfg.TakesBuffers && !cfg.Serial && docbuffer.MayLackText(r.Body, r.Header)
}

// tryAddNext moves the next record of rb into the batch, and reports false if the record may not share it. A record
// runs alone if it has failed before, or if it gets only one attempt, so that it cannot fail because of another. Records
// that are suspected of crashing nodes share a batch only with other suspects that arrived in the same frame, rb.
func (b *handlerBatch) tryAddNext(rb *receivedBatch) bool {
	r := &rb.rec
	if seqpath.Path(r.SequencePath).TombstoneKind() != 0 { // the sequence path marks the record as a tombstone
		b.tombstones = append(b.tombstones, tombstoneRecord{*r, rb.take()}) // take consumes the record, and returns its ack tracker
		return true
	}
	singleOnly := r.Attempt > 1 || b.inlet.cfg.singleAttempt() || r.Header != nil && b.needsOwnBatch(r)
	// b.received is not empty if b already has records from an earlier frame than rb.
	if len(b.Records) > 0 && (singleOnly || b.runsAlone || r.Suspect != b.hasSuspects || b.hasSuspects && len(b.received) > 0 || b.isFromOtherSource(r)) {
		return false
	}
	b.runsAlone, b.hasSuspects = singleOnly, r.Suspect
	b.add(r, rb.take())
	return true
}
