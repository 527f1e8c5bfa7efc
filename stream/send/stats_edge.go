package send

import (
	"cmp"
	"time"

	"weir/internal/failure/health"
	"weir/stream/datapath"
	"weir/stream/internal/meter"
	"weir/topology"
)

// EdgeStats holds the counters and the current state of one edge of an outlet.
type EdgeStats struct {
	Edge             topology.Edge
	Links            int
	Inflight         int    // unacked records, whether on a link or waiting for one
	Waiting          int    // emitters that are blocked because the edge has no link, or no link has capacity
	CreditUsed       uint64 // records sent that no handler has taken yet
	CreditLimit      uint64 // CreditUsed plus the remaining credit
	Records          uint64 // distinct records, not counting redeliveries
	Deliveries       uint64 // records sent, counting redeliveries
	Redelivered      uint64
	Acked, Nacked    uint64
	Lossy            bool                   // the edge drops records instead of blocking
	Dropped          uint64                 // records that a lossy edge has dropped
	FirstRedelivered time.Time              // when a redelivered record was first acked; zero if none was
	Retries          int                    // records that are waiting for a retry
	Suspects         int                    // records that are suspected of having crashed a node
	Pinned           int64                  // bytes of memory that the links hold for unacked records
	Carrying         []topology.NodeID      // peers with a working link: they have responded, or have nothing to respond to
	Latency          [LatencyBuckets]uint64 // histogram of the time from sending a record to its handler's return
	NoKey            uint64                 // on a keyed edge: lines without a key
	KeyLines         uint64                 // on a keyed edge: all lines
	NearKey          string                 // spelling suggestion: a similar field name in a line that lacked the key
	WaitingSlots     int                    // on a keyed edge: slots whose records are queued, because they cannot be sent to the slot's owner yet
	BatchBytes       uint64                 // uncompressed size of the batches written to other nodes
	WireBytes        uint64                 // their size after compression
	MemoryLimited    *MemoryLimited         // a long-distance link that could carry more with a larger memory budget; nil if there is none

	Blocked time.Duration // total time during which at least one emitter waited for the edge

	Unhealthy []health.Finding // health findings about unhealthy downstream nodes, sorted by node
}

// Stats returns the statistics of each edge.
func (o *Outlet) Stats() []EdgeStats {
	o.mu.Lock()
	defer o.mu.Unlock()
	var stats []EdgeStats
	for _, e := range o.edges {
		st := EdgeStats{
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

// LatencyBuckets is the number of buckets in a latency histogram. There are four buckets for each power of two of
// microseconds, up to 2^40 µs (12 days).
const LatencyBuckets = meter.LatencyBuckets

// BucketMax returns the largest duration, in microseconds, that falls into bucket i.
func BucketMax(i int) uint64 { return meter.BucketMax(i) }

// Quantile returns the q-quantile of a latency histogram in microseconds, rounded up to the upper bound of its bucket.
// It returns 0 for an empty histogram.
func Quantile(counts *[LatencyBuckets]uint64, q float64) uint64 { return meter.Quantile(counts, q) }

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
