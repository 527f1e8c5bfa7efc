package proc

import (
	"fmt"
	"math"
	"sync"
	"time"

	"weir/internal/base/wait"
)

// TicksPerDeadline is into how many ticks a deadline is divided. A tick that fires late still counts as one: if weir itself
// was stalled, on a busy or suspended machine, then so was the program.
const TicksPerDeadline = 8

// TickOf returns the length of one tick of a deadline.
func TickOf(deadline time.Duration) time.Duration { return max(deadline/TicksPerDeadline, 1) }

// A Deadline calls a function when a timeout has passed. Unlike with a time.Timer, no call can follow a Reset or Stop,
// because the callers of its methods and the callback all hold one lock.
type Deadline struct {
	timer     *time.Timer
	timeout   time.Duration
	ticksLeft int // 0 while it is stopped
	resetAt   time.Time
}

// NewDeadline returns a stopped Deadline. onExpiry runs with lock held, and must not block.
func NewDeadline(lock sync.Locker, onExpiry func()) *Deadline {
	d := new(Deadline)
	d.timer = time.AfterFunc(math.MaxInt64, func() {
		lock.Lock()
		defer lock.Unlock()
		isStale := time.Since(d.resetAt) < TickOf(d.timeout) // The timer fired before the last Reset.
		if !isStale && d.tick() {
			onExpiry()
		}
	})
	d.timer.Stop()
	return d
}

// tick counts one tick, and reports whether it was the last.
func (d *Deadline) tick() bool {
	if d.ticksLeft == 0 {
		return false
	}
	if d.ticksLeft--; d.ticksLeft > 0 {
		d.timer.Reset(TickOf(d.timeout))
	}
	return d.ticksLeft == 0
}

// Reset starts counting down timeout.
func (d *Deadline) Reset(timeout time.Duration) {
	d.timeout, d.ticksLeft, d.resetAt = timeout, TicksPerDeadline, time.Now()
	d.timer.Reset(TickOf(timeout))
}

// Stop ends the countdown.
func (d *Deadline) Stop() {
	d.ticksLeft = 0
	d.timer.Stop()
}

// Timeout returns the argument of the last Reset, or 0 before the first.
func (d *Deadline) Timeout() time.Duration { return d.timeout }

// StartWatchdog calls kill if the value of progress does not change for the deadline while the process is running.
func (cmd *Process) StartWatchdog(deadline time.Duration, progress func() int64, kill func(error)) (stop func()) {
	return Watch(deadline, progress, func() {
		if !cmd.HasExited() {
			kill(fmt.Errorf("it neither read nor printed a byte for %v, and was killed: raise deadline if it is slow", deadline))
		}
	})
}

// Watch calls onStall when the value of progress has not changed for timeout, at most an eighth of timeout
// late. onStall is never called after stop has returned.
func Watch(timeout time.Duration, progress func() int64, onStall func()) (stop func()) {
	var timer *time.Timer
	lastProgress, idleTicks := int64(-1), 0 // -1 makes the first tick count as progress
	// lockToken is a mutex in the form of a channel: receiving its token locks it. stop takes the token and never returns
	// it, so a tick that finds no token exits instead of waiting.
	lockToken := make(chan struct{}, 1)
	interval := max(TickOf(timeout), time.Millisecond)
	timer = time.AfterFunc(math.MaxInt64, func() {
		if !wait.Poll(lockToken) {
			return
		}
		current := progress()
		if idleTicks++; current != lastProgress {
			lastProgress, idleTicks = current, 0
		}
		if idleTicks < TicksPerDeadline {
			timer.Reset(interval)
		} else {
			onStall()
		}
		lockToken <- struct{}{}
	})
	lockToken <- struct{}{}
	timer.Reset(interval)
	return func() { <-lockToken; timer.Stop() }
}
