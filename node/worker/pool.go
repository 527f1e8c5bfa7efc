package worker

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/internal/health"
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
	// WindowRecords is how many records a program may read ahead of its responses.
	WindowRecords = 64
	// maxInFlightBytes equals the capacity of the stdin pipe, so that the next records are ready when the program finishes
	// one.
	maxInFlightBytes = pipes.Size
)

// processPool is the handler of a long-running program, which pays its start-up cost once and then handles many
// records. The program responds to lines in order (mode line), or to JSON requests by ID (mode frame).
//
//  1. Handle splits its records into tasks and offers them on unbuffered channels.
//  2. A process (pooledProcess) takes a task when it is below its in-flight limit. Its processProtocol writes the
//     records and emits the responses.
//  3. If a process exits, its unanswered records are nacked, and supervise starts a replacement.
//
// Every task is completed or nacked before Handle returns. Processes exist only during Run, which may be called again
// after it has returned.
type processPool struct {
	*program
	log              *slog.Logger
	procs            int
	maxTaskRecords   int  // 0 means no limit
	lineMode         bool // mode line, in which a process has only one task at a time
	batched          bool // the role sends lines in batches, so the protocol marks where each batch ends
	newProtocol      func(*pooledProcess) processProtocol
	hasResponded     atomic.Bool // some process has responded, which proves that the program works
	hadCountMismatch atomic.Bool // in mode line, the program once printed more or fewer lines than it was given
	// blocksOnStdin is set if a program in mode line was seen to block in a read of stdin between tasks. If such a program
	// is blocked on anything else, it is therefore still working on a line.
	blocksOnStdin   atomic.Bool
	sharedTasks     chan task   // unbuffered; any process receives from it when it has capacity
	perProcessTasks []chan task // unbuffered; for each process, the tasks with the keys that it owns

	// beingProbed is set if the last batch was a probe: senders consider this node unhealthy and send it only
	// occasional records. A process starts only for a record, so restarts are then rare and need no backoff.
	beingProbed    atomic.Bool
	stdinPipes     sync.Map               // a set whose keys are the stdin pipes of running processes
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
	for range pool.procs {
		pool.perProcessTasks = append(pool.perProcessTasks, make(chan task))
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
	var done sync.WaitGroup
	defer done.Wait() // the records are valid only until we return
	for from := 0; from < len(records); {
		t := task{results: b, records: records, next: from, end: from, done: &done}
		for t.end < len(records) && (pool.maxTaskRecords == 0 || t.end-from < pool.maxTaskRecords) {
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
		// Update the role's call statistics. In mode line, count only the first line here. lineProtocol counts the others
		// as the process reaches them.
		if pool.lineMode {
			pool.calls.addCalls(&records[from], 1, false)
			from = t.end
		}
		for ; from < t.end; from++ {
			pool.calls.addCalls(&records[from], callsForBody(&records[from], records[from].Body), false)
		}
	}
	return nil
}

// inFlightCost returns how many bytes a record counts against maxInFlightBytes. A record that has failed before takes
// the entire limit, so that no other record is blamed if it crashes the process again.
func (pool *processPool) inFlightCost(r *stream.Record) int {
	minCost := maxInFlightBytes / WindowRecords
	switch {
	case r.Attempt > 1:
		return maxInFlightBytes
	case pool.lineMode:
		minCost = 0
	}
	return min(max(len(r.Body)+1, minCost), maxInFlightBytes)
}

// Run runs the pool's processes until ctx is done. Each starts when its first record arrives. At the end their stdin is
// closed, and any that has not exited after the grace period is killed.
func (pool *processPool) Run(ctx context.Context) error {
	var group sync.WaitGroup
	for _, ownTasks := range pool.perProcessTasks {
		group.Go(func() { pool.supervise(ctx, ownTasks) })
	}
	group.Wait()
	return context.Cause(ctx)
}

// supervise runs one of the pool's processes, and replaces it when it exits, with a backoff after failures. It starts a
// process only when there is a task for it.
func (pool *processPool) supervise(ctx context.Context, ownTasks <-chan task) {
	backoff := wait.Backoff{Min: minBackoff, Max: maxBackoff}
	var firstStartedAt time.Time // start of the first process, which limits how long the role may go without a response
	var next *task               // dequeued by the previous process, but not sent
	for {
		if next == nil {
			select {
			case t := <-pool.sharedTasks:
				next = &t
			case t := <-ownTasks:
				next = &t
			case <-ctx.Done():
				return
			}
		}
		proc := newPooledProcess(pool)
		proc.ownTasks = ownTasks
		if firstStartedAt.IsZero() {
			firstStartedAt = proc.startedAt
		}
		proc.isLastTry = backoff.Peek() > firstResponseTimeout || time.Since(firstStartedAt) > time.Duration(pool.attempts)*pool.deadline
		err := proc.run(ctx, *next)
		next = proc.unsentTask
		if _, isConfigErr := errors.AsType[*stream.ConfigError](err); isConfigErr || ctx.Err() != nil {
			next = pool.rejectTasks(ctx, ownTasks, next, err)
			if next == nil {
				return
			}
			continue
		}
		progressed := proc.madeProgress && pool.hasResponded.Load()
		if time.Since(proc.startedAt) >= healthyUptime || progressed {
			backoff.Reset()
		}
		if err == nil {
			continue
		}
		if progressed {
			pool.log.Warn("program ended", "err", err)
			continue
		}
		half := backoff.Next() / 2
		pause := half + rand.N(half) // add jitter, because the processes of a role often exit together
		pool.log.Warn("program ended", "err", err, "again_in", pause.Round(time.Millisecond))
		if !pool.waitBeforeRestart(ctx, pause, err) {
			next.nack(context.Cause(ctx))
			return
		}
	}
}

// waitBeforeRestart sleeps before a process that exited with err is restarted. A probe ends the wait early. It returns
// false if ctx is done.
func (pool *processPool) waitBeforeRestart(ctx context.Context, pause time.Duration, err error) bool {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	pool.lastExitReason.Store(&reason)
	pool.backingOff.Add(1)
	defer pool.backingOff.Add(-1)
	for ; pause > 0; pause -= minBackoff {
		if wait.Sleep(ctx, min(pause, minBackoff)) != nil {
			return false
		}
		if pool.beingProbed.Load() {
			break
		}
	}
	return true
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
	for stdin := range pool.stdinPipes.Range {
		if pipes.Unread(stdin) == 0 {
			return true
		}
		running = true
	}
	return !running
}
