package breaker

import (
	"math"
	"math/bits"
	"time"
)

const (
	// rateMargin is the fraction of the measured rate at which a cycle starts.
	rateMargin = 0.97
	// In its first cycle, the rate doubles after minDoublingTime. That time doubles with each cycle that lasts at least
	// minSteadyCycle, up to steadyDoublingTime. It may grow further if rejections are costly: to the time for
	// doublingRequests requests, or to doublingClosures times the length of a closure.
	minDoublingTime    = 2 * time.Second
	steadyDoublingTime = 5 * time.Second
	minSteadyCycle     = 500 * time.Millisecond
	doublingRequests   = 150
	doublingClosures   = 30
	// maxGrowth is the factor by which the rate may grow in one cycle. Beyond it, the limit is taken to be gone.
	maxGrowth = 256
	// limiterLag is how long an endpoint may take to notice too high a rate, as with a window of one second.
	limiterLag = time.Second

	// During a closure, the gap between two requests starts at that of the current rate, or at firstGap if there is none. It
	// grows by half with each rejection, from at least minGap up to maxGap.
	firstGap = 10 * time.Millisecond
	minGap   = time.Millisecond
	maxGap   = 5 * time.Second
	// minRate is the lowest rate, in requests per second.
	minRate = 1.0 / 60
	// minAcceptDelay is added to twice the latency of a rejection, to give the time after which a request counts as accepted.
	minAcceptDelay = 20 * time.Millisecond
	// maxBurstTime is how far the schedule may lag. It makes up for a late timer, and is too short for a burst.
	maxBurstTime = 10 * time.Millisecond

	// Some endpoints reject a share of the requests at any rate, which would lower the rate without end. A cycle is futile if
	// it has fewer than futileCycleRequests requests, and lowers the rate although the previous cycle should have found the
	// limit. If maxFutileCycles of the last eight are, pacing is suspended for futileSuspension. Only
	// suspendedRejections rejections in a row start a closure then.
	suspendedRejections = 16
	maxFutileCycles     = 6
	futileCycleRequests = 50
	futileSuspension    = 30 * time.Second
	// A futile cycle does not confirm the limit, so it never lengthens the doubling time. If it measures less than
	// contradictingShare of its starting rate, the endpoint may only have been busy, and the doubling time starts over.
	contradictingShare = 0.8
)

// A pacer spaces requests so that they stay just below an endpoint's rate limit, which it learns from rejections.
//
// Time is divided into cycles. A cycle ends with a closure, in which the endpoint rejects requests:
//
//  1. At the first rejection, the pacer sends only trial requests, with growing gaps.
//  2. Once a trial is accepted, the endpoint has been exhausted at both ends of the cycle. The requests that it accepted in
//     between therefore measure its rate, whether it has a token bucket or a fixed window.
//  3. The next cycle starts a little below that rate. The rate then grows, slowly at first, to find out whether the limit has risen.
//
// Cycles are measured by the start times of requests, so the latency of the responses does not matter.
type pacer struct {
	rate         float64 // requests per second at the start of the cycle; 0 means no limit
	doublingTime time.Duration
	cycleStart   time.Time
	accepted     int // requests of this cycle that have not been rejected
	lastStart    time.Time
	nextStart    time.Time
	pausedUntil  time.Time

	closure         closure
	gap             time.Duration // between trials; 0 once the endpoint has responded to one without a rejection
	futileCycles    uint8         // one bit for each of the last cycles
	suspendedUntil  time.Time
	rejectionsInRow int
}

// A closure is a period in which the endpoint rejects requests.
type closure struct {
	since       time.Time // the start of the first rejected request; zero if there is no closure
	acceptDelay time.Duration
	trialStart  time.Time // the start of the first request since the last rejection; zero if there is none
	trials      int       // requests since the last rejection
}

// tryStart counts a request and returns 0, or returns how long to wait before asking again.
func (p *pacer) tryStart(now time.Time) time.Duration {
	c := &p.closure
	acceptedAt := c.trialStart.Add(c.acceptDelay)
	if c.trials > 0 && !now.Before(acceptedAt) {
		p.startCycle()
	}
	if wait := max(p.nextStart.Sub(now), p.pausedUntil.Sub(now)); wait > 0 {
		if c.trials > 0 {
			return min(wait, acceptedAt.Sub(now))
		}
		return wait
	}
	if p.rate > 0 && p.rateAt(now) > maxGrowth*p.rate {
		p.rate, p.doublingTime, p.cycleStart, p.accepted = 0, 0, now, 0
	}
	switch {
	case !c.since.IsZero():
		if c.trials++; c.trials == 1 {
			c.trialStart = now
		}
		p.nextStart = now.Add(p.gap)
	case p.rate > 0:
		p.nextStart = now.Add(p.interval(now) - min(now.Sub(p.nextStart), maxBurstTime))
	case now.Sub(p.lastStart) > limiterLag: // Idle time would make the measured rate too low.
		p.cycleStart, p.accepted = now, 0
	}
	p.accepted++
	p.lastStart = now
	return 0
}

// rateAt returns the rate at a time of the current cycle.
func (p *pacer) rateAt(t time.Time) float64 {
	x := max(t.Sub(p.cycleStart), 0).Seconds() / p.doublingTime.Seconds()
	return p.rate * min(math.Exp2(x*x), 2*maxGrowth)
}

func (p *pacer) interval(now time.Time) time.Duration {
	return time.Duration(float64(time.Second) / p.rateAt(now))
}

// accept records a response that is no rejection.
func (p *pacer) accept(startedAt time.Time) {
	p.rejectionsInRow = 0
	if p.closure.trials > 0 && !startedAt.Before(p.closure.trialStart) {
		p.startCycle()
	}
	if p.closure.since.IsZero() && !startedAt.Before(p.cycleStart) {
		p.gap = 0
	}
}

// reject records a rejection, and the pause that it asks for.
func (p *pacer) reject(startedAt time.Time, pause time.Duration, now time.Time) {
	if until := now.Add(pause); until.After(p.pausedUntil) {
		p.pausedUntil = until
	}
	if startedAt.Before(p.cycleStart) {
		return
	}
	p.accepted--
	p.rejectionsInRow++
	c := &p.closure
	switch {
	case now.Before(p.suspendedUntil) && c.since.IsZero() && p.rejectionsInRow < suspendedRejections:
		return
	case c.since.IsZero() && p.gap == 0 && p.rate > 0:
		p.gap = min(max(p.interval(startedAt), minGap), maxGap)
	case c.since.IsZero() && p.gap == 0:
		p.gap = firstGap
	case c.since.IsZero() || c.trials > 0 && !startedAt.Before(c.trialStart):
		p.gap = min(p.gap+p.gap/2, maxGap)
	default: // The request was already in flight at the last rejection.
		return
	}
	if c.since.IsZero() {
		c.since = startedAt
	}
	c.trials, c.acceptDelay = 0, 2*now.Sub(startedAt)+minAcceptDelay
	p.nextStart = p.lastStart.Add(p.gap)
}

// startCycle ends a closure, because a trial has been accepted, and derives the rate of the next cycle.
func (p *pacer) startCycle() {
	c := p.closure
	accepted, open, closed := p.accepted-c.trials, c.since.Sub(p.cycleStart), c.trialStart.Sub(c.since)
	if accepted > 0 && c.trialStart.After(p.suspendedUntil) {
		p.updateRate(accepted, open, closed)
	}
	p.closure, p.cycleStart, p.accepted, p.nextStart = closure{}, c.trialStart, c.trials, p.lastStart
	if p.rate > 0 {
		p.nextStart = p.lastStart.Add(p.interval(p.lastStart))
	}
}

// updateRate measures the cycle that has just ended: the endpoint accepted requests for the time open, and then rejected
// them for the time closed.
func (p *pacer) updateRate(accepted int, open, closed time.Duration) {
	rate := float64(accepted) / max(open+closed, minGap).Seconds()
	switch {
	case p.rate == 0:
		p.doublingTime = minDoublingTime
	// In a long cycle the rate has grown from below the limit, so its average would be too low.
	case open >= 2*limiterLag && closed < open/2 && accepted >= futileCycleRequests:
		rate = p.rateAt(p.closure.since.Add(-limiterLag))
	default:
		rate = min(rate, p.rateAt(p.closure.since))
	}
	isFutile := rate < p.rate && accepted < futileCycleRequests
	switch {
	case isFutile && rate < contradictingShare*p.rate:
		p.doublingTime = minDoublingTime
	case !isFutile && p.rate > 0 && open+closed >= minSteadyCycle:
		forRequests := time.Duration(doublingRequests / rate * float64(time.Second))
		p.doublingTime = min(2*p.doublingTime, max(steadyDoublingTime, forRequests, doublingClosures*closed))
	}
	if p.futileCycles <<= 1; isFutile {
		p.futileCycles |= 1
	}
	if p.rate = max(rateMargin*rate, minRate); bits.OnesCount8(p.futileCycles) == maxFutileCycles {
		p.rate, p.futileCycles, p.suspendedUntil = 0, 0, p.closure.trialStart.Add(futileSuspension)
	}
}
