package send

// One job may fan out into thousands of records. If those waited for credit in their handler, they would occupy its process,
// and a later job could not even begin. In a pipeline of jobs, a plain edge therefore queues such records itself, and gives each
// free credit to the job with the highest priority. Jobs of equal priority take turns.

import (
	"slices"
	"sort"

	"weir/stream/internal/link"
	"weir/stream/wire"
)

// maxQueuedJobRecords limits the records in the queue of one edge. Beyond that, handlers block, as on any other edge.
const maxQueuedJobRecords = 1 << 18

// jobKey identifies the records of one job, which all descend from one source record.
type jobKey struct {
	source, gen, seq uint64
	priority         int32
}

// jobQueue has the new records of a plain edge that wait for their job's turn. Protected by Outlet.mu.
type jobQueue struct {
	records map[jobKey][]unassignedRecord
	turns   []jobKey // the keys of records, by falling priority, and then in the order of their next turn
	count   int
}

func (q *jobQueue) push(key jobKey, u unassignedRecord) {
	if q.records == nil {
		q.records = make(map[jobKey][]unassignedRecord)
	}
	if len(q.records[key]) == 0 {
		q.addTurn(key)
	}
	q.records[key] = append(q.records[key], u)
	q.count++
}

func (q *jobQueue) addTurn(key jobKey) {
	i := sort.Search(len(q.turns), func(i int) bool { return q.turns[i].priority < key.priority })
	q.turns = slices.Insert(q.turns, i, key)
}

// sendInTurn removes one record after another, for as long as send accepts them.
func (q *jobQueue) sendInTurn(send func(*unassignedRecord) bool) {
	for q.count > 0 {
		key := q.turns[0]
		if !send(&q.records[key][0]) {
			return
		}
		q.turns, q.count = q.turns[1:], q.count-1
		if q.records[key] = dropFirst(q.records[key], 1); q.records[key] == nil {
			delete(q.records, key)
		} else {
			q.addTurn(key)
		}
	}
}

// removeAll empties the queue, and returns its records.
func (q *jobQueue) removeAll() (all []unassignedRecord) {
	q.sendInTurn(func(u *unassignedRecord) bool {
		all = append(all, *u)
		return true
	})
	return all
}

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
	return slices.ContainsFunc(o.edges, func(e *outboundEdge) bool { return e.plain.jobs.count > len(e.plain.jobs.turns) })
}

// canQueueJob reports whether a new record of size bytes may wait in the queue. That leaves half of the node's memory to the
// links, which must be able to empty it. With `send: split`, a record must stay free to take any edge.
func (p *plainEdge) canQueueJob(size int) bool {
	o := p.edge.outlet
	return o.jobPriority != nil && !o.isSplit() && p.jobs.count < maxQueuedJobRecords && o.hasMemoryFor(int64(size)+o.cfg.Budget.Max()/2)
}

func (p *plainEdge) queueJob(r *wire.Record, parent ackParent) {
	o := p.edge.outlet
	p.edge.trackNewRecord(r, parent.tracker)
	p.jobs.push(jobKey{r.Source, r.Gen, r.Seq, o.jobPriority(r.Header)}, o.newUnassigned(r, parent))
	p.sendJobs()
}

// sendJobs assigns queued records to links, unless older records must be sent first.
func (p *plainEdge) sendJobs() {
	e := p.edge
	if p.jobs.count > 0 && len(p.unassigned) == 0 && e.requeuedCount() < link.MaxWindowRecords && !e.quarantine.blocksOrderedRole() && !e.outlet.failed {
		p.jobs.sendInTurn(p.trySend)
	}
}
