package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/internal/failure/health"
	"weir/node/pipes"
	"weir/stream"
)

// Timeouts and delays for long-running programs.
const (
	// DeadlineDefault is how long a long-running program may stay silent about its oldest unanswered record.
	DeadlineDefault = 30 * time.Second
	// minBackoff and maxBackoff bound the delay before a program that exited by itself is restarted. The delay doubles
	// each time, and is reset after a process has run for healthyUptime. If no process of the role has ever responded, the
	// pool gives up once the delay exceeds firstResponseTimeout, which takes six starts, or two to three seconds.
	minBackoff    = 100 * time.Millisecond
	maxBackoff    = 30 * time.Second
	healthyUptime = 60 * time.Second
)

// These constants limit how much unanswered input a process may have in flight. A single record may exceed them.
const (
	// WindowRecords is how many records a program may read ahead of its responses, unless its role sets a capacity.
	WindowRecords = 64
	// maxSequentialWindow replaces WindowRecords for a synchronous function, which only gets what it will soon complete.
	maxSequentialWindow = 512
	// maxInFlightBytes equals the capacity of the stdin pipe, so that the next records are ready when the program finishes
	// one.
	maxInFlightBytes = pipes.Size
)

// processPool is the handler of a long-running program, which pays its start-up cost once and then handles many
// records. The program responds to lines in order (mode line), or to JSON requests by ID (mode frame).
//
//  1. Handle splits its records into tasks and offers them on unbuffered channels.
//  2. A process (pooledProcess) takes a task when it is below its in-flight limit. Its processProtocol writes the
//     records and emits the responses. Mode frame has further rules, in frame_dispatch.go.
//  3. If a process exits, its unanswered records are nacked, and supervise starts a replacement in the same poolSlot.
//     Records that are not to blame move to a working process instead (pool_failover.go).
//
// Every task is completed or nacked before Handle returns. Processes exist only during Run, which may be called again
// after it has returned.
type processPool struct {
	*program
	log            *slog.Logger
	procs          int
	maxTaskRecords int  // 0 means no limit
	lineMode       bool // mode line, in which a process has only one task at a time
	batched        bool // the role sends lines in batches, so the protocol marks where each batch ends
	// pairsResponses is set in mode line if weir merges each response into its record, or stores it under that record. A
	// shifted response would then be a wrong result, and not only one in the wrong place.
	pairsResponses bool
	newProtocol    func(*pooledProcess) processProtocol
	hasResponded   atomic.Bool // some process has responded, which proves that the program works
	// blocksOnStdin is set if a program in mode line was seen to block in a read of stdin between tasks. If such a program
	// is blocked on anything else, it is therefore still working on a line.
	blocksOnStdin atomic.Bool
	sharedTasks   chan task   // unbuffered; any process receives from it when it has capacity
	slots         []*poolSlot // one for each process
	greetingLog   *rateLimitedLog
	failedStarts  failedStarts
	failovers     sync.WaitGroup // the goroutines that move failed tasks to other slots; Run waits for them

	// In mode frame, a process that is ready leaves those that are loading their share of the submitted records.
	loadingProcesses, submittedRecords atomic.Int32
	isAsyncFunction                    atomic.Bool // see IsSequential

	// mayStayBroken is set once a process was replaced for failing everything, until another recovers from a failure by itself.
	// One record may be breaking each process that handles it, as with a failed assertion on a GPU.
	mayStayBroken atomic.Bool

	// beingProbed is set if the last batch was a probe: senders consider this node unhealthy and send it only
	// occasional records. A process starts only for a record, so restarts are then rare and need no backoff.
	beingProbed    atomic.Bool
	running        sync.Map               // a set whose keys are the *pooledProcess that accept input
	backingOff     atomic.Int32           // number of processes that are waiting to be restarted
	lastExitReason atomic.Pointer[string] // why the most recent of those exited

	// respondedProcesses counts the processes that have responded, and thus have read the role's files, such as its
	// script. The response cache checks those files for edits whenever the count grows.
	respondedProcesses atomic.Uint64
	// filesVersion is incremented when the response cache finds that those files were edited. A process that was created
	// earlier gets no more lines.
	filesVersion atomic.Uint64
}

func newProcessPool(p *program) *processPool {
	pool := &processPool{program: p, log: p.stderrLog.log, procs: cap(p.processSlots), sharedTasks: make(chan task)}
	pool.greetingLog = &rateLimitedLog{log: pool.log, isGreeting: true}
	for index := range pool.procs {
		pool.slots = append(pool.slots, &poolSlot{index: index, tasks: make(chan task)})
	}
	return pool
}

// processProtocol is the wire protocol of one process: lineProtocol or frameProtocol. writeTask and readResponses are
// each called by their own goroutine.
type processProtocol interface {
	// writeTask writes the records of a task. It returns false if nothing more can be written.
	writeTask(ctx context.Context, w io.Writer, t task) bool
	// readResponses reads and emits responses until the program closes its output or violates the protocol.
	readResponses(ctx context.Context, r *pipereader.Reader)
	// onTimeout is called with pooledProcess.mu held when the timer expires. It returns the reason to kill the process.
	// If it returns nil, it has restarted the timer where necessary.
	onTimeout() error
	// checkCleanExit returns an error if a process that exited with code 0 should not have exited yet.
	checkCleanExit() error
}

// task is a range of records, records[next:end], that one process must respond to.
type task struct {
	results resultBatch // indexed like records
	records []stream.Record
	next    int
	end     int
	id      uint64 // sequence number within its process, starting at 1
	cost    int    // bytes that it counts against maxInFlightBytes
	done    *sync.WaitGroup
	// callerCtx is the context of the handler that waits for the task. It gives access to the role's breaker and halt.
	callerCtx context.Context

	stdinOffset int64 // position of its first byte in the input of its process
	wasRetried  bool  // a suspect process has read it and failed, so its next failure counts
	isMovable   bool  // any process may run it
	isCounted   bool  // in mode frame, its calls have been counted
	taskOutput
}

// taskOutput describes what the current process of a task has printed for it.
type taskOutput struct {
	hasOutput  bool  // something may have been emitted, so no other process can take the task over
	rejection  error // in mode frame, why the role will reject an output; see pooledProcess.screen
	isWithheld bool  // in mode frame, its outputs are dropped, because another process will take the task over
}

// hasKey reports whether any record of the task has a key, which ties it to the process that owns that key.
func (t *task) hasKey() bool {
	return slices.ContainsFunc(t.records[t.next:t.end], func(r stream.Record) bool { return r.KeySlot != 0 })
}

// record returns the task's first record.
func (t *task) record() *stream.Record { return &t.records[t.next] }

// nack fails all records of the task with err, and completes it. t may be nil.
func (t *task) nack(err error) {
	if t == nil {
		return
	}
	for i := t.next; i < t.end; i++ {
		t.results.Nack(i, err)
	}
	t.done.Done()
}

// resultBatch receives the outputs and errors of records by index. It is the subset of stream.Batch that a task needs.
type resultBatch interface {
	To(i int) stream.Emitter // returns the emitter for the outputs of record i
	Nack(i int, err error)
}

// Handle returns when every record has a response, or was nacked because its process exited.
func (pool *processPool) Handle(ctx context.Context, b *stream.Batch) error {
	pool.beingProbed.Store(b.Probe())
	return pool.handle(ctx, b.Records, b)
}

// TakesGroups reports whether the pool may be given several records at a time, because a process can work on the others
// while one is waiting for its response.
func (pool *processPool) TakesGroups() bool { return !pool.lineMode }

// submit splits records into tasks within the in-flight limits, sends them to queue, and waits until all have a
// response or were nacked.
func (pool *processPool) submit(ctx context.Context, queue chan<- task, records []stream.Record, b resultBatch) error {
	pool.submittedRecords.Add(int32(len(records)))
	defer pool.submittedRecords.Add(-int32(len(records)))
	var done sync.WaitGroup
	defer done.Wait() // the records are valid only until we return
	maxRecords := pool.maxTaskRecords
	if pool.IsSequential() { // A process takes only as much of a task as it will soon complete.
		maxRecords = 0
	}
	for from := 0; from < len(records); {
		t := task{results: b, records: records, next: from, end: from, done: &done, callerCtx: ctx}
		t.isMovable = queue == pool.sharedTasks
		for t.end < len(records) && (maxRecords == 0 || t.end-from < maxRecords) {
			cost := pool.inFlightCost(&records[t.end])
			if t.end > from && t.cost+cost > maxInFlightBytes {
				break
			}
			t.cost += cost
			t.end++
		}
		done.Add(1)
		select {
		case queue <- t:
		case <-ctx.Done():
			done.Done()
			return context.Cause(ctx)
		}
		if !pool.dispatchesFrames() {
			pool.countCalls(&t, false)
		}
		from = t.end
	}
	return nil
}

// countCalls updates the role's call statistics for a task that a process has taken. In mode line without batches it
// counts only the first line. lineProtocol counts the others as the process reaches them.
func (pool *processPool) countCalls(t *task, isRepeat bool) {
	if pool.lineMode && !pool.batched {
		pool.calls.addCalls(t.record(), 1, isRepeat)
		return
	}
	for i := t.next; i < t.end; i++ {
		pool.calls.addCalls(&t.records[i], callsForBody(&t.records[i], t.records[i].Body), isRepeat)
	}
}

// inFlightCost returns how many bytes a record counts against maxInFlightBytes. A record that may have crashed a
// process takes the entire limit, so that no other record is blamed if it does so again.
func (pool *processPool) inFlightCost(r *stream.Record) int {
	minCost := pool.minFrameCost()
	switch {
	case pool.batched: // the program reads an entire batch before it responds, so the limit must not hold back a part
		return 1
	case r.Attempt > 1 && pool.retriesAlone(r):
		return maxInFlightBytes
	case pool.lineMode:
		minCost = 0
	case pool.capacity > 0: // the user has asked for that many records, whatever their size
		return minCost
	}
	return min(max(len(r.Body)+1, minCost), maxInFlightBytes)
}

// minFrameCost returns the cost of a small record in mode frame, and so determines how many a process may have.
func (pool *processPool) minFrameCost() int {
	perProcess := (pool.capacity + pool.procs - 1) / pool.procs
	if pool.nonIdempotent || perProcess == 1 {
		return maxInFlightBytes
	}
	if pool.IsSequential() && pool.HasDefaultCapacity() {
		perProcess = maxSequentialWindow
	}
	return maxInFlightBytes / max(perProcess, WindowRecords)
}

// retriesAlone reports whether a further attempt of r needs a process to itself. In mode frame, that takes a process that
// has died with r, or one that a record has left broken.
func (pool *processPool) retriesAlone(r *stream.Record) bool {
	return pool.lineMode || pool.calls.wasInFailedGroup(r.ID) || pool.mayStayBroken.Load()
}

// isolateRetries has the further attempts of the records of t run alone. Other kinds of pools do that with all retries.
func (pool *processPool) isolateRetries(t *task) {
	for i := t.next; i < t.end && pool.dispatchesFrames(); i++ {
		pool.calls.markGroupFailed(t.records[i].ID)
	}
}

// Run runs the pool's processes until ctx is done. Each starts when its first record arrives. At the end their stdin is
// closed, and any that has not exited in time is killed; see startExitTimer.
func (pool *processPool) Run(ctx context.Context) error {
	var group sync.WaitGroup
	pool.failedStarts.reset()
	for _, slot := range pool.slots {
		slot.reset()
	}
	for _, slot := range pool.slots {
		group.Go(func() { pool.supervise(ctx, slot) })
	}
	group.Wait()
	pool.failovers.Wait()
	return context.Cause(ctx)
}

// supervise runs the process of one slot, and replaces it when it exits, with a backoff after failures unless the
// role's breaker spaces the restarts (pool_outage.go). It starts a process only when there is a task for it.
func (pool *processPool) supervise(ctx context.Context, slot *poolSlot) {
	backoff := wait.Backoff{Min: minBackoff, Max: maxBackoff}
	var firstStartedAt time.Time // start of the first process, which limits how long the role may go without a response
	var next *task               // dequeued, but not sent to a process
	var crashes crashStreak
	for {
		if successor := pool.chooseSuccessor(slot); successor != nil {
			pool.forwardTasks(ctx, slot, successor, next)
			return
		}
		if next == nil {
			slot.load.wantsTask.Store(true)
			select {
			case t := <-pool.sharedTasks:
				next = &t
			case t := <-slot.tasks:
				next = &t
			case <-ctx.Done():
				return
			}
			slot.load.wantsTask.Store(false)
		}
		if err := pool.checkRestart(slot, next, crashes); err != nil {
			pool.isolateRetries(next)
			next.nack(err)
			next = nil
			continue
		}
		first, proc := next, newPooledProcess(pool, slot)
		if firstStartedAt.IsZero() {
			firstStartedAt = proc.startedAt
		}
		proc.isLastTry = backoff.Peek() > firstResponseTimeout || time.Since(firstStartedAt) > time.Duration(pool.attempts)*pool.deadline
		err := proc.run(ctx, *first)
		next = proc.unsentTask
		if _, isConfigErr := errors.AsType[*stream.ConfigError](err); isConfigErr || ctx.Err() != nil {
			next = pool.rejectTasks(ctx, slot.tasks, next, err)
			if next == nil {
				return
			}
			continue
		}
		progressed := proc.madeProgress && pool.hasResponded.Load()
		if time.Since(proc.startedAt) >= healthyUptime || progressed && !proc.wasBlamed.Load() {
			backoff.Reset()
		}
		if err == nil {
			crashes = crashStreak{}
			continue
		}
		crashes.add(proc, err)
		// Without a backoff, a broken process would keep taking records from the working ones.
		if (progressed || errors.Is(err, errFailsEverything) || pool.leavesRestartsToBreaker(slot, first)) && !proc.wasBlamed.Load() {
			pool.log.Warn("program ended", "err", err)
			continue
		}
		half := backoff.Next() / 2
		pause := half + rand.N(half) // add jitter, because the processes of a role often exit together
		pool.log.Warn("program ended", "err", err, "again_in", pause.Round(time.Millisecond))
		if next = pool.waitBeforeRestart(ctx, slot, next, pause, err); ctx.Err() != nil {
			next.nack(context.Cause(ctx))
			return
		}
	}
}

// waitBeforeRestart sleeps before a process that exited with err is restarted. A probe or the end of ctx ends the wait
// early. Meanwhile the slot's tasks, starting with next, go to working processes if possible. The result is the task
// that is left for the new process, or nil.
func (pool *processPool) waitBeforeRestart(ctx context.Context, slot *poolSlot, next *task, pause time.Duration, err error) *task {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	pool.lastExitReason.Store(&reason)
	pool.backingOff.Add(1)
	defer pool.backingOff.Add(-1)
	for ; pause > 0; pause -= minBackoff {
		if next == nil {
			select {
			case t := <-slot.tasks:
				next = &t
			default:
			}
		}
		if next != nil && !next.hasKey() && pool.workingSibling(slot) != nil {
			pool.failOver(ctx, slot, failedTask{task: *next, firstUnread: next.next, unreadErr: stream.Retry(0, err)})
			next = nil
		}
		if wait.Sleep(ctx, min(pause, minBackoff)) != nil || pool.beingProbed.Load() {
			break
		}
	}
	return next
}

// Waits returns the reason why a process of the role is waiting to be restarted, or "" if none is.
func (pool *processPool) Waits() string {
	if pool.backingOff.Load() == 0 {
		return ""
	}
	return *pool.lastExitReason.Load()
}

// rejectTasks nacks next and all later tasks with the fatal error err, until ctx is done, and then returns nil. Such a
// nack normally stops the pipeline. If other nodes can do the work, however, the senders only mark this node as
// unhealthy and probe it. rejectTasks then returns the first probe, so that it can be tried on a new process.
func (pool *processPool) rejectTasks(ctx context.Context, ownTasks <-chan task, next *task, err error) (probe *task) {
	for {
		next.nack(err)
		select {
		case t := <-ownTasks:
			next = &t
		case t := <-pool.sharedTasks:
			next = &t
		case <-ctx.Done():
			return nil
		}
		if pool.beingProbed.Load() && health.IsLocal(err) && ctx.Err() == nil { // IsLocal: the cause may be specific to this machine
			return next
		}
	}
}

// Once a record is in a program's pipe, its sender cannot take it back for an idle node. If a role runs on several
// nodes, the inlet therefore accepts more records only while the handler is waiting for input. The Hungry methods report
// that.

// Hungry reports whether the handler is waiting for input: another process could start immediately.
func (p *program) Hungry() bool { return len(p.processSlots) < cap(p.processSlots) }

// Hungry reports whether the pool is waiting for input: the stdin pipe of some process is empty, or no process is
// running. A busy program that handles one record at a time leaves the next one in its pipe.
func (pool *processPool) Hungry() bool {
	running := false
	for proc := range pool.running.Range {
		if proc.(*pooledProcess).wantsInput() {
			return true
		}
		running = true
	}
	return !running
}
