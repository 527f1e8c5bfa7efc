package send

// One job may fan out into thousands of records. If those waited for credit in their handler, they would occupy its process,
// and a later job could not even begin. In a pipeline of jobs, a plain edge therefore queues such records itself, and gives each
// free credit to the job with the highest priority. Jobs of equal priority take turns.

import (
	"slices"

	"weir/stream/internal/link"
	"weir/stream/wire"
)

// maxQueuedJobRecords limits the records in the queue of one edge. Beyond that, handlers block, as on any other edge.
const maxQueuedJobRecords = 1 << 18

// QueueByJob makes the outlet's plain edges serve jobs in turn. priorityOf returns the priority of the job whose record has
// the given headers. It is called with a lock held.
func (o *Outlet) QueueByJob(priorityOf func(header map[string]string) int32) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.jobPriority = priorityOf
}

// HasFannedOut reports whether several records of one job wait for their turn.
func (o *Outlet) HasFannedOut() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.ContainsFunc(o.edges, func(e *outboundEdge) bool { return e.plain.jobs.HasFannedOut() })
}

// canQueueJob reports whether a new record of size bytes may wait in the queue. That leaves half of the node's memory to the
// links, which must be able to empty it. With `send: split`, a record must stay free to take any edge.
func (p *plainEdge) canQueueJob(size int) bool {
	o := p.edge.outlet
	return o.jobPriority != nil && !o.isSplit() && p.jobs.Len() < maxQueuedJobRecords && o.hasMemoryFor(int64(size)+o.cfg.Budget.Max()/2)
}

func (p *plainEdge) queueJob(r *wire.Record, parent ackParent) {
	o := p.edge.outlet
	p.edge.trackNewRecord(r, parent.tracker)
	p.jobs.Push(jobKey{Source: r.Source, Gen: r.Gen, Seq: r.Seq, Priority: o.jobPriority(r.Header)}, o.newUnassigned(r, parent))
	p.sendJobs()
}

// sendJobs assigns queued records to links, unless older records must be sent first.
func (p *plainEdge) sendJobs() {
	e := p.edge
	if p.jobs.Len() > 0 && len(p.unassigned) == 0 && e.requeuedCount() < link.MaxWindowRecords && !e.quarantine.blocksOrderedRole() && !e.outlet.failed {
		p.jobs.SendInTurn(p.trySend)
	}
}
