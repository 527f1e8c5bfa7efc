package pool

// This file routes records to processes. A long-running program may keep state for each key, so all records of a key go to
// the same process. Records without a key go to any process that has space.

import (
	"context"
	"slices"
	"sync"
	"time"

	"weir/internal/record/takeover"
	"weir/stream"
)

// Submit sends records to the processes, and returns when each has a response or was nacked. results receives their outputs
// and errors. Submit fails only if ctx, the handler's context, is done.
func (p *Pool) Submit(ctx context.Context, records []stream.Record, results Results) error {
	finisher := p.startFinisher(ctx, len(records), results)
	defer finisher.stop()
	first := p.queueFor(&records[0])
	needsOtherQueue := func(r stream.Record) bool { return p.queueFor(&r) != first }
	if !slices.ContainsFunc(records[1:], needsOtherQueue) {
		return p.submitTo(ctx, first, records, results, finisher)
	}
	subsets := make(map[chan Task]*Subset)
	for i := range records {
		queue := p.queueFor(&records[i])
		if subsets[queue] == nil {
			subsets[queue] = &Subset{Parent: results}
		}
		subsets[queue].Add(records, i)
	}
	var group sync.WaitGroup
	for queue, subset := range subsets {
		group.Go(func() { _ = p.submitTo(ctx, queue, subset.Records, subset, finisher) }) // fails only when ctx is done
	}
	group.Wait()
	return context.Cause(ctx)
}

// queueFor returns the queue of the process that owns the key of r, or the queue that all processes read.
func (p *Pool) queueFor(r *stream.Record) chan Task {
	if r.KeySlot == 0 { // the record has no key
		return p.sharedTasks
	}
	return p.slots[r.KeySlot%len(p.slots)].tasks
}

// submitTo splits records into tasks, sends them to queue, and waits until all have ended.
func (p *Pool) submitTo(ctx context.Context, queue chan Task, records []stream.Record, results Results, finisher *earlyFinisher) error {
	p.submittedRecords.Add(int32(len(records)))
	defer p.submittedRecords.Add(-int32(len(records)))
	s := &submission{results: results, callerCtx: ctx, submittedAt: time.Now(), finisher: finisher}
	defer s.open.Wait() // the records are valid only until we return
	all := Task{Records: records, submission: s, isMovable: queue == p.sharedTasks}
	permit := takeover.Claim(ctx)
	s.permit = permit
	for from := 0; from < len(records); permit = nil { // A later task may follow one that has started.
		t := all.Slice(from, from+p.protocol.TaskSize(records[from:]))
		from += len(t.Records)
		target := p.avoidFailingSlots(queue, &t)
		switch err := takeover.Send(ctx, permit, target, t); {
		case err == takeover.ErrBusy:
			t.Records = records
			t.NackAll(stream.Retry(0, err))
			return nil
		case err != nil:
			t.Done()
			return err
		}
	}
	return nil
}

// SubmitBatch sends records to the process with the given index as a single task, and waits until it has ended. The caller
// bisects a batch that fails. callerCtx is the context of a handler that waits for one of the records. countCalls is
// called each time that a process gets the batch.
func (p *Pool) SubmitBatch(ctx, callerCtx context.Context, process int, records []stream.Record, results Results, countCalls func()) {
	s := &submission{results: results, callerCtx: callerCtx, submittedAt: time.Now(), countBatch: countCalls}
	t := Task{Records: records, submission: s}
	s.open.Add(1)
	target := p.avoidFailingSlots(p.slots[process].tasks, &t)
	select {
	case target <- t:
	case <-ctx.Done():
		t.NackAll(context.Cause(ctx))
	}
	s.open.Wait()
}

// avoidFailingSlots returns queue, unless t is a last attempt and some slot is failing while another works. Failed retries
// do not count against a process, so one that broke near the end of the input would never become suspect.
func (p *Pool) avoidFailingSlots(queue chan Task, t *Task) chan Task {
	if t.Records[0].Attempt < max(p.Attempts, 2) || t.hasKey() {
		return queue
	}
	isFailing := func(s *slot) bool { return s.history().Streak > 0 }
	if working := p.workingSibling(nil); working != nil && slices.ContainsFunc(p.slots, isFailing) {
		t.isMovable = false
		return working.tasks
	}
	return queue
}

// Subset is a selection of a batch's records. It implements Results by forwarding to the batch.
type Subset struct {
	Parent  Results
	Records []stream.Record
	indexes []int // of each record in Parent
}

// Add selects record i of the batch.
func (s *Subset) Add(batch []stream.Record, i int) {
	s.Records, s.indexes = append(s.Records, batch[i]), append(s.indexes, i)
}

// To returns the emitter for the outputs of Records[i].
func (s *Subset) To(i int) stream.Emitter { return s.Parent.To(s.indexes[i]) }

// Nack fails Records[i].
func (s *Subset) Nack(i int, err error) { s.Parent.Nack(s.indexes[i], err) }
