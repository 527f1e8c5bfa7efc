package worker

import (
	"context"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/wait"
	"weir/node/pipes"
	"weir/stream"
)

// pooledProcess is one process of a long-running program in a processPool. It receives tasks. A task t is a sequence of
// adjacent records of one batch, t.records[t.next:t.end], and t.cost is how many bytes it counts against the limit on
// input that awaits a response. The program responds to lines in order (mode line), or to requests by ID (mode frame). A
// timer kills the process if it stops responding.
//
// Two goroutines drive it. One takes tasks and writes them to stdin (writeLoop). The other reads the
// responses and emits them (the protocol's readResponses). With a single goroutine both pipes could fill up, and we
// would wait for the program while it waits for us.
type pooledProcess struct {
	pool       *processPool
	protocol   processProtocol
	slot       *poolSlot
	startedAt  time.Time
	kill       context.CancelCauseFunc
	cmd        *process
	stderrTail *stderrTail
	isLastTry  bool          // the pool gives up on the program if this process exits before any process has responded
	wakeWriter chan struct{} // capacity 1; signals that a response has arrived, or that stdin must be closed
	readerDone chan struct{} // closed when readResponses returns
	exited     chan struct{} // closed when run returns
	missedExit atomic.Bool   // the process was killed, because it did not exit in time
	hasStderr  atomic.Bool   // pendingStderr is not empty
	// unsentTask was dequeued, but none of it was written. It belongs to the writer, and to the pool once run has
	// returned.
	unsentTask *task
	greeting   greeting
	processHealth

	filesVersion uint64 // version of the role's files, such as its script, when the process was created

	mu            sync.Mutex // protects the fields below
	inFlight      []task     // tasks with unanswered records, oldest first
	inFlightArray []task     // the array of which inFlight is a part
	lastTaskID    uint64
	completions   recentCompletions
	inFlightBytes int         // total cost of inFlight, in bytes
	pendingStderr stderrLines // stderr lines, attributed to the oldest unanswered record
	timer         *time.Timer
	timeout       time.Duration // the period that the timer is counting down
	ticksLeft     int           // ticks of timeout that remain; see startTimerLocked
	emitting      bool          // an output is waiting for credit, which does not count against the process
	inGracePeriod bool          // the timer is waiting for the process to exit, not for a response
	closingStdin  bool          // stdin is being closed, so that the process prints any responses it still has
	madeProgress  bool          // the process has responded to something, so a restart needs no backoff
	completedTask bool          // the process has completed at least one task
}

func newPooledProcess(pool *processPool, slot *poolSlot) *pooledProcess {
	p := &pooledProcess{pool: pool, slot: slot, startedAt: time.Now(), stderrTail: new(stderrTail), greeting: newGreeting(),
		wakeWriter: make(chan struct{}, 1), readerDone: make(chan struct{}), exited: make(chan struct{})}
	p.pendingStderr.limit = pool.maxOutput
	p.filesVersion = pool.filesVersion.Load()
	p.protocol = pool.newProtocol(p)
	return p
}

// run starts the process with its first task, waits for it to exit, and returns the reason. It returns nil if we closed
// stdin and the process delivered all its responses. Afterwards every task is complete or nacked, except unsentTask.
func (p *pooledProcess) run(ctx context.Context, first task) error {
	procCtx, kill := context.WithCancelCause(context.WithoutCancel(ctx))
	defer kill(nil)
	defer close(p.exited)
	cmd := p.pool.newProcess(procCtx)
	cmd.isPooled, cmd.hasSlot, cmd.slot = true, true, p.slot.index
	p.slot.recordStart(p.startedAt)
	defer p.slot.recordExit()
	p.kill, p.cmd = kill, cmd // set before the timer starts, whose callback reads them
	p.timer = time.AfterFunc(noTimeout, p.onTimer)
	defer p.timer.Stop()
	if p.pool.dispatchesFrames() { // The speed of the process is unknown.
		p.unsentTask = new(first)
		first = p.takeUnsent(1)
	}
	first = p.addTask(first)
	if !p.pool.lineMode {
		p.pool.frameProcesses.Store(p, nil)
		defer p.pool.frameProcesses.Delete(p)
	}

	// The lease is the process's permission to enlarge its pipe buffers.
	lease := pipes.Take()
	defer lease.Release()
	cmd.Stdin = stdinFunc(func(w io.Writer) {
		lease.Grow(w, pipes.Size)
		p.writeLoop(ctx, first)
	})
	cmd.Stdout = stdoutFunc(func(r io.Reader) {
		defer p.startExitTimer(ctx) // with its output closed, the process must exit
		defer close(p.readerDone)
		lease.Grow(r, pipes.Size)
		responses, err := pipereader.New(r.(pipereader.Pipe), p.pool.gracePeriod/ticksPerDeadline, p.graceExpiredFunc())
		if err != nil {
			kill(stream.Retry(0, fmt.Errorf("read the output of %s: %w", p.pool.name, err)))
			close(p.greeting.stdout)
			return
		}
		defer responses.Close()
		if p.awaitGreeting(responses) {
			p.protocol.readResponses(ctx, responses)
		}
	})
	cmd.Stderr = p.stderrTail
	p.stderrTail.prepare(p.pool.stderrLog, p.addStderrLine)
	if err := p.pool.startWithWatchedStdin(cmd); err != nil {
		p.failInFlight(ctx, err)
		return err
	}
	stop := context.AfterFunc(ctx, func() { p.startExitTimer(ctx) })
	_ = p.pool.wait(procCtx, cmd) // exitReason produces a better error
	stop()
	p.stderrTail.flush()
	if !p.pool.lineMode && p.warnOfFailedTeardown(ctx, procCtx) {
		return context.Cause(ctx)
	}
	err := p.exitReason(ctx, procCtx, cmd.ProcessState)
	if ctx.Err() == nil && p.provesProgramBroken() {
		err = unusableOnNode(fmt.Errorf("%w; it was restarted repeatedly and never responded: try running it manually, or set attempts: 1 if the first records are bad", err))
	}
	// If the program may have begun a record that has only one attempt, tell the sender not to run it on another node.
	p.failInFlight(ctx, cmd.markIfStarted(err))
	return err
}

// graceExpiredFunc returns a function that reports whether the process exited more than a grace period ago. If stdout
// is still open by then, a leftover descendant is holding it.
func (p *pooledProcess) graceExpiredFunc() func() bool {
	var exitedAt time.Time
	return func() bool {
		if exitedAt.IsZero() && p.cmd.hasExited() {
			exitedAt = time.Now()
		}
		return !exitedAt.IsZero() && time.Since(exitedAt) >= p.pool.gracePeriod
	}
}

// writeLoop writes t, and then further tasks as the in-flight limit allows, until ctx is done or the process exits. The
// program's stdin is closed when writeLoop returns.
func (p *pooledProcess) writeLoop(ctx context.Context, t task) {
	p.pool.running.Store(p, nil)
	defer p.pool.running.Delete(p)
	if p.pool.dispatchesFrames() {
		p.writeFramesLoop(ctx, t)
		return
	}
	w := p.newGreetingWriter(ctx, func(bool) bool { return true })
	for p.protocol.writeTask(ctx, w, t) && p.waitUntil(ctx, func() bool { return p.inFlightBytes == 0 }) {
		var ok bool
		if t, ok = p.nextTask(ctx); !ok {
			return
		}
		if p.isClosingStdin() || p.closeIfUnfit(ctx, &t) {
			p.unsentTask = &t
			return
		}
		t = p.addTask(t)
	}
}

// closeIfUnfit ends the input of the process, and returns true, if t needs a new process: this one is broken, or the
// role's files have changed. A change counts only at the start of a batch, because the rest stays with its process.
func (p *pooledProcess) closeIfUnfit(ctx context.Context, t *task) bool {
	switch {
	case p.checkFailsEverything(), t.next == 0 && p.filesVersion != p.pool.filesVersion.Load():
	case p.mayFailUnfairly(t):
		p.failsEverything.Store(true)
	default:
		return false
	}
	p.drainAndClose(ctx)
	return true
}

func (p *pooledProcess) isClosingStdin() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closingStdin
}

// fitsWindowLocked reports whether the in-flight limit allows further records of that cost. The caller must hold p.mu.
func (p *pooledProcess) fitsWindowLocked(cost int) bool {
	return p.inFlightBytes == 0 || p.inFlightBytes+cost <= maxInFlightBytes
}

// nextTask waits for a further task that this process may run. ok is false if the process accepts no more input, or ctx
// is done.
func (p *pooledProcess) nextTask(ctx context.Context) (t task, ok bool) {
	for !p.isClosingStdin() {
		select {
		case t = <-p.pool.sharedTasks:
			return t, true
		case t = <-p.slot.tasks:
			return t, true
		case <-p.wakeWriter:
		case <-p.readerDone:
			return t, false
		case <-ctx.Done():
			return t, false
		}
	}
	return t, false
}

// drainAndClose waits for the outstanding responses, and then gives the process the grace period to exit at the end of
// its input.
func (p *pooledProcess) drainAndClose(ctx context.Context) {
	if p.waitUntil(ctx, func() bool { return p.inFlightBytes == 0 }) {
		p.mu.Lock()
		p.closingStdin = true
		p.mu.Unlock()
		p.startGracePeriod()
	}
}

// waitUntil blocks until cond, which is called with p.mu held, is true. It returns false if the process accepts no more
// input or ctx is done.
func (p *pooledProcess) waitUntil(ctx context.Context, cond func() bool) bool {
	for {
		p.mu.Lock()
		ok, draining := cond(), p.closingStdin
		p.mu.Unlock()
		if ok || draining {
			return !draining
		}
		select {
		case <-p.wakeWriter:
		case <-p.readerDone:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// addTask adds a task to inFlight and returns it with its ID set. In mode frame, responses arrive in any order, so each
// record becomes a task of its own, with consecutive IDs.
func (p *pooledProcess) addTask(t task) task {
	p.mu.Lock()
	defer p.mu.Unlock()
	t.id, t.stdinOffset, t.taskOutput = p.lastTaskID+1, 0, taskOutput{}
	if p.lastTaskID > 0 { // the first task is added before the process starts
		t.stdinOffset = p.cmd.watchedStdin.written.Load()
	}
	if p.pool.lineMode {
		p.appendInFlightLocked(t)
		return t
	}
	t.done.Add(t.end - t.next - 1)
	for single := t; single.next < t.end; single.next++ {
		single.id, single.end, single.cost = p.lastTaskID+1, single.next+1, p.pool.inFlightCost(single.record())
		p.appendInFlightLocked(single)
	}
	p.slot.load.records.Store(int32(len(p.inFlight)))
	return t
}

func (p *pooledProcess) appendInFlightLocked(t task) {
	if count := len(p.inFlight); count == cap(p.inFlight) { // Reuse the space of the removed tasks.
		if 2*count >= len(p.inFlightArray) {
			p.inFlightArray = make([]task, 4*count+1)
		}
		p.inFlight = append(p.inFlightArray[:0], p.inFlight...)
		clear(p.inFlightArray[count:])
	}
	p.inFlight, p.lastTaskID = append(p.inFlight, t), t.id
	p.inFlightBytes += t.cost
}

// completeTaskLocked is like removeTaskLocked, and also wakes the writer.
func (p *pooledProcess) completeTaskLocked(i int) {
	p.removeTaskLocked(i)
	wait.Notify(p.wakeWriter)
}

// removeTaskLocked removes the task at index i from inFlight and wakes its submitter. The caller must hold p.mu.
func (p *pooledProcess) removeTaskLocked(i int) {
	if !p.completedTask {
		p.completedTask = true
		p.pool.respondedProcesses.Add(1)
	}
	p.inFlightBytes -= p.inFlight[i].cost
	p.slot.load.records.Store(int32(len(p.inFlight) - 1))
	p.inFlight[i].done.Done()
	p.pendingStderr.limit = p.pool.maxOutput
	copy(p.inFlight[1:], p.inFlight[:i]) // i is usually 0, so moving the later tasks would cost more.
	p.inFlight[0] = task{}
	p.inFlight = p.inFlight[1:]
}

// addStderrLine buffers a line of stderr for the oldest unanswered record, or for the next record if there is none.
func (p *pooledProcess) addStderrLine(line []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pendingStderr.add(line)
	p.hasStderr.Store(true)
}

// takeStderr returns the stderr lines since the previous call. It is called when the oldest record has its response.
func (p *pooledProcess) takeStderr() stderrLines {
	if !p.hasStderr.Swap(false) {
		return stderrLines{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	lines := p.pendingStderr
	p.pendingStderr = stderrLines{limit: lines.limit - len(lines.text)} // the limit is restored when a task completes
	return lines
}

// resetTimerLocked restarts the timer, unless the grace period has begun. The caller must hold p.mu.
func (p *pooledProcess) resetTimerLocked(timeout time.Duration) {
	if !p.inGracePeriod {
		p.startTimerLocked(timeout)
	}
}

// startTimerLocked starts counting down timeout in ticksPerDeadline ticks. A tick that fires late still counts as one:
// if weir itself was stalled, on a busy or suspended machine, then so was the program. The caller must hold p.mu.
func (p *pooledProcess) startTimerLocked(timeout time.Duration) {
	p.timeout, p.ticksLeft = timeout, ticksPerDeadline
	p.timer.Reset(timeout / ticksPerDeadline)
}

// noTimeout is a duration that never elapses.
const noTimeout = time.Duration(1<<63 - 1)

// startGracePeriod gives the process the grace period to exit by itself before it is killed.
func (p *pooledProcess) startGracePeriod() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.inGracePeriod {
		p.inGracePeriod = true
		p.startTimerLocked(p.pool.gracePeriod)
	}
}

// onTimer handles a timer tick. After the last tick it kills the process, unless the delay is ours or the protocol
// decides to keep waiting.
func (p *pooledProcess) onTimer() {
	p.mu.Lock()
	var err error
	switch {
	case p.isLoadingFunctionLocked():
		err = p.extendLoadingLocked()
	case p.ticksLeft > 1:
		p.ticksLeft--
		p.timer.Reset(p.timeout / ticksPerDeadline)
	case p.cmd.hasExited(): // a descendant holds the pipes until the grace period ends
	case p.inGracePeriod:
		p.missedExit.Store(true)
		err = fmt.Errorf("%s: closed its output, and was killed because it did not exit", p.pool.name)
	case p.emitting:
		p.startTimerLocked(p.pool.deadline)
	default:
		err = p.protocol.onTimeout()
	}
	p.mu.Unlock()
	if err != nil {
		p.kill(err)
	}
}

// exitReason returns an error that explains why the process exited, or nil if it exited cleanly after we closed stdin.
func (p *pooledProcess) exitReason(ctx, procCtx context.Context, ps *os.ProcessState) error {
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("run %s: %w", p.pool.name, context.Cause(ctx))
	case procCtx.Err() != nil:
		return context.Cause(procCtx)
	case p.hasFailedToLoad():
		return unusableOnNode(fmt.Errorf("cannot load %s: %s", p.pool.name, p.stderrTail.excerpt()))
	}
	err, wasClosed := p.protocol.checkCleanExit(), p.isClosingStdin()
	switch {
	case wasClosed && err == nil && p.failsEverything.Load():
		return fmt.Errorf("%s: %w", p.pool.name, errFailsEverything)
	case wasClosed && err == nil:
		return nil
	case wasClosed && ps.ExitCode() != 0:
		return fmt.Errorf("%w (%w)", err, p.pool.exitError(ps, p.stderrTail))
	case ps.ExitCode() != 0:
		return p.pool.exitError(ps, p.stderrTail)
	case err != nil:
		return err
	}
	return fmt.Errorf("%s: exit 0", p.pool.name)
}
