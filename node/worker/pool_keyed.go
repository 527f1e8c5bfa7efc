package worker

import (
	"context"
	"sync"

	"weir/stream"
)

// This file routes records to the processes of a processPool. A long-running program may keep state for each key, so
// all records of a key go to the same process. Records without a key go to any process that has capacity.

// queueFor returns the queue for a record: that of the process that owns its key, or, if it has no key, the queue that
// all processes read. A task in a queue is a sequence of records for one process to handle.
func (pool *processPool) queueFor(r *stream.Record) chan task {
	if r.KeySlot == 0 { // the record has no key
		return pool.sharedTasks
	}
	return pool.slots[r.KeySlot%len(pool.slots)].tasks
}

// handle groups the records by queue and submits the groups concurrently. It returns when every record has a response
// or was nacked. b receives the outputs and errors of the records, by their index.
func (pool *processPool) handle(ctx context.Context, records []stream.Record, b resultBatch) error {
	if pool.checker != nil {
		var release func()
		b, release = pool.holdForCheck(ctx, records, b)
		defer release()
	}
	first := pool.queueFor(&records[0])
	sameQueueCount := 1
	for sameQueueCount < len(records) && pool.queueFor(&records[sameQueueCount]) == first {
		sameQueueCount++
	}
	if sameQueueCount == len(records) {
		return pool.submit(ctx, first, records, b)
	}
	subsets := make(map[chan task]subBatch)
	for i := range records {
		queue := pool.queueFor(&records[i])
		sub := subsets[queue]
		subsets[queue] = subBatch{parent: b, records: append(sub.records, records[i]), indexes: append(sub.indexes, i)}
	}
	var group sync.WaitGroup
	for queue, sub := range subsets {
		group.Go(func() { _ = pool.submit(ctx, queue, sub.records, sub) }) // fails only when ctx is done
	}
	group.Wait()
	return context.Cause(ctx)
}

// subBatch is a subset of a batch's records. It implements resultBatch by forwarding results to the parent batch.
type subBatch struct {
	parent  resultBatch
	records []stream.Record
	indexes []int // index of each record in parent
}

// To returns the emitter for the outputs of record i of the subset.
func (s subBatch) To(i int) stream.Emitter { return s.parent.To(s.indexes[i]) }

func (s subBatch) Nack(i int, err error) { s.parent.Nack(s.indexes[i], err) }
