package send

import (
	"context"
	"sync/atomic"
	"time"

	"weir/stream/internal/acktrack"
	"weir/stream/internal/meter"
	"weir/stream/internal/retry"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
	"weir/topology"
)

// edgeKind is the routing strategy of an edge. It selects a link for each record, and decides what happens to records
// that no link can take. The implementations are plainEdge, which balances the load over its links, keyedEdge and
// lossyEdge. An output that goes to several edges is copied to each. If a merge or an ordered role is downstream, the
// type sequencedEdges sends all those copies atomically: it first reserves capacity on every edge, and then sends.
//
// The caller must hold Outlet.mu. Records are passed by value, because a pointer would make them escape to the heap.
type edgeKind interface {
	// emitRecord sends a record, and releases Outlet.mu while it waits for capacity. parent identifies the input whose ack
	// depends on the record. emitRecord reports false if the edge was closed before the record could be sent.
	emitRecord(ctx context.Context, r wire.Record, parent ackParent) (sent bool, err error)
	// canAccept reports whether the edge can accept a record of size bytes now. The result stays valid until
	// Outlet.mu is released. allOrNothing is set if the record is one of the copies that sequencedEdges sends
	// atomically.
	canAccept(size int, allOrNothing bool) bool
	// sendAccepted sends the record for which canAccept has just succeeded. It never blocks.
	sendAccepted(r wire.Record, parent ackParent)
	// sendQueued assigns queued records to links. It is called after each ack, and whenever else a link may have gained
	// capacity.
	sendQueued()
	// handleLinkClosed takes over the unacked records of a link that has been removed from the edge.
	handleLinkClosed(s *Sender, peerMayBeDead bool)
}

// outboundEdge is the sending state of one edge that starts at the outlet's role. It has one Sender for each downstream
// node. Protected by Outlet.mu.
//
// Until the outlet closes, each unacked record of the edge is in exactly one location: the window of one sender, the
// quarantine, or one of the queues in the fields plain and keyed. unackedCount is the total. The kind of the edge
// changes only while unackedCount and blockedEmitters are 0.
type outboundEdge struct {
	outlet       *Outlet
	spec         topology.Edge
	closed       bool                  // accepts no new records, but still delivers those that it has
	usesFastPath bool                  // the edge is open, not lossy and needs no sequence paths, so emitting can take a shortcut, Outlet.emitDirect
	splitByID    bool                  // the role sends each output on only one of its edges, which the record's ID selects
	forkPathHash uint32                // mixed into the lineage of each record, to tell apart the copies that a fork sends on different edges
	sequencing   topology.SequencePath // sequence path settings for downstream merges and ordered roles
	compression  topology.Compression
	senders      []*Sender
	backoff      retry.SharedBackoff // the delay before a retry, shared by all records of the edge
	lowWater     watermark.Low       // low-water marks, which each new link receives
	peeks        []*Peek             // a Peek samples the edge's records, for a user who watches them

	kind edgeKind // keyed or lossy if one of them is set, and &plain otherwise
	// plain is the strategy for an edge that is neither keyed nor lossy, but the other kinds use it too. A lossy edge lets it
	// select the links. A keyed edge uses it only to retain a record whose failure has stopped the pipeline.
	plain      plainEdge
	keyed      *keyedEdge   // nil unless the edge has a key
	lossy      *lossyEdge   // nil unless the edge may drop records
	quarantine quarantine   // holds records that are suspected of crashing nodes
	balancer   edgeBalancer // work stealing between the edge's links
	health     edgeHealth

	// records counts the new records, deliveries how often one was put on a link, and redelivered the repeats among
	// those.
	records, deliveries, redelivered uint64
	acks, nacks                      uint64
	batchBytes, wireBytes            uint64    // bytes sent to other nodes, before and after compression
	firstRedeliveryAckedAt           time.Time // when a redelivered record was first acked
	latency                          meter.LatencyHistogram
	inflight                         int // records in the send windows of all senders
	// parked counts the in-flight records that the receiver has handled, but whose ack waits for other records at a merge
	// or an ordered role.
	parked          int
	blockedEmitters int // emitters that are waiting for capacity

	blockedTotal time.Duration // total time with blockedEmitters above 0, excluding the current period
	blockedSince time.Time     // start of the current period

	marksDueAt time.Time // when all links must write their queued marks; zero if none is waiting
}

func newOutboundEdge(o *Outlet, edge topology.Edge) *outboundEdge {
	e := &outboundEdge{outlet: o, spec: edge, lowWater: make(watermark.Low), quarantine: quarantine{hooks: o.cfg.Hooks}}
	e.plain.edge = e
	e.health.edge = e
	// The simulator's hook observes emitted records through a Peek.
	if h := o.cfg.Hooks; h != nil && h.Emitted != nil {
		e.peeks = []*Peek{{outlet: o, edge: e, forwardsToHook: true}}
	}
	return e
}

// open opens the edge as the kind that route specifies. If the kind and its settings are unchanged, the edge keeps its
// state.
func (e *outboundEdge) open(route topology.Route) {
	// route.SequencePath.ForkPath is 0 if the edge's records need no sequence paths. route.Lossy says which
	// records a lossy edge drops, and is "" for any other edge.
	e.closed, e.sequencing, e.usesFastPath = false, route.SequencePath, route.Lossy == "" && route.SequencePath.ForkPath == 0
	e.compression = route.Compress
	e.splitByID = route.ByID
	keyed, lossy := e.keyed, e.lossy
	e.kind, e.keyed, e.lossy = &e.plain, nil, nil
	switch {
	case route.Owners != nil: // the edge is keyed
		if keyed == nil || keyed.key != route.Key {
			keyed = &keyedEdge{edge: e, key: route.Key, owners: route.Owners}
			keyed.resolveOwners()
		}
		e.kind, e.keyed = keyed, keyed
	case route.Lossy != "":
		if lossy == nil || lossy.dropPolicy != route.Lossy {
			// An ack tracker counts the unacked outputs of an input, and acks the input when the count, refs, reaches 0. No input
			// waits for a lossy edge, so its records share a dummy tracker, whose count starts at 1 and so never reaches 0.
			lossy = &lossyEdge{edge: e, dropPolicy: route.Lossy, tracker: acktrack.Tracker{Refs: 1}}
		}
		e.kind, e.lossy = lossy, lossy
	}
}

// matchesRoute reports whether the edge has the same key and drop policy as route.
func (e *outboundEdge) matchesRoute(route topology.Route) bool {
	var current topology.Route
	if e.keyed != nil {
		current.Key = e.keyed.key
	}
	if e.lossy != nil {
		current.Lossy = e.lossy.dropPolicy
	}
	return current.Key == route.Key && current.Lossy == route.Lossy
}

// unackedCount returns the number of records on the edge that have not been acked.
func (e *outboundEdge) unackedCount() int {
	return e.inflight + len(e.plain.unassigned) + e.plain.jobs.Len() + e.requeuedCount()
}

// requeuedCount returns the number of records that wait on no link because they were nacked, are in quarantine, or are
// in a slot queue.
func (e *outboundEdge) requeuedCount() int {
	n := len(e.plain.nacked) + len(e.plain.retries) + e.quarantine.queuedCount()
	if e.keyed != nil {
		n += e.keyed.queuedRecords
	}
	return n
}

// trackNewRecord counts r as a new record of the edge, and as an unacked output of the input that t tracks.
func (e *outboundEdge) trackNewRecord(r *wire.Record, t *acktrack.Tracker) {
	atomic.AddInt32(&t.Refs, 1)
	e.records++
	for _, p := range e.peeks {
		p.sample(r)
	}
}

// waitForCapacity blocks until the outlet may have capacity for size bytes, and counts the emitter as blocked on this
// edge in the meantime. releaseSeq is how often the node's budget had freed memory before the caller checked for
// capacity. By comparing it, the wait notices memory that was freed after that check.
func (e *outboundEdge) waitForCapacity(ctx context.Context, size int, releaseSeq uint64) error {
	if e.blockedEmitters++; e.blockedEmitters == 1 {
		e.blockedSince = time.Now()
	}
	err := e.outlet.waitForCapacity(ctx, size, releaseSeq)
	if e.blockedEmitters--; e.blockedEmitters == 0 {
		e.blockedTotal += time.Since(e.blockedSince)
	}
	return err
}

// blockedTime returns the total time during which at least one emitter has waited for the edge.
func (e *outboundEdge) blockedTime() time.Duration {
	if e.blockedEmitters == 0 {
		return e.blockedTotal
	}
	return e.blockedTotal + time.Since(e.blockedSince)
}

// resume assigns queued records to links, unless the outlet has failed or is closed. It then wakes blocked emitters, so
// that they check for capacity again.
func (e *outboundEdge) resume() {
	if !e.outlet.failed && !e.outlet.closed {
		e.kind.sendQueued()
	}
	e.outlet.wakeEmitters()
}

// withForkPath returns r with this edge added to the fork path of its lineage.
func (e *outboundEdge) withForkPath(r wire.Record) wire.Record {
	r.Lineage.ForkPath += e.forkPathHash
	return r
}
