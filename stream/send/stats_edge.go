package send

import (
	"cmp"

	"weir/stream/datapath"
	"weir/stream/internal/meter"
)

// Stats returns the statistics of each edge.
func (o *Outlet) Stats() []datapath.EdgeStats {
	o.mu.Lock()
	defer o.mu.Unlock()
	var stats []datapath.EdgeStats
	for _, e := range o.edges {
		st := datapath.EdgeStats{
			Edge: e.spec, Links: len(e.senders), Inflight: e.unackedCount(), Waiting: e.blockedEmitters,
			Retries: len(e.plain.retries), Suspects: e.quarantine.queuedCount() + e.quarantine.inflight,
			Records: e.records, Deliveries: e.deliveries, Redelivered: e.redelivered, Acked: e.acks, Nacked: e.nacks,
			FirstRedelivered: e.firstRedeliveryAckedAt, Latency: e.latency.Counts, BatchBytes: e.batchBytes, WireBytes: e.wireBytes,
		}
		st.Unhealthy, st.Blocked = e.health.currentFindings(), e.blockedTime()
		if e.keyed != nil {
			st.NoKey, st.KeyLines, st.NearKey = e.keyed.keyStats.Missing, e.keyed.keyStats.Lines, e.keyed.keyStats.Near
			st.WaitingSlots = len(e.keyed.queuedSlots)
		}
		if e.lossy != nil {
			st.Lossy, st.Dropped = true, e.lossy.dropped
		}
		for _, s := range e.senders {
			st.CreditUsed += s.link.Untaken()
			st.CreditLimit += max(s.link.CreditLimit(), s.link.Next()) - s.link.TakenBelow()
			st.Pinned += s.bufferBytes
			st.MemoryLimited = cmp.Or(st.MemoryLimited, s.memoryLimitReport())
			// The link evidently works if the peer has acked something, or if its handlers have taken every record that was sent.
			if s.gotAck || !s.link.ExpectsFrame() {
				st.Carrying = append(st.Carrying, s.peer)
			}
		}
		stats = append(stats, st)
	}
	return stats
}

// LacksMemory reports whether the memory budget was exhausted the last time an emitter blocked.
func (o *Outlet) LacksMemory() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lowOnMemory
}

// BucketMax returns the largest duration, in microseconds, that falls into bucket i.
func BucketMax(i int) uint64 { return meter.BucketMax(i) }

// Quantile returns the q-quantile of a latency histogram in microseconds, rounded up to the upper bound of its bucket.
// It returns 0 for an empty histogram.
func Quantile(counts *[datapath.LatencyBuckets]uint64, q float64) uint64 {
	return meter.Quantile(counts, q)
}

// Times returns how long the sources of a tap have been reading, blocked and idle.
func (o *Outlet) Times() datapath.Times { return o.meter.Snapshot() }

// Queued returns, for each downstream role, the number of records that are waiting for a handler. Records that wait for
// a retry are not counted.
func (o *Outlet) Queued() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	queued := make(map[string]int, len(o.edges))
	for _, e := range o.edges {
		// Count the records that are unsent and not waiting for a retry or in quarantine. The loop then adds those that were
		// sent, but that no handler has taken yet.
		n := e.unackedCount() - e.inflight - len(e.plain.retries) - e.quarantine.queuedCount()
		for _, s := range e.senders {
			n += int(s.link.Untaken())
		}
		queued[e.spec.To] += n
	}
	return queued
}
