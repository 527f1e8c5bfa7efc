package endpoint_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/breaker"
	"weir/internal/tier"
	"weir/node/worker"
)

var serviceSeeds = flag.Uint64("service-seeds", 2, "how many behaviors of a service each client is tested against")

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// generateService returns a service with an outage, bad lines, and perhaps a rate limit or a queue.
func generateService(seed uint64, c client) (s *service, lines int, description string) {
	random := rand.New(rand.NewPCG(seed, uint64(len(c.name))))
	lines = 400 + random.IntN(200)
	s = &service{latency: pick(random, time.Millisecond, 30*time.Millisecond, 400*time.Millisecond), bad: make(map[int]int)}
	s.outage = outage{pick(random, 0, 1+random.IntN(100), 1+random.IntN(100)), time.Duration(3+random.IntN(100)) * time.Second,
		pick(random, 400, 401, 404, 422, 429, 500, 502, 503, 504, 529, hang)}
	s.retryAfter = pick(random, "", "", "", "2.5")
	badStatus := pick(random, 400, 404, 422, 500)
	if c.keepsState && c.linesPerRecord > 1 { // A program can fail, hang or ask for a retry, so a block is split only on its last attempt.
		badStatus, s.outage.status, s.retryAfter = 500, pick(random, 500, 503, hang), ""
	}
	if s.retryAfter != "" && badStatus == s.outage.status {
		badStatus = 413
	}
	for range random.IntN(6) {
		s.bad[random.IntN(lines-50)] = badStatus
	}
	length := pick(random, 0, 20, 150)
	first := pick(random, 0, 150, lines-length)
	if !c.makesChecks() { // Only later lines can show that the service works.
		first = min(first, 150)
		s.outage.lasts *= time.Duration(random.IntN(2))
	}
	if c.hasOneKey { // Without any success, and without access to later lines, a bad line cannot be told from an outage.
		delete(s.bad, 0)
		first, s.outage.afterLines = max(first, 1), max(s.outage.afterLines, 1)
	}
	for n := first; n < first+length; n++ {
		s.bad[n] = badStatus
	}
	if s.outage.afterLines == 0 { // A run in which nothing has worked yet stops after 30 s.
		s.outage.lasts = min(s.outage.lasts, 8*time.Second)
	}
	if seed%2 == 1 && c.makesChecks() { // Only a few good lines are left to fail, so it takes a check to see the outage.
		s.outage.afterLines = lines - len(s.bad) - 1 - int(seed/2%breaker.MaxIsolatedFailures)
	}
	if seed%2 == 1 && !c.makesChecks() { // The outage follows the stretch closely, or hits the last 3 to 8 lines.
		s.outage.afterLines = pick(random, first+1+random.IntN(40), lines-len(s.bad)-3-random.IntN(6))
	}
	switch random.IntN(4) {
	case 0:
		s.perSecond = 50
	case 1:
		s.isSerial = true
	}
	return s, lines, fmt.Sprintf("%d lines, %d from %d with status %d, outage %+v with Retry-After %q, latency %v, %d a second, serial %v",
		lines, length, first, badStatus, s.outage, s.retryAfter, s.latency, s.perSecond, s.isSerial)
}

// Whatever a service does, good lines never become dead letters, bad lines always do, and an outage gets few requests.
func TestRecordsAreBlamedOnlyIfOthersSucceed(t *testing.T) {
	tier.Slow(t)
	for _, c := range clients {
		for seed := range *serviceSeeds {
			t.Run(fmt.Sprint(c.name, ",", seed), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s, lines, description := generateService(seed, c)
					res := c.run(t, s, lines)
					deadGood, liveBad, repeated := 0, 0, 0
					for n := range lines {
						switch isBad := s.bad[n] != 0; {
						case isBad && !res.dead[n]:
							liveBad++
						case !isBad && (res.dead[n] || s.served[n] == 0):
							deadGood++
						}
						repeated += max(s.served[n]-1, 0)
					}
					report := fmt.Sprintf("%s: after %v, %d good lines are lost, %d bad ones are no dead letters, %d were repeated, and the outage had %d requests %s",
						description, res.took, deadGood, liveBad, repeated, s.outageRequests, res.stopped)
					// A block or a batch is bisected before the outage is evident.
					maxOutageRequests := 6*rigCapacity + int(s.outage.lasts/time.Second)
					if c.linesPerRecord > 1 {
						maxOutageRequests *= 6
					}
					if c.batch != nil {
						maxOutageRequests *= 2
					}
					// Each line that the probes have skipped in a stretch gets one call. Only a check could see an outage among those.
					if !c.makesChecks() && seed%2 == 1 && len(s.bad) > breaker.MaxIsolatedFailures {
						maxOutageRequests += lines - s.outage.afterLines
					}
					// After an outage, each good line that is left may have the key of a bad one. The run must then stop, and lose nothing.
					if c.keepsState && s.outage.lasts > 0 && liveBad > breaker.MaxUnprovenFailures && strings.Contains(res.stopped, "if the records are bad") {
						res.stopped, deadGood, liveBad = "", len(res.dead)-(len(s.bad)-liveBad), 0
					}
					// A program's block is split only once. If that happens in an outage, its good lines fail next to the bad one.
					if c.keepsState && c.linesPerRecord > 1 && s.outage.lasts > 0 && deadGood <= breaker.MaxUnprovenFailures && len(res.dead) == len(s.bad)+deadGood {
						deadGood = 0
					}
					maxRepeated := 16
					if c.hasOneKey { // No record can overtake a bad one, so the evidence against each is a check.
						maxRepeated += len(s.bad)
					}
					if res.stopped != "" || deadGood+liveBad > 0 || s.outageRequests > maxOutageRequests || repeated > maxRepeated || !c.makesChecks() && repeated > 0 {
						t.Error(report)
					}
				})
			})
		}
	}
}

func TestRunStopsWithoutProgress(t *testing.T) {
	tier.Slow(t)
	const advice = "; if the records are bad, list their status in dead"
	for _, tc := range []struct {
		outage     outage
		retryAfter string
		lines      int
		after      time.Duration
		want       string
	}{
		{outage{20, time.Hour, 400}, "", 60, 5 * time.Minute,
			"role work: all its calls have failed for 5m0s (post http://127.0.0.1:1: 400 Bad Request): run this again when that is fixed" + advice},
		{outage{0, time.Hour, 500}, "", 60, 30 * time.Second, "all its calls have failed for 30s"},
		{outage{0, time.Hour, 502}, "", 1, 5 * time.Minute, "502 Bad Gateway"},
		{outage{0, time.Hour, 429}, "", 60, 5 * time.Minute, "Too Many Requests): run this again when that is fixed (exit 75)"},
		{outage{0, time.Hour, 503}, "600", 60, 20 * time.Minute, "503 Service Unavailable"},
		{outage{0, time.Hour, 429}, "86400", 60, 0, "its endpoint asks for a pause of 24h0m0s"},
	} {
		for _, c := range []client{clients[0], clients[4]} {
			synctest.Test(t, func(t *testing.T) {
				res := c.run(t, &service{latency: time.Millisecond, outage: tc.outage, retryAfter: tc.retryAfter}, tc.lines)
				if !strings.Contains(res.stopped, tc.want) || !strings.HasSuffix(res.stopped, "(exit 75)") || len(res.dead) > 0 ||
					res.took < tc.after || res.took > tc.after+time.Minute {
					t.Errorf("%s, %+v: %d dead letters, and after %v: %s", c.name, tc.outage, len(res.dead), res.took, res.stopped)
				}
			})
		}
	}
}

// A few bad lines need no evidence, and cost no more calls than they have attempts.
func TestFewBadLinesAreBlamedQuickly(t *testing.T) {
	for status, want := range map[int]struct {
		requests int
		within   time.Duration
	}{400: {2, time.Second}, 500: {3, 6 * time.Second}, 404: {15, 20 * time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			s := &service{bad: map[int]int{0: status}}
			if res := clients[0].run(t, s, 1); !res.dead[0] || res.took > want.within || s.requests > want.requests {
				t.Errorf("%d: %+v after %d requests", status, res, s.requests)
			}
		})
	}
}

// TestThrottleFindsARateLimit has the other kinds of limits, without HTTP.
func TestRateAdaptsTo429(t *testing.T) {
	tier.Slow(t)
	for _, c := range []client{clients[0], clients[4]} {
		synctest.Test(t, func(t *testing.T) {
			s := &service{latency: time.Millisecond, perSecond: 100}
			res := c.run(t, s, 1200)
			rate, rejected := 1200/res.took.Seconds(), 100*float64(s.rateLimited)/float64(s.requests)
			if t.Logf("%s: %.0f a second, %.1f %% rejected", c.name, rate, rejected); rate < 85 || rejected >= 10 || len(s.served) != 1200 {
				t.Errorf("%s: %d lines were served", c.name, len(s.served))
			}
		})
	}
}

// Without checks, bad lines at the end cannot be told from an outage. The run loses nothing, and its advice gets past them.
func TestAdviceGetsPastBadLinesAtTheEnd(t *testing.T) {
	tier.Slow(t)
	for _, c := range []client{clients[4], clients[5], clients[7]} {
		for _, tc := range []struct{ lines, bad, status int }{{20, 20, 500}, {43, 3, 500}, {43, 3, 400}, {43, 3, 404}, {43, 3, 502}} {
			run := func(c client) (res runResult) {
				s := &service{latency: time.Millisecond, bad: make(map[int]int)}
				for n := tc.lines - tc.bad; n < tc.lines; n++ {
					s.bad[n] = tc.status
				}
				synctest.Test(t, func(t *testing.T) { res = c.run(t, s, tc.lines) })
				return res
			}
			listed, single := c, c
			listed.deadStatuses, single.attempts = []int{tc.status}, 1
			remedies := map[string]client{"list their status in dead": listed}
			if tc.status == 500 {
				remedies["set attempts: 1"] = single
			}
			first := run(c)
			for advice, edited := range remedies {
				if next := run(edited); len(first.dead) > 0 || !strings.Contains(first.stopped, advice) || len(next.dead) != tc.bad || next.stopped != "" {
					t.Errorf("%s, %+v: got %+v, and after %q %+v", c.name, tc, first, advice, next)
				}
			}
		}
	}
}

// Bad lines become dead letters without a check, even if few good lines follow them, or all are in one block.
func TestStretchNeedsNoCheck(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		client
		lines, first, end int
	}{{clients[4], 10, 3, 9}, {clients[4], 300, 50, 297}, {clients[5], 40, 0, 20}, {clients[5], 200, 25, 160}, {clients[7], 10, 3, 7}} {
		for _, status := range []int{400, 500} {
			synctest.Test(t, func(t *testing.T) {
				s := &service{latency: time.Millisecond, bad: make(map[int]int)}
				for n := tc.first; n < tc.end; n++ {
					s.bad[n] = status
				}
				if res := tc.run(t, s, tc.lines); res.stopped != "" || len(res.dead) != len(s.bad) || len(s.served) != tc.lines-len(s.bad) {
					t.Errorf("%s, %d lines, status %d: %d were served, and %d are dead letters: %s", tc.name, tc.lines, status, len(s.served), len(res.dead), res.stopped)
				}
			})
		}
	}
}

// Bisecting a block of bad lines takes more requests than the rate limit allows in a row.
func TestBisectionOutlastsRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{latency: time.Millisecond, perSecond: 10, bad: make(map[int]int)}
		for n := 1; n < 40; n++ {
			s.bad[n] = 400
		}
		if res := clients[2].run(t, s, 40); len(res.dead) != len(s.bad) || res.took > time.Minute {
			t.Errorf("%d dead letters after %v: %s", len(res.dead), res.took, res.stopped)
		}
	})
}

func TestSinkOutlastsShortOutageAtTheEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{latency: time.Millisecond, outage: outage{32, 12 * time.Second, 400}}
		if res := clients[4].run(t, s, 38); len(s.served) != 38 {
			t.Errorf("%d lines were served: %+v", len(s.served), res)
		}
	})
}

// The lines of a block wait for each other, so an outage may be over before the breaker learns of their failures.
func TestBatchedBlockOutlastsOutage(t *testing.T) {
	tier.Slow(t)
	c := clients[3]
	c.linesPerRecord, c.batch = 40, &worker.Batch{Lines: 40, Wait: time.Millisecond}
	synctest.Test(t, func(t *testing.T) {
		s := &service{latency: time.Millisecond, outage: outage{0, 28 * time.Millisecond, 400}}
		if res := c.run(t, s, 40); len(res.dead) > 0 || len(s.served) != 40 {
			t.Errorf("%d lines were served: %+v", len(s.served), res)
		}
	})
}
