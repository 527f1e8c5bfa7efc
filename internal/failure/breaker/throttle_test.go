package breaker

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// A service returns the outcome of a request that arrives at the given time, and how long it takes.
type service func(at time.Duration) (outcome Outcome, latency, pause time.Duration)

type trafficStats struct {
	took              time.Duration
	requests, failed  int
	attemptsConsuming int // timeouts that were not put down to a queue
}

// sendAll sends requests through a Throttle until the given number have succeeded.
func sendAll(count, capacity int, serve service) (st trafficStats) {
	type response struct {
		at, pause time.Duration
		request   Request
		outcome   Outcome
	}
	throttle, inFlight := NewThrottle(capacity), []response(nil)
	for count > 0 {
		next := time.Duration(1 << 62)
		if len(inFlight) < min(capacity, count) {
			r, wait, ok := throttle.Start(epoch.Add(st.took))
			if ok {
				outcome, latency, pause := serve(st.took)
				i, _ := slices.BinarySearchFunc(inFlight, st.took+latency+1, func(r response, at time.Duration) int { return int(min(max(r.at-at, -1), 1)) })
				inFlight = slices.Insert(inFlight, i, response{st.took + latency, pause, r, outcome})
				st.requests++
				continue
			}
			if wait > 0 {
				next = st.took + wait
			}
		}
		if len(inFlight) == 0 || next < inFlight[0].at {
			st.took = next
			continue
		}
		r := inFlight[0]
		st.took, inFlight = r.at, inFlight[1:]
		if queued := throttle.Finish(r.request, r.outcome, r.pause, epoch.Add(r.at)); r.outcome == TimedOut && !queued {
			st.attemptsConsuming++
		}
		if r.outcome == Succeeded {
			count--
		} else {
			st.failed++
		}
	}
	return st
}

func tokenBucket(perSecond, burst float64) func(time.Duration) bool {
	tokens, last := burst, time.Duration(0)
	return func(at time.Duration) bool {
		if tokens, last = min(burst, tokens+(at-last).Seconds()*perSecond), at; tokens < 1 {
			return false
		}
		tokens--
		return true
	}
}

func fixedWindow(limit int, length, phase time.Duration) func(time.Duration) bool {
	used := make(map[time.Duration]int)
	return func(at time.Duration) bool {
		used[(at+phase)/length]++
		return used[(at+phase)/length] <= limit
	}
}

func slidingWindow(limit int) func(time.Duration) bool {
	var accepted []time.Duration
	return func(at time.Duration) bool {
		if len(accepted) >= limit && at-accepted[len(accepted)-limit] < time.Second {
			return false
		}
		accepted = append(accepted, at)
		return true
	}
}

func limited(allows func(time.Duration) bool, latency, rejectLatency, pause time.Duration) service {
	return func(at time.Duration) (Outcome, time.Duration, time.Duration) {
		if allows(at) {
			return Succeeded, latency, 0
		}
		return RateLimited, rejectLatency, pause
	}
}

// A service allows 100 requests a second, and says so only by rejecting the others.
func TestThrottleFindsARateLimit(t *testing.T) {
	const ms = time.Millisecond
	limiters := map[string]func() func(time.Duration) bool{
		"a bucket of 2":    func() func(time.Duration) bool { return tokenBucket(100, 2) },
		"a bucket of 10":   func() func(time.Duration) bool { return tokenBucket(100, 10) },
		"a bucket of 100":  func() func(time.Duration) bool { return tokenBucket(100, 100) },
		"a window":         func() func(time.Duration) bool { return fixedWindow(100, time.Second, 0) },
		"a begun window":   func() func(time.Duration) bool { return fixedWindow(100, time.Second, 700*ms) },
		"a short window":   func() func(time.Duration) bool { return fixedWindow(10, 100*ms, 0) },
		"a sliding window": func() func(time.Duration) bool { return slidingWindow(100) },
	}
	for name, newLimiter := range limiters {
		for _, latency := range [][2]time.Duration{{ms, ms}, {20 * ms, ms}, {30 * ms, 30 * ms}, {300 * ms, ms}, {300 * ms, 300 * ms}} {
			count := 1200
			if latency[1] > 100*ms { // Finding the limit takes a few round trips.
				count = 6000
			}
			st := sendAll(count, 50, limited(newLimiter(), latency[0], latency[1], 0))
			rate, rejected := float64(count)/st.took.Seconds(), 100*float64(st.failed)/float64(st.requests)
			report := fmt.Sprintf("%s, latencies %v: %.0f a second, %.1f %% rejected", name, latency, rate, rejected)
			if t.Log(report); rate < 85 || rejected >= 10 {
				t.Error(report)
			}
		}
	}
}

func TestThrottleAdapts(t *testing.T) {
	const ms = time.Millisecond
	random, bucket := rand.New(rand.NewPCG(1, 2)), tokenBucket(20, 5)
	var busyUntil, queueEnd time.Duration
	for name, tc := range map[string]struct {
		count     int
		serve     service
		within    time.Duration
		maxFailed int
	}{
		"a limit for each minute":  {6000, limited(fixedWindow(600, time.Minute, 0), 100*ms, ms, 0), 11 * time.Minute, 400},
		"a low limit":              {1000, limited(tokenBucket(2, 2), 100*ms, ms, 0), 590 * time.Second, 100},
		"a window and Retry-After": {6000, limited(fixedWindow(100, time.Second, 0), 20*ms, ms, time.Second), 75 * time.Second, 300},
		"a bucket and Retry-After": {6000, limited(tokenBucket(100, 10), 20*ms, ms, time.Second), 80 * time.Second, 300},
		"a limit that is lifted": {10000, limited(func(at time.Duration) bool { return at > 10*time.Second || bucket(at) }, 50*ms, ms, 0),
			45 * time.Second, 100},
		"an outage":              {3000, limited(func(at time.Duration) bool { return at < 10*ms || at > 12*time.Second }, 50*ms, ms, 0), 25 * time.Second, 100},
		"rejections at any rate": {3000, limited(func(time.Duration) bool { return random.IntN(5) > 0 }, 50*ms, ms, 0), 20 * time.Second, 1000},
		"a queue": {600, func(at time.Duration) (Outcome, time.Duration, time.Duration) {
			if max(busyUntil, at)+400*ms > at+3*time.Second {
				return TimedOut, 3 * time.Second, 0
			}
			busyUntil = max(busyUntil, at) + 400*ms
			return Succeeded, busyUntil - at, 0
		}, 250 * time.Second, 100},
		"a queue that keeps abandoned requests": {600, func(at time.Duration) (Outcome, time.Duration, time.Duration) {
			if queueEnd = max(queueEnd, at) + 400*ms; queueEnd > at+3*time.Second {
				return TimedOut, 3 * time.Second, 0
			}
			return Succeeded, queueEnd - at, 0
		}, 280 * time.Second, 100},
	} {
		st := sendAll(tc.count, 50, tc.serve)
		if t.Logf("%s: %+v", name, st); st.took > tc.within || st.failed > tc.maxFailed || st.attemptsConsuming > st.failed/2 {
			t.Errorf("%s: %+v, want at most %v and %d failures", name, st, tc.within, tc.maxFailed)
		}
	}
}

// A busy endpoint rejects 6 of the first 200 requests, whatever their rate. The concurrency allows 20 a second.
func TestThrottleRecoversFromAFewRejections(t *testing.T) {
	for seed := range uint64(100) {
		rejected := rand.New(rand.NewPCG(seed, 1)).Perm(200)[:6]
		var requests, recovered int
		var lastRejection time.Duration
		sendAll(1000, 6, limited(func(at time.Duration) bool {
			if requests++; slices.Contains(rejected, requests-1) {
				lastRejection, recovered = at, 0
				return false
			}
			if since := at - lastRejection; 10*time.Second < since && since <= 20*time.Second {
				recovered++
			}
			return true
		}, 300*time.Millisecond, time.Millisecond, time.Second))
		if recovered < 150 {
			t.Errorf("rejections %v: got %d requests from 10 s to 20 s after the last, want 150 of 200", rejected, recovered)
		}
	}
}
