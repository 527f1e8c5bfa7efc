package stream

import (
	"context"
	"sync/atomic"
	"time"

	"weir/stream/wire"
	"weir/topology"
)

// edgeKind is how an edge chooses links for its records, and what it does with those that no link has. It is a plainEdge, a keyedEdge
// or a lossyEdge. Where roles downstream gather, trailedEdges offers the copies of an output to several of these at once.
//
// The caller has the outlet's mu. Records are passed by value, since a pointer would move them to the heap.
type edgeKind interface {
	// emitRecord hands on a record, and gives up mu while it waits for room. It reports false if the edge closed first.
	emitRecord(ctx context.Context, r wire.Record, from parent) (sent bool, err error)
	// reserveRoom reports whether the edge can take a record of need bytes now; the answer holds until mu is given up.
	// together says that the record is one of the copies that trailedEdges hands on at one moment.
	reserveRoom(need int, together bool) bool
	// offerRecord hands on the record that reserveRoom has just found room for. It never waits.
	offerRecord(r wire.Record, from parent)
	// sendWaiting gives waiting records to links. It is called after each ack, and whenever else a link may have more room.
	sendWaiting()
	// senderEnded disposes of the un-acked records of a link that has left the edge; died says that its peer may be dead.
	senderEnded(s *Sender, died bool)
}

// outEdge is one edge that starts at the outlet's role. The outlet's mu guards it.
//
// Until the outlet closes, each un-acked record of the edge is in exactly one place: the window of one sender, a list of plain, the
// quarantine, or the queue of a slot of keyed. held counts them all. The kind changes only while held and waiting are 0.
type outEdge struct {
	o         *Outlet
	edge      topology.Edge
	closed    bool   // It gets no new records, but still delivers those that it has.
	direct    bool   // It is open, and neither lossy nor trailed, so Outlet.emitDirect waits for it.
	byID      bool   // Its role splits, and a record's ID chooses the edge.
	branch    uint32 // It adds this to the way in each record's lineage.
	trail     topology.Trail
	compress  topology.Compression
	senders   []*Sender
	backoff   edgePause
	lowWaters lowWaters
	peeks     []*Peek

	kind       edgeKind   // This is keyed or lossy where one of them is set, and else &plain.
	plain      plainEdge  // A lossy edge picks its links with it too. A keyed edge keeps only a record there that stops the run.
	keyed      *keyedEdge // It is nil unless the edge has a key.
	lossy      *lossyEdge // It is nil unless the edge may drop records.
	quarantine quarantine
	balancer   edgeBalancer
	health     edgeHealth

	records, deliveries, redelivered uint64
	acks, nacks                      uint64
	batchBytes, wireBytes            uint64    // These count batches for other nodes, before and after compression.
	firstRedelivered                 time.Time // This is when the first redelivered record was acked.
	latency                          histogram
	inflight                         int // This is the sum of window.records over the senders.
	parked                           int // This is the sum of window.parked, so it is at most inflight.
	waiting                          int // So many emitters wait for room.

	blocked      time.Duration // how long waiting was above 0, without the present period
	blockedSince time.Time     // the start of the present period
}

func newOutEdge(o *Outlet, edge topology.Edge) *outEdge {
	e := &outEdge{o: o, edge: edge, lowWaters: make(lowWaters), quarantine: quarantine{hooks: o.cfg.Hooks}}
	e.plain.e = e
	e.health.e = e
	if h := o.cfg.Hooks; h != nil && h.Emitted != nil {
		e.peeks = []*Peek{{o: o, e: e, hooked: true}}
	}
	return e
}

// open opens the edge, as the kind that its route asks for. An edge that stays as it was keeps its state.
func (e *outEdge) open(route topology.Route) {
	e.closed, e.trail, e.direct = false, route.Trail, route.Lossy == "" && route.Trail.Way == 0
	e.compress = route.Compress
	e.byID = route.ByID
	keyed, lossy := e.keyed, e.lossy
	e.kind, e.keyed, e.lossy = &e.plain, nil, nil
	switch {
	case route.Owners != nil:
		if keyed == nil || keyed.key != route.Key {
			keyed = &keyedEdge{e: e, key: route.Key, owners: route.Owners}
			keyed.findOwners()
		}
		e.kind, e.keyed = keyed, keyed
	case route.Lossy != "":
		if lossy == nil || lossy.drops != route.Lossy {
			lossy = &lossyEdge{e: e, drops: route.Lossy, t: tree{left: 1}} // left never reaches 0
		}
		e.kind, e.lossy = lossy, lossy
	}
}

// follows reports whether an edge has the key of a route, and drops what the route drops.
func (e *outEdge) follows(route topology.Route) bool {
	var has topology.Route
	if e.keyed != nil {
		has.Key = e.keyed.key
	}
	if e.lossy != nil {
		has.Lossy = e.lossy.drops
	}
	return has.Key == route.Key && has.Lossy == route.Lossy
}

// held is how many records of an edge are not acked.
func (e *outEdge) held() int { return e.inflight + len(e.plain.unassigned) + e.kept() }

// kept is how many records of an edge came back and wait.
func (e *outEdge) kept() int {
	n := len(e.plain.nacked) + len(e.plain.retries) + e.quarantine.held()
	if e.keyed != nil {
		n += e.keyed.held
	}
	return n
}

// note counts a new record of an edge as an output of t.
func (e *outEdge) note(r *wire.Record, t *tree) {
	atomic.AddInt32(&t.left, 1)
	e.records++
	for _, p := range e.peeks {
		p.see(r)
	}
}

// wait counts an emitter as waiting for this edge during Outlet.wait.
func (e *outEdge) wait(ctx context.Context, need int, freed uint64) error {
	if e.waiting++; e.waiting == 1 {
		e.blockedSince = time.Now()
	}
	err := e.o.wait(ctx, need, freed)
	if e.waiting--; e.waiting == 0 {
		e.blocked += time.Since(e.blockedSince)
	}
	return err
}

// blockedTime returns how long at least one emitter has waited for the edge.
func (e *outEdge) blockedTime() time.Duration {
	if e.waiting == 0 {
		return e.blocked
	}
	return e.blocked + time.Since(e.blockedSince)
}

// resume gives waiting records to links, unless the run is over. Then it lets the outlet's emitters look for room again.
func (e *outEdge) resume() {
	if !e.o.failed && !e.o.closed {
		e.kind.sendWaiting()
	}
	e.o.wake()
}
