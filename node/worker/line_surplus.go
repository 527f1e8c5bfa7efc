package worker

import (
	"bufio"
	"errors"
	"os"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
)

// This file detects surplus responses from a program in `mode: line`. Such a program must respond to each line with one
// line, and responses are matched to lines only by their order. A program that has printed two lines for one input
// appears to be done while it is still working on its last line, and all later responses would be attributed to the
// wrong lines. A task, the group of records that a process is given at one time, therefore completes only when the
// process seems to have nothing more to print. That is an early warning, and line_audit.go has the final count.

const (
	// surplusWaitTimeout is how long we watch for a second line after a role's first response. A prompt or a duplicate
	// response would follow immediately. This wait happens once, and delays the role's first records.
	surplusWaitTimeout = 100 * time.Millisecond
	// surplusPollInterval is how often we check during that time whether the process is waiting for its next line.
	surplusPollInterval = 2 * time.Millisecond
	// idleWaitTimeout is how long we wait after the last response for the process to sleep. A runnable process gets a
	// CPU sooner than that, even on a busy machine. It is the default for the handler's idleTimeout.
	idleWaitTimeout = 100 * time.Millisecond
	// stdinReadWaitFactor multiplies idleWaitTimeout when we wait for the process to read stdin again, because its last
	// line may be waiting for a service.
	stdinReadWaitFactor = 10
	// yieldsBeforeSleep is how often we offer the CPU to a process before we sleep between checks of its state. Its
	// response usually wakes us on its own CPU, microseconds before it would block. Even the shortest sleep takes longer
	// than a cheap line.
	yieldsBeforeSleep = 16
	// maxProcessPollInterval is the longest pause between two checks of a process's state.
	maxProcessPollInterval = 5 * time.Millisecond
)

// hasNoSurplus waits until the process is idle, and reports whether it printed nothing after the last expected
// response. Idle means asleep and, if the program is known to block on stdin between tasks, back in that read.
func (p *lineProtocol) hasNoSurplus(br *bufio.Reader, r *pipereader.Reader) bool {
	if br.Buffered() > 0 {
		return false
	}
	if !platform.HasCheapProcessState && p.isWithinLockstepTask() {
		return r.UnreadBytes() == 0
	}
	if !p.handler.hasResponded.Load() && p.printsAfterFirstResponse(r) {
		return false
	}
	isDone := func() bool { return p.watcher.IsReadingStdin() || r.UnreadBytes() > 0 || p.cmd.hasExited() }
	readTimeout := stdinReadWaitFactor * p.handler.idleTimeout
	if p.handler.pairsResponses { // a surplus line may come as late as any response
		readTimeout = max(readTimeout, p.handler.deadline)
	}
	if p.handler.blocksOnStdin.Load() && !pollUntil(readTimeout, isDone) {
		p.handler.blocksOnStdin.Store(false)
	}
	// Wait for the process to sleep. If it does not do so in time, do not wait for that again.
	if !p.neverSleeps {
		p.neverSleeps = !pollUntil(p.handler.idleTimeout, func() bool { return p.watcher.IsSleeping() || r.UnreadBytes() > 0 })
	}
	p.tasksEnded++
	// Check with decreasing frequency whether the program blocks on stdin. One with an event loop never does.
	if isPowerOfTwo := p.tasksEnded&(p.tasksEnded-1) == 0; isPowerOfTwo && p.watcher.IsReadingStdin() {
		p.handler.blocksOnStdin.Store(true)
		p.handler.isSequential.Store(platform.IsIdleOnStdin(p.cmd.Process.Pid))
	}
	return r.UnreadBytes() == 0
}

// printsAfterFirstResponse reports whether more output arrives within surplusWaitTimeout after the role's first response. It
// stops waiting early if the process cannot continue without another input line.
func (p *lineProtocol) printsAfterFirstResponse(r *pipereader.Reader) bool {
	// IsIdleOnStdin means that the process can do nothing until it gets more input, so nothing more will be printed.
	for start := time.Now(); time.Since(start) < surplusWaitTimeout && !platform.IsIdleOnStdin(p.cmd.Process.Pid); {
		if n, err := r.ReadWithTimeout(make([]byte, 1), surplusPollInterval); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n > 0
		}
	}
	return r.UnreadBytes() > 0
}

// pollUntil polls cond with exponential backoff, and reports whether it became true within timeout.
func pollUntil(timeout time.Duration, cond func() bool) bool {
	for i := 0; i < yieldsBeforeSleep && platform.HasCheapProcessState; i++ {
		if cond() {
			return true
		}
		platform.YieldCPU()
	}
	pause := 10 * time.Microsecond
	for start := time.Now(); !cond(); pause = min(2*pause, maxProcessPollInterval) {
		if time.Since(start) >= timeout {
			return false
		}
		pipereader.PreciseSleep(pause)
	}
	return true
}
