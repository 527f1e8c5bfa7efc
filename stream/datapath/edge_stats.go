package datapath

import (
	"time"

	"weir/internal/failure/health"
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

// LatencyBuckets is the number of buckets in a latency histogram. There are four buckets for each power of two of
// microseconds, up to 2^40 µs (12 days).
const LatencyBuckets = 4 * 40

// MemoryLimited describes a long-distance link that could carry more if one of its nodes had a larger memory budget.
type MemoryLimited struct {
	Peer      topology.NodeID
	RoundTrip time.Duration // from the sender to the sinks
	AtPeer    bool          // the receiver, and not the sender, is low on memory
	// ShortBatches means instead that the batches of a role downstream do not fit into the sender's machine.
	ShortBatches bool
}
