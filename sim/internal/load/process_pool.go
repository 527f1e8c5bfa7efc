package load

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir/internal/record/takeover"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// batchWait is how long a process waits for its batch to fill, as with the default of the key batch.
const batchWait = 50 * time.Millisecond

// processPool is the handler of a role with Role.Procs. It treats the inlet as the handler of a function does: it reports
// its slots, lets records wait for a process, and returns those that wait too long.
type processPool struct {
	next    stream.Handler
	role    Role
	waiting chan *poolCall // unbuffered; a free process receives from it
	report  func(free int) // adds the number of free processes to the history, if the role is checked

	mu            sync.Mutex
	busy, started int // processes with a call, and the records of those calls
}

// poolCall is one Handle that waits for a process.
type poolCall struct {
	records int
	started chan *sync.WaitGroup // receives the calls of its batch that are still working
}

func (w *Workload) newProcessPool(id topology.NodeID, r Role, next stream.Handler) *processPool {
	p := &processPool{next: next, role: r, waiting: make(chan *poolCall), report: func(int) {}}
	if w.getsEachReadRecordOnce(r) {
		p.report = func(free int) {
			w.history.Add(check.Event{Kind: check.EventFreeProcs, Node: id, N: uint64(free), Text: r.Name})
		}
	}
	return p
}

// getsEachReadRecordOnce reports whether each record that a tap reads waits for one call of the role, on any of its nodes.
func (w *Workload) getsEachReadRecordOnce(r Role) bool {
	graph := w.pipeline.Graph
	for _, tap := range w.roles {
		leadsElsewhere := slices.ContainsFunc(graph.Out(tap.Name), func(e topology.Edge) bool { return e.To != r.Name })
		if tap.Kind == topology.KindWhole || tap.Kind == topology.KindTap && leadsElsewhere {
			return false
		}
	}
	return w.numKeys == 0 && len(w.pipeline.Lossy) == 0 && r.Fails+r.Poisons+r.Kills == 0
}

// CallSlots implements takeover.SlotReporter.
func (p *processPool) CallSlots() takeover.Slots {
	p.mu.Lock()
	defer p.mu.Unlock()
	return takeover.Slots{Calls: p.role.Procs, BatchLines: p.role.Batch, UnusedLines: max(p.busy*p.role.Batch-p.started, 0)}
}

// Hungry reports whether a process is free.
func (p *processPool) Hungry() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.busy < p.role.Procs
}

func (p *processPool) Handle(ctx context.Context, b *stream.Batch) error {
	call := &poolCall{records: b.Len(), started: make(chan *sync.WaitGroup)}
	if err := takeover.Send(ctx, takeover.Claim(ctx), p.waiting, call); err != nil {
		return stream.Retry(0, err)
	}
	batch := <-call.started // at most batchWait later
	defer batch.Wait()      // The records of a batch finish together.
	defer batch.Done()
	return p.next.Handle(ctx, b)
}

// Run runs the processes until ctx is done.
func (p *processPool) Run(ctx context.Context) error {
	p.track(0, 0)
	var group sync.WaitGroup
	for range p.role.Procs {
		group.Go(func() {
			for ctx.Err() == nil {
				p.runBatch(ctx)
			}
		})
	}
	group.Wait()
	return context.Cause(ctx)
}

// runBatch collects the calls of one batch, and keeps its process busy until they have all ended.
func (p *processPool) runBatch(ctx context.Context) {
	var calls []*poolCall
	var due <-chan time.Time
	records := 0
	for isOpen := true; isOpen && records < max(p.role.Batch, 1); {
		select {
		case call := <-p.waiting:
			if calls, records = append(calls, call), records+call.records; due == nil {
				due = time.After(batchWait)
			}
		case <-due:
			isOpen = false
		case <-ctx.Done():
			isOpen = false
		}
	}
	p.track(1, records)
	defer p.track(-1, -records)
	var working sync.WaitGroup
	working.Add(len(calls))
	for _, call := range calls {
		call.started <- &working
	}
	working.Wait()
}

// track records that calls have started or ended.
func (p *processPool) track(processes, records int) {
	p.mu.Lock()
	defer p.mu.Unlock() // Report under the lock, so that the events are in order.
	p.busy, p.started = p.busy+processes, p.started+records
	p.report(p.role.Procs - p.busy)
}
