package node

import (
	"context"
	"runtime"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
)

const (
	// slackSampleInterval is how often a node measures its timer delay, which is how late a timer fires. From that it
	// derives its slack, the extra time that it adds to timeouts (see timeoutSlack).
	slackSampleInterval = 100 * time.Millisecond
	// idleSlackSampleInterval is used instead while the node is in idle mode (it has held no records for a while) and its
	// timers fire on time.
	idleSlackSampleInterval = 200 * time.Millisecond
	// normalTimerDelay is how late a timer may fire on a machine that is not overloaded, for example while several nodes
	// start at the same time.
	normalTimerDelay = 100 * time.Millisecond
	// maxTimerDelay caps a single sample: a process that was suspended for an hour is not overloaded.
	maxTimerDelay = time.Second
	// stallsPerRoundTrip is how many stalls can delay one response: while the request is sent, while the peer handles it,
	// while the response is sent, and while it is read.
	stallsPerRoundTrip = 4
	// maxSlack is the most that is added to a timeout.
	maxSlack = stallsPerRoundTrip * (maxTimerDelay - normalTimerDelay)
	// slackDecaySamples sets how fast a large delay is forgotten. Each sample reduces the recorded peak by 1/150, so that
	// the peak falls to about a third in 15 s.
	slackDecaySamples = 150
)

// timeoutSlack extends a node's timeouts while its machine is overloaded, so that slow peers are not declared dead.
//
// On a busy machine, a process occasionally stalls for a few tenths of a second. Responses from its peers then arrive
// late, especially if the peers share the machine. So the node measures how late its own timers fire, and waits
// correspondingly longer for responses. A timeoutSlack is safe for concurrent use.
type timeoutSlack struct {
	peakDelay  atomic.Int64  // the longest recent timer delay, decaying exponentially, in nanoseconds
	overloaded chan struct{} // signaled after each sample while the slack is positive
}

// addSample records how late a timer fired. Only run calls it.
func (s *timeoutSlack) addSample(delay time.Duration) {
	peak := s.peakDelay.Load()
	s.peakDelay.Store(max(int64(min(delay, maxTimerDelay)), peak-peak/slackDecaySamples))
}

// extraWait returns the time to add to a response timeout. It is 0 on a machine that is not overloaded.
func (s *timeoutSlack) extraWait() time.Duration {
	return stallsPerRoundTrip * max(0, time.Duration(s.peakDelay.Load())-normalTimerDelay)
}

// run samples the timer delay until ctx is done.
//
// The node also uses this loop to keep its idle mode up to date: after each sample, run calls updateIdle, which does that
// and reports whether the node is idle. untilTick returns the time until the next multiple of period on gossip's timers.
// Sleeping until then means that sampling causes no additional wake-ups.
func (s *timeoutSlack) run(ctx context.Context, hooks *Hooks, updateIdle func() bool, untilTick func(period time.Duration) time.Duration) error {
	idle := false
	for sleptAt, sleep := time.Now(), slackSampleInterval; wait.Sleep(ctx, sleep) == nil; sleptAt = time.Now() {
		// A goroutine that a timer wakes runs next, whereas one that a packet wakes queues behind all others. Measure that too.
		if !idle {
			runtime.Gosched()
		}
		hooks.awaitStallEnd(ctx)
		s.addSample(time.Since(sleptAt) - sleep)
		if s.extraWait() > 0 {
			wait.Notify(s.overloaded)
		}
		period := slackSampleInterval
		if idle = updateIdle(); idle && time.Duration(s.peakDelay.Load()) < normalTimerDelay/2 {
			period = idleSlackSampleInterval
		}
		sleep = untilTick(period)
	}
	return nil
}
