package send

import (
	"slices"
	"time"

	"weir/stream/internal/lineage"
	"weir/stream/internal/watermark"
	"weir/topology"
)

// This file has the operations that reconfigure or shut down an outlet while its role is running, for example when the
// user edits the pipeline's graph or the cluster moves keys to other nodes.

// Revise reconfigures the outlet with new edges, all of which must start at the outlet's role. send selects whether
// each downstream role gets a copy of every record, or the records are split among those roles.
//
// Records in flight on a removed edge are still delivered, to another node of that edge if necessary. A removed lossy
// edge, which is one that may drop records, drops its remaining ones after at most one second.
//
// Revise changes nothing and reports false if an edge that is in use would get a different key, or would change between
// lossy and lossless.
func (o *Outlet) Revise(edges []topology.Edge, send topology.Send) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, edge := range edges {
		if e := o.findEdgeLocked(edge); e != nil && e.unackedCount()+e.blockedEmitters > 0 && !e.matchesRoute(o.routes[edge]) {
			return false
		}
	}
	// Close all edges first. The loop over the new edges then reopens those that the graph still has.
	for _, e := range o.edges {
		e.closed, e.usesFastPath = true, false // The fast path of emit is only for open edges.
	}
	if len(o.lossy) > 0 {
		// The outlet's timer periodically scans its edges. Its next scan drops the records of the lossy edges that stay
		// closed.
		o.timer.scheduleScan(time.Now())
	}
	// A new edge must learn how far each tap partition is acked (its low-water mark).
	var marks watermark.Low
	if len(o.edges) > 0 {
		marks = o.edges[0].lowWater // all edges have the same low-water marks
	}
	var ports []string
	o.openEdges, o.lossy = nil, nil
	for _, edge := range edges {
		e := o.findEdgeLocked(edge)
		if e == nil {
			e = newOutboundEdge(o, edge)
			for m := range marks.All {
				e.lowWater.Raise(m)
			}
			o.edges = append(o.edges, e)
		}
		e.open(o.routes[edge])
		// The hash goes into the lineage of each record, so that a sink can tell this edge's copy from those on other edges.
		e.forkPathHash = lineage.ForkPathHash(edge, edges, send)
		o.openEdges = append(o.openEdges, e)
		if e.lossy != nil {
			o.lossy = append(o.lossy, e.lossy)
		}
		if !slices.Contains(ports, edge.Port) {
			ports = append(ports, edge.Port)
		}
	}
	o.sendMode = send
	o.ports.Store(&ports)
	o.edgeGroups.Store(summarizeEdgeGroups(o.openEdges)) // summarizes the open edges that lead to a merge or an ordered role
	o.wakeEmitters()
	return true
}

// Closing returns the edges that Revise has removed, but that still have records which must not be lost.
func (o *Outlet) Closing() (edges []topology.Edge) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if e.closed && e.lossy == nil && e.unackedCount() > 0 {
			edges = append(edges, e.spec)
		}
	}
	return edges
}

// Route updates the routes of the outlet's edges: the nodes that own the slots of keyed edges, and how records are
// numbered on edges that lead to a merge or an ordered role. To add an edge, call Route with its route first, and then
// Revise. The key of an open edge does not change.
func (o *Outlet) Route(routes map[topology.Edge]topology.Route) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.routes = routes
	for _, e := range o.edges {
		route := routes[e.spec]
		if e.compression = route.Compress; route.Owners != nil && e.keyed != nil {
			e.keyed.owners = route.Owners
			e.keyed.reroute()
			e.health.evaluateNodes(time.Now())
			e.resume() // send the records that were waiting for an owner
		}
	}
	o.wakeEmitters()
}

// Close releases the memory of all unacked records. The upstream senders still have the corresponding inputs, and will
// resend them. No record may be emitted after Close. Open links retain their records until they close.
func (o *Outlet) Close() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = true
	o.timer.stop()
	// The buffers of open links stay charged to the node's memory budget. All other memory is returned to it below.
	pinnedByLinks := int64(0)
	for _, e := range o.edges {
		// Count the records that wait for a link, including those that wait to be resent.
		if queued := len(e.plain.unassigned) + len(e.plain.jobs.RemoveAll()) + e.requeuedCount(); e.lossy != nil {
			e.lossy.untrackAndCountDropped(queued)
		} else {
			// Stats still reports the number of unacked records after Close. The queues are emptied below, so count their
			// records as in flight.
			e.inflight += queued
		}
		// Empty the queues of an edge without keys (plain), and those of records that are suspected of crashing nodes.
		e.plain.unassigned, e.plain.nacked, e.plain.retries, e.quarantine.readyToSend, e.quarantine.pendingSuspects = nil, nil, nil, nil, nil
		if e.keyed != nil {
			e.keyed.dropQueued()
		}
		for _, s := range e.senders {
			pinnedByLinks += s.bufferBytes - s.demand.extraBytes
		}
	}
	o.charge(pinnedByLinks - o.usedBytes)
	o.closeHeldBuffers() // Frees the buffers that were spilled to disk, unless a link is still open.
}
