package send

// A role with the key batch needs many records at a time. They all stay in send windows until their batch has had its call, and so do
// the inputs from which they were made. With large records, the usual limits on memory would end each batch early.
//
//  1. Such a role reports to its senders how many lines it needs in flight, its demand. Every role upstream passes that on.
//  2. A link that has fewer lines in flight may exceed its window and the node's budget. Those extra bytes are counted apart, or
//     they would leave the other edges one record at a time. All extra bytes of a node have a limit of their own.
//  3. A link further upstream gets extra bytes only for records that are handled. The others may each give thousands of lines.
//  4. While a link has extra bytes, it asks a BufferedSink to flush after each batch, so that acks arrive before it has to block.

import (
	"time"

	"weir/stream"
	"weir/stream/internal/link"
	"weir/stream/wire"
)

const (
	// BatchesInFlight is how many batches each process may have: one in its call, one that is being received, and one whose
	// results await their acks.
	BatchesInFlight = 3
	// maxDemandLines bounds a demand that a cycle of edges would keep raising.
	maxDemandLines = 1 << 20
	// linkBudgetDivisor gives the part of the node's budget after which a link that is filling batches takes extra bytes.
	linkBudgetDivisor = 4
)

// batchDemand is what the roles after a link need in order to fill their batches. Protected by Outlet.mu.
type batchDemand struct {
	lines          uint64    // as reported; 0 if no role has batches
	isDirect       bool      // the receiver itself has batches
	linesPerRecord uint64    // of the last record that was sent
	extraBytes     int64     // the part of Sender.bufferBytes that is outside the budget
	flushedBelow   uint64    // a FLUSH has covered the records below this sequence number
	deniedAt       time.Time // when the node's limit on extra bytes last kept a batch from filling
}

// records returns how many unacked records meet the demand.
func (d *batchDemand) records() int {
	perRecord := max(d.linesPerRecord, 1)
	return int((d.lines + perRecord - 1) / perRecord)
}

func (d *batchDemand) recordSent(r *wire.Record) {
	if d.lines > 0 {
		d.linesPerRecord = (&stream.Out{Body: r.Body, Header: r.Header}).LineCount()
	}
}

// mayUseExtra reports whether the link may pin size more bytes outside the budget.
func (s *Sender) mayUseExtra(size int64) bool {
	d := &s.demand
	if s.link.Unacked() >= d.records() || s.edge.lossy != nil {
		return false
	}
	if unhandled := s.link.Unhandled(); !d.isDirect && unhandled > 0 && s.bufferBytes/int64(s.link.Unacked())*int64(unhandled) > link.MaxWindowBytes {
		return false
	}
	if !s.outlet.cfg.Budget.HasExtraFor(size) {
		d.deniedAt = time.Now()
		return false
	}
	return true
}

// chargeNewBuffer is charge for the buffer of a new batch, which may take extra bytes.
func (s *Sender) chargeNewBuffer(size int64) {
	d, budget := &s.demand, s.outlet.cfg.Budget
	needsExtra := d.lines > 0 && (d.extraBytes > 0 || s.bufferBytes+size > budget.Max()/linkBudgetDivisor || !s.fitsWindow(size))
	if !needsExtra || !s.mayUseExtra(size) {
		s.charge(size)
		return
	}
	s.bufferBytes, d.extraBytes = s.bufferBytes+size, d.extraBytes+size
	budget.ChargeExtra(size)
}

// isFlushDueForBatches reports whether the acks of a batch are needed, and if so, records that a FLUSH is sent for them.
func (s *Sender) isFlushDueForBatches(handledBelow uint64) bool {
	d := &s.demand
	waitingRecords := int(handledBelow - max(s.link.Base(), d.flushedBelow))
	if d.extraBytes == 0 || waitingRecords*BatchesInFlight < d.records() {
		return false
	}
	d.flushedBelow = handledBelow
	return true
}

// setBatchDemand applies a wire.ShareBatchDemand. The caller must hold Outlet.mu.
func (s *Sender) setBatchDemand(m wire.Share) {
	s.demand.lines, s.demand.isDirect = min(m.Count, maxDemandLines), m.Width > 0
	s.outlet.updateBatchDemand()
	s.edge.resume()
}

// updateBatchDemand recomputes the outlet's demand from those of its links. The caller must hold o.mu.
func (o *Outlet) updateBatchDemand() {
	var highest uint64
	for _, e := range o.edges {
		var lines uint64
		for _, s := range e.senders {
			lines += s.demand.lines
		}
		highest = max(highest, lines)
	}
	o.batchDemand.Store(highest)
}

// BatchDemand returns how many lines the roles downstream need in flight to fill their batches. o may be nil.
func (o *Outlet) BatchDemand() uint64 {
	if o == nil {
		return 0
	}
	return o.batchDemand.Load()
}
