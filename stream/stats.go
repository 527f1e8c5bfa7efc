package stream

import (
	"cmp"
	"time"

	"weir/internal/health"
	"weir/topology"
)

// EdgeStats is the counts of one edge of an outlet.
type EdgeStats struct {
	Edge             topology.Edge
	Links            int
	Inflight         int    // sent, not acked, and waiting for a link
	Waiting          int    // emitters that wait for a link, or room in one
	CreditUsed       uint64 // sent, not taken
	CreditLimit      uint64 // credit used and left
	Records          uint64 // distinct
	Deliveries       uint64
	Redelivered      uint64
	Acked, Nacked    uint64
	Lossy            bool
	Dropped          uint64            // by a lossy edge
	FirstRedelivered time.Time         // when the first of these was acked; zero: none
	Retries          int               // records that wait to be tried again
	Suspects         int               // records in quarantine: each may be the reason why a node died
	Pinned           int64             // bytes
	Carrying         []topology.NodeID // peers whose link has carried records, or has none to carry
	Latency          [LatencyBuckets]uint64
	NoKey            uint64   // lines without a key, on a keyed edge
	KeyLines         uint64   // lines with or without a key
	NearKey          string   // a similar key that a line without a key has
	WaitingSlots     int      // slots whose records wait for the node that owns them
	BatchBytes       uint64   // of the batches that were written to other nodes
	WireBytes        uint64   // what compression left of these
	Cramped          *Cramped // nil: memory limits no far link

	Blocked time.Duration // how long at least one emitter has waited for the edge

	Sick []health.Finding // about the nodes downstream, sorted by node
}

// Stats returns the counts of each edge.
func (o *Outlet) Stats() []EdgeStats {
	o.mu.Lock()
	defer o.mu.Unlock()
	var all []EdgeStats
	for _, e := range o.edges {
		st := EdgeStats{
			Edge: e.edge, Links: len(e.senders), Inflight: e.held(), Waiting: e.waiting,
			Retries: len(e.plain.retries), Suspects: e.quarantine.held() + e.quarantine.sent,
			Records: e.records, Deliveries: e.deliveries, Redelivered: e.redelivered, Acked: e.acks, Nacked: e.nacks,
			FirstRedelivered: e.firstRedelivered, Latency: e.latency.counts, BatchBytes: e.batchBytes, WireBytes: e.wireBytes,
		}
		st.Sick, st.Blocked = e.health.findings(), e.blockedTime()
		if e.keyed != nil {
			st.NoKey, st.KeyLines, st.NearKey = e.keyed.found.Missing, e.keyed.found.Lines, e.keyed.found.Near
			st.WaitingSlots = len(e.keyed.queued)
		}
		if e.lossy != nil {
			st.Lossy, st.Dropped = true, e.lossy.dropped
		}
		for _, s := range e.senders {
			st.CreditUsed += s.untaken()
			st.CreditLimit += s.untaken() + max(s.limit, s.win.next) - s.win.next
			st.Pinned += s.pinned
			st.Cramped = cmp.Or(st.Cramped, s.cramped())
			if s.spoke || s.sent() == s.taken {
				st.Carrying = append(st.Carrying, s.peer)
			}
		}
		all = append(all, st)
	}
	return all
}

// LacksMemory reports whether the memory was spent when an emitter last had to wait.
func (o *Outlet) LacksMemory() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.lacksMemory
}
