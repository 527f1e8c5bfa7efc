package send

import "time"

// If each record went to the least loaded link, a sender with ten links would write batches of a tenth of the size, and
// each batch costs packets for itself, its credit and its acks. Like Kafka's sticky partitioner, a plain edge therefore
// sends a run of consecutive records on one link. No record waits for its run to fill.
//
// A run must not keep work from idle nodes, so it has two limits:
//
//   - The node has a handler for each record of the run.
//   - The edge has recently completed that many records in one flowSampleInterval. Slow records, and the first ones,
//     are thus assigned one by one.
//
// A role with the key batch gets its records in runs of one batch instead, so that its calls are full and a recall moves
// whole batches.

// flowSampleInterval is the period over which an edge counts its acks.
const flowSampleInterval = 250 * time.Millisecond

// stickyRun is the run of records that a plain edge is sending on one link. Protected by Outlet.mu.
type stickyRun struct {
	link     *Sender // nil between runs
	endsAt   uint64  // the link sequence number at which the run ends
	flowRate uint64  // acks per flowSampleInterval

	sampledAt   time.Time
	sampledAcks uint64
}

// recordAcks is called with the edge's total number of acks.
func (r *stickyRun) recordAcks(total uint64, now time.Time) {
	if elapsed := now.Sub(r.sampledAt); elapsed >= flowSampleInterval {
		r.flowRate = uint64(float64(total-r.sampledAcks) * flowSampleInterval.Seconds() / elapsed.Seconds())
		r.sampledAt, r.sampledAcks = now, total
	}
}

// start begins a run on s, which may be nil.
func (r *stickyRun) start(s *Sender) {
	r.link = nil
	if s == nil || s.outlet.cfg.Stamp != nil { // A job goes to a node whose last job has finished.
		return
	}
	r.link, r.endsAt = s, s.link.Next()+min(s.balancer.speed.Latest().Width, r.flowRate)
	if size := s.balancer.batch.size; size > 1 {
		r.endsAt = s.link.Next() + size - s.batchRecords()
	}
}

// linkBatch divides the records of a link into the batches of its receiver. Protected by Outlet.mu.
type linkBatch struct {
	size  uint64 // records in a full batch; 0 or 1 if there are no batches
	start uint64 // a link sequence number at which a batch starts, plus the records that have come back since
}

// roundUp returns the size of the fewest whole batches that have that many records.
func (b *linkBatch) roundUp(records uint64) uint64 {
	size := max(b.size, 1)
	return (records + size - 1) / size * size
}

// batchRecords returns how many records the link's incomplete batch has, or 0 if there is none.
func (s *Sender) batchRecords() uint64 {
	b := &s.balancer.batch
	if b.size <= 1 {
		return 0
	}
	if s.link.Unacked() == 0 { // Any incomplete batch has had its call.
		b.start = s.link.Next()
	}
	return (s.link.Next() - b.start) % b.size
}

// lacksCreditForBatch reports whether a record would start a batch that the link cannot complete, although more credit is due.
func (s *Sender) lacksCreditForBatch() bool {
	size := s.balancer.batch.size
	if size <= 1 || s.batchRecords() > 0 {
		return false
	}
	return s.link.Untaken() > 0 && s.link.CreditLimit()-s.link.Next() < size
}

// canContinue reports whether a record of size bytes belongs to the current run.
func (r *stickyRun) canContinue(size int) bool {
	s := r.link
	if s == nil || s.link.Next() >= r.endsAt {
		return false
	}
	isTroubled := s.health.Streak > 0 || s.health.isUnhealthy() || s.balancer.maybeThrottled
	return !isTroubled && s.canSend(size)
}

// senderForNewRecord returns the link for a record of size bytes that is sent for the first time, or nil.
func (p *plainEdge) senderForNewRecord(size int) *Sender {
	if p.run.canContinue(size) {
		return p.run.link
	}
	s := p.pickSender(size, linkFilter{})
	if len(p.edge.senders) > 1 {
		p.run.start(s)
	}
	return s
}
