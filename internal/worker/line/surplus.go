package line

import (
	"errors"
	"os"
	"time"

	"weir/internal/base/pipereader"
	"weir/internal/base/platform"
)

// This file detects surplus responses. A program that has printed two lines for one input appears to be done while it is
// still working on its last line, and all later responses would be attributed to the wrong lines. A task therefore completes
// only when the process seems to have nothing more to print. That is an early warning, and audit.go has the final count.

const (
	// surplusWaitTimeout is how long we watch for a second line after a role's first response. A prompt or a duplicate
	// response would follow immediately. This wait happens once, and delays the role's first records.
	surplusWaitTimeout = 100 * time.Millisecond
	// surplusPollInterval is how often we check during that time whether the process is waiting for its next line.
	surplusPollInterval = 2 * time.Millisecond
	// idleWaitTimeout is how long we wait after the last response for the process to sleep. A runnable process gets a
	// CPU sooner than that, even on a busy machine. It is the default for Protocol.IdleTimeout.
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
func (s *session) hasNoSurplus() bool {
	r := &s.reader
	if r.buffered.Buffered() > 0 {
		return false
	}
	if !platform.HasCheapProcessState && s.isWithinLockstepTask() {
		return r.pipe.UnreadBytes() == 0
	}
	if !s.Pool.HasResponded() && s.printsAfterFirstResponse() {
		return false
	}
	isDone := func() bool { return r.watcher.IsReadingStdin() || r.pipe.UnreadBytes() > 0 || s.conn.HasExited() }
	readTimeout := stdinReadWaitFactor * s.IdleTimeout
	if s.cfg.PairsResponses { // a surplus line may come as late as any response
		readTimeout = max(readTimeout, s.cfg.Deadline)
	}
	if s.blocksOnStdin.Load() && !pollUntil(readTimeout, isDone) {
		s.blocksOnStdin.Store(false)
	}
	// Wait for the process to sleep. If it does not do so in time, do not wait for that again.
	if !r.neverSleeps {
		r.neverSleeps = !pollUntil(s.IdleTimeout, func() bool { return r.watcher.IsSleeping() || r.pipe.UnreadBytes() > 0 })
	}
	r.tasksEnded++
	// Check with decreasing frequency whether the program blocks on stdin. One with an event loop never does.
	if isPowerOfTwo := r.tasksEnded&(r.tasksEnded-1) == 0; isPowerOfTwo && r.watcher.IsReadingStdin() {
		s.blocksOnStdin.Store(true)
		s.isSequential.Store(platform.IsIdleOnStdin(s.conn.PID()))
	}
	return r.pipe.UnreadBytes() == 0
}

// printsAfterFirstResponse reports whether more output arrives within surplusWaitTimeout after the role's first response. It
// stops waiting early if the process cannot continue without another input line.
func (s *session) printsAfterFirstResponse() bool {
	r := &s.reader
	// IsIdleOnStdin means that the process can do nothing until it gets more input, so nothing more will be printed.
	for start := time.Now(); time.Since(start) < surplusWaitTimeout && !platform.IsIdleOnStdin(s.conn.PID()); {
		if n, err := r.pipe.ReadWithTimeout(make([]byte, 1), surplusPollInterval); !errors.Is(err, os.ErrDeadlineExceeded) {
			return n > 0
		}
	}
	return r.pipe.UnreadBytes() > 0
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
