package worker

// A record in a program's pipe is out of weir's reach: no idle process can take it, no stop or cancellation can withdraw
// it, and a crash may be blamed on it. In mode frame, slow work therefore waits in the pool:
//
//  1. A process takes a task only if its pipe has space. That means an empty pipe, unless the process is quick.
//  2. A task without a key moves on to the least loaded process that could take it.
//  3. Immediately before the write, the task waits for the rate limit. It is withdrawn if the role has halted or its job
//     has ended.
//
// No step waits for a response, so a program that works on many records, or gathers them, gets one after another until
// its window is full.

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"weir/stream"
)

// No event shows that a program has read its pipe, so the writer polls. The pause doubles from minPipePoll to
// maxPipePoll, and a response ends it early.
const (
	minPipePoll = 250 * time.Microsecond
	maxPipePoll = 32 * time.Millisecond
)

// slotLoad is what the other processes of a pool know about a slot. The values may be outdated, so a process that offers
// a task to the slot checks them again after each pause.
type slotLoad struct {
	records   atomic.Int32 // records without a response
	wantsTask atomic.Bool  // the slot is waiting for a task, or for space for one
	isFull    atomic.Bool  // its pipe or its window had no space at the last check
}

// dispatchesFrames reports whether the rules of this file apply. A batch is formed for one idle process instead.
func (pool *processPool) dispatchesFrames() bool { return !pool.lineMode && !pool.batched }

// IsSequential reports whether each process is known to work on one record at a time. That holds for a function, until
// its runner says otherwise. Such a process gets a slow record only when it is idle, so none waits in its pipe.
func (pool *processPool) IsSequential() bool {
	isFunction := pool.loadTimeout > 0
	return isFunction && pool.dispatchesFrames() && !pool.isAsyncFunction.Load()
}

// HasDefaultCapacity reports that the role's settings leave the number of its records to weir.
func (pool *processPool) HasDefaultCapacity() bool { return pool.capacity == 0 && !pool.nonIdempotent }

// wantsInput reports whether the process, which must have started, could soon begin another record.
func (p *pooledProcess) wantsInput() bool {
	if load := &p.slot.load; p.pool.IsSequential() {
		return load.wantsTask.Load() && !load.isFull.Load()
	}
	return !p.hasUnreadInput()
}

// lessLoadedSibling returns the slot with the fewest records among those that could take a task, or nil if none has
// fewer than the given one.
func (pool *processPool) lessLoadedSibling(slot *poolSlot) (best *poolSlot) {
	fewest := slot.load.records.Load()
	for _, other := range pool.slots {
		records := other.load.records.Load()
		canTake := other.load.wantsTask.Load() && (records == 0 || !other.load.isFull.Load())
		if other != slot && canTake && records < fewest {
			best, fewest = other, records
		}
	}
	return best
}

// writeFramesLoop is the writeLoop of a pool that dispatches frames.
func (p *pooledProcess) writeFramesLoop(ctx context.Context, first task) {
	p.pool.loadingProcesses.Add(1)
	w := p.newGreetingWriter(ctx, func(canWithdraw bool) bool { return p.admitFirstTask(&first, canWithdraw) })
	isOpen := p.protocol.writeTask(ctx, w, first)
	p.pool.loadingProcesses.Add(-1)
	for isOpen {
		count := p.awaitWritableRecords(ctx)
		if count == 0 || p.closeIfUnfit(ctx, p.unsentTask) {
			return
		}
		t := p.takeUnsent(count)
		if err := t.awaitCallAllowed(); err != nil {
			t.nack(err)
			continue
		}
		p.pool.countCallsOnce(&t)
		isOpen = p.protocol.writeTask(ctx, w, p.addTask(t))
	}
}

// admitFirstTask applies step 3 to the task for which the process was started, once the process has loaded. It reports
// whether the task is to be written.
func (p *pooledProcess) admitFirstTask(t *task, canWithdraw bool) bool {
	p.mu.Lock()
	p.resetTimerLocked(noTimeout)
	p.mu.Unlock()
	err := t.awaitCallAllowed()
	isAdmitted := err == nil || !canWithdraw
	p.mu.Lock()
	if isAdmitted {
		p.pool.countCallsOnce(&p.inFlight[0])
		p.resetTimerLocked(p.pool.deadline)
	} else {
		p.inFlight, p.inFlightBytes = nil, 0
		p.slot.load.records.Store(0)
	}
	p.mu.Unlock()
	if !isAdmitted {
		p.slot.recordInconclusive()
		t.nack(err)
	}
	return isAdmitted
}

// awaitCallAllowed waits for the role's rate limit. It fails if the role has halted, or the task's job has ended.
func (t *task) awaitCallAllowed() error {
	var lines uint64
	for i := t.next; i < t.end; i++ {
		lines += callsForBody(&t.records[i], t.records[i].Body)
	}
	return stream.PaceQueued(t.callerCtx, int(lines))
}

// countCallsOnce counts the calls of a task that is about to be written, unless it comes from a failed process.
func (pool *processPool) countCallsOnce(t *task) {
	if !t.isCounted {
		t.isCounted = true
		pool.countCalls(t, false)
	}
}

// takeUnsent removes the first count records from unsentTask, and returns them as a task.
func (p *pooledProcess) takeUnsent(count int) task {
	head := *p.unsentTask
	head.end = head.next + count
	if head.end == p.unsentTask.end {
		p.unsentTask = nil
	} else {
		p.unsentTask.next = head.end
		head.done.Add(1)
	}
	return head
}

// awaitWritableRecords waits until the process has an unsentTask that no other should get, and space for some of its
// records. It returns their number, or 0 if the process accepts no more input or ctx is done.
func (p *pooledProcess) awaitWritableRecords(ctx context.Context) int {
	load := &p.slot.load
	defer load.wantsTask.Store(false)
	for pause := minPipePoll; ; {
		space, isClosing := p.measureSpace()
		if isClosing || ctx.Err() != nil {
			return 0
		}
		load.isFull.Store(space.records == 0)
		load.wantsTask.Store(p.unsentTask == nil)

		var sharedTasks, ownTasks, siblingTasks chan task // nil blocks
		var offered task
		switch sibling := p.betterSlotForUnsent(); {
		case sibling != nil:
			siblingTasks, offered = sibling.tasks, *p.unsentTask
		case space.records == 0:
		case p.unsentTask != nil:
			return space.records
		default:
			sharedTasks, ownTasks = p.pool.sharedTasks, p.slot.tasks
		}
		var poll <-chan time.Time
		if space.needsPolling || siblingTasks != nil {
			poll = time.After(pause)
		} else if p.unsentTask != nil { // Another process may become free before this one responds.
			poll = time.After(maxPipePoll)
		}
		select {
		case t := <-sharedTasks:
			p.unsentTask = &t
		case t := <-ownTasks:
			p.unsentTask = &t
		case siblingTasks <- offered:
			p.unsentTask = nil
		case <-p.wakeWriter:
			pause = minPipePoll
		case <-poll:
			pause = min(2*pause, maxPipePoll)
		case <-p.readerDone:
			return 0
		case <-ctx.Done():
		}
	}
}

// betterSlotForUnsent returns the slot to which unsentTask should move, or nil.
func (p *pooledProcess) betterSlotForUnsent() *poolSlot {
	if p.unsentTask == nil || !p.unsentTask.isMovable {
		return nil
	}
	return p.pool.lessLoadedSibling(p.slot)
}

// inputSpace says how much may be written to a process now.
type inputSpace struct {
	records      int  // at most those of its unsentTask, if it has one
	needsPolling bool // there is no space, and that may change without a response
}

func (p *pooledProcess) measureSpace() (space inputSpace, isClosing bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closingStdin || !p.fitsWindowLocked(p.pool.minFrameCost()) {
		return inputSpace{}, p.closingStdin
	}
	t, wanted := p.unsentTask, 1
	if t != nil {
		wanted = t.end - t.next
	}
	count := p.pipeSpaceLocked(wanted)
	if count == 0 && p.pool.IsSequential() {
		return inputSpace{}, false
	}
	if count == 0 || p.hasItsShareLocked() {
		return inputSpace{needsPolling: true}, false
	}
	cost := 0
	for i := 0; t != nil && i < count; i++ {
		cost += p.pool.inFlightCost(&t.records[t.next+i])
	}
	if !p.fitsWindowLocked(cost) { // Filling the window record by record would take a write for each.
		return inputSpace{}, false
	}
	return inputSpace{records: count}, false
}

// hasItsShareLocked reports whether the remaining records must be left to processes that are still loading. A program
// that reads ahead of its work would otherwise take all of a short input.
func (p *pooledProcess) hasItsShareLocked() bool {
	return p.pool.loadingProcesses.Load() > 0 && len(p.inFlight)*p.pool.procs > int(p.pool.submittedRecords.Load())
}

// pipeSpaceLocked returns how many of the wanted records the pipe of the process may take.
func (p *pooledProcess) pipeSpaceLocked(wanted int) int {
	limit := 1
	// A program reads all that is in its pipe. With a single attempt, a crash would make dead letters of all of it.
	mayPipeline := p.pool.attempts > 1
	if mayPipeline {
		limit = max(limit, p.completions.count(time.Since(p.startedAt)))
	}
	if len(p.inFlight) == 0 || len(p.inFlight)+wanted <= limit {
		return min(wanted, limit)
	}
	if p.pool.IsSequential() {
		return max(limit-len(p.inFlight), 0)
	}
	stdin := p.cmd.watchedStdin
	bytesRead := stdin.written.Load() - int64(stdin.unreadBytes())
	unread := 0
	for i := range slices.Backward(p.inFlight) {
		if p.inFlight[i].stdinOffset < bytesRead {
			break
		}
		unread++
	}
	if mayPipeline && !p.emitting { // While an output waits for credit, finished records still seem to be in progress.
		limit = max(limit, (len(p.inFlight)-unread)/concurrentRecordsPerUnread)
	}
	return max(min(wanted, limit-unread), 0)
}

// concurrentRecordsPerUnread lets a program that works on many records have one more in its pipe for each such number
// of them. A large window then fills after a few polls.
const concurrentRecordsPerUnread = 4

// completionPeriod sets how much work may wait in a pipe: what the process has completed in the current and the previous
// period. That bridges the time until weir is scheduled again, and is too short to delay a stop.
const completionPeriod = 16 * time.Millisecond

// recentCompletions counts the records that a process has completed lately. Its methods take the age of the process.
type recentCompletions struct {
	period            int64 // number of the current period
	current, previous int
}

func (c *recentCompletions) add(age time.Duration, records int) {
	c.advance(age)
	c.current += records
}

func (c *recentCompletions) count(age time.Duration) int {
	c.advance(age)
	return c.current + c.previous
}

func (c *recentCompletions) advance(age time.Duration) {
	switch period := int64(age / completionPeriod); period {
	case c.period:
	case c.period + 1:
		*c = recentCompletions{period: period, previous: c.current}
	default:
		*c = recentCompletions{period: period}
	}
}
