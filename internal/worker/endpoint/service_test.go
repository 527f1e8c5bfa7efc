package endpoint_test

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/tier"
)

// badLines returns a service that fails the selected lines of the first n with status.
func badLines(n, status int, isBad func(line int) bool) *service {
	s := &service{latency: 30 * time.Millisecond, bad: make(map[int]int)}
	for line := range n {
		if isBad(line) {
			s.bad[line] = status
		}
	}
	return s
}

func TestBatchesWithBadRowsNeedNoSetting(t *testing.T) {
	tier.Slow(t)
	const lines = 1000
	random := rand.New(rand.NewPCG(1, 2))
	oneBlock := client{name: "role with one block", linesPerRecord: lines}
	for _, tc := range []struct {
		name  string
		isBad func(int) bool
	}{
		{"5 %", func(int) bool { return random.IntN(20) == 0 }},
		{"50 %", func(int) bool { return random.IntN(2) == 0 }},
		{"200 in the middle", func(n int) bool { return 400 <= n && n < 600 }},
		{"200 at the start", func(n int) bool { return n < 200 }},
		{"30 at the end", func(n int) bool { return n >= lines-30 }},
	} {
		for _, c := range append(clients[:6:6], oneBlock) {
			status := pick(random, 400, 500)
			s := badLines(lines, status, tc.isBad)
			res := c.runAlone(t, s, lines)
			if res.stopped != "" || len(res.dead) != len(s.bad) || len(s.served) != lines-len(s.bad) || res.took > 90*time.Second {
				t.Errorf("%s, %s, status %d: after %v, %d were served, and %d of %d are dead letters: %s",
					tc.name, c.name, status, res.took, len(s.served), len(res.dead), len(s.bad), res.stopped)
			}
		}
	}
}

func TestOutageWithinTheInputCostsNoLine(t *testing.T) {
	tier.Slow(t)
	for _, c := range clients[:6] {
		for _, status := range []int{409, 500, 503} {
			s := &service{latency: 30 * time.Millisecond, outage: outage{50, 2 * time.Minute, status}}
			if res := c.runAlone(t, s, 1000); len(s.served) != 1000 || res.stopped != "" {
				t.Errorf("%s, status %d: %d were served, and %d are dead letters: %s", c.name, status, len(s.served), len(res.dead), res.stopped)
			}
		}
	}
}

// These are the costs that the manual lists.
func TestCostsOfTheRules(t *testing.T) {
	tier.Slow(t)
	const lines = 1000
	role, sink, ordered := clients[0], clients[4], clients[6]
	longTail := func() *service { return badLines(lines, 500, func(n int) bool { return n >= 500 }) }
	downAfter := func(n int) *service { return &service{latency: time.Millisecond, outage: outage{n, time.Hour, 500}} }
	with := func(c client, edit func(*client)) client { edit(&c); return c }
	for _, tc := range []struct {
		name string
		client
		*service
		dead  int
		stops bool
	}{
		{"an outage at the end", role, downAfter(lines - 20), 20, false},
		{"an outage in an ordered role", ordered, downAfter(50), 8, true},
		{"a lower after", with(ordered, func(c *client) { c.limits.After = 2 }), downAfter(50), 2, true},
		{"a long tail", role, longTail(), 0, true},
		{"a long tail in a sink", sink, longTail(), 0, true},
		{"its status under dead", with(role, func(c *client) { c.deadStatuses = []int{500} }), longTail(), 500, false},
		{"outage: off", with(role, func(c *client) { c.limits.IsOff = true }), longTail(), 500, false},
		{"outage: off in a sink", with(sink, func(c *client) { c.limits.IsOff = true }), longTail(), 500, false},
		{"attempts: 1", with(role, func(c *client) { c.attempts = 1 }), longTail(), 500, false},
	} {
		if res := tc.runAlone(t, tc.service, lines); len(res.dead) != tc.dead || (res.stopped != "") != tc.stops {
			t.Errorf("%s: got %d dead letters, want %d: %s", tc.name, len(res.dead), tc.dead, res.stopped)
		}
	}
}

func TestRunStopsWithoutProgress(t *testing.T) {
	tier.Slow(t)
	for _, tc := range []struct {
		outage     outage
		retryAfter string
		limits     breaker.Limits
		after      time.Duration
		want       string
	}{
		{outage{20, time.Hour, 400}, "", breaker.Limits{}, 5 * time.Minute, `" (post http://127.0.0.1:1: 400 Bad Request): fix the service and run this again; ` +
			"if the records are bad, list their status in dead, or set outage: off to make them dead letters (exit 75)"},
		{outage{0, time.Hour, 500}, "", breaker.Limits{}, 30 * time.Second, "role work: all its calls have failed for 30s, the last for record "},
		{outage{0, time.Hour, 502}, "", breaker.Limits{}, 30 * time.Second, "502 Bad Gateway"},
		{outage{0, time.Hour, 429}, "", breaker.Limits{}, 30 * time.Second, "to wait without a limit, set outage: off"},
		{outage{0, time.Hour, 503}, "", breaker.Limits{Timeout: 2 * time.Minute}, 2 * time.Minute, "failed for 2m0s"},
		{outage{20, time.Hour, 503}, "600", breaker.Limits{}, 10 * time.Minute, "503 Service Unavailable"},
		{outage{0, time.Hour, 429}, "86400", breaker.Limits{}, 0, "its endpoint asks for a pause of 24h0m0s"},
	} {
		for _, c := range []client{clients[0], clients[4]} {
			c.limits = tc.limits
			res := c.runAlone(t, &service{latency: time.Millisecond, outage: tc.outage, retryAfter: tc.retryAfter}, 1000)
			if !strings.Contains(res.stopped, tc.want) || !strings.HasSuffix(res.stopped, "(exit 75)") || len(res.dead) > 0 ||
				res.took < tc.after || res.took > tc.after+10*time.Second {
				t.Errorf("%s, %+v: %d dead letters, and after %v: %s", c.name, tc.outage, len(res.dead), res.took, res.stopped)
			}
		}
	}
}

func TestRetryAfterPausesTheRoleOncePerRecord(t *testing.T) {
	for _, c := range []client{clients[0], clients[4]} {
		s := &service{latency: 200 * time.Millisecond, bad: map[int]int{10: 429}, outage: outage{status: 429}, retryAfter: "4"}
		c.limits.Timeout = time.Minute
		c.runAlone(t, s, 2000)
		pauses := 0
		for i := 1; i < len(s.calls); i++ {
			if s.calls[i].status == 200 && s.calls[i].startedAt.Sub(s.calls[i-1].startedAt) > 3*time.Second {
				pauses++
			}
		}
		if pauses > 1 || len(s.served) != 1999 {
			t.Errorf("%s: %d lines were served, with %d pauses", c.name, len(s.served), pauses)
		}
	}
}

func TestOverloadCostsNoLine(t *testing.T) {
	tier.Slow(t)
	const lines = 400
	for _, c := range []client{clients[0], clients[1], clients[4]} {
		for _, status := range []int{502, 503, 529} {
			for i, s := range []*service{
				{latency: 50 * time.Millisecond, perSecond: 30},
				{latency: 200 * time.Millisecond, workers: 4},
				{latency: 2 * time.Second, workers: 4},
			} {
				s.limitStatus = status
				if res := c.runAlone(t, s, lines); len(s.served) != lines || s.rateLimited > lines {
					t.Errorf("%s, status %d, service %d: %d served, %d rejected after %v %s", c.name, status, i, len(s.served), s.rateLimited, res.took, res.stopped)
				}
			}
		}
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

// Bisecting a block of bad lines takes more requests than the rate limit allows in a row.
func TestBisectionOutlastsRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &service{latency: time.Millisecond, perSecond: 10, bad: make(map[int]int)}
		for n := 1; n < 40; n++ {
			s.bad[n] = 400
		}
		if res := clients[2].run(t, s, 40); len(res.dead) != len(s.bad) || res.took > 2*time.Minute {
			t.Errorf("%d dead letters after %v: %s", len(res.dead), res.took, res.stopped)
		}
	})
}

func TestNothingIsSentAgainAfterSeeOther(t *testing.T) {
	const lines = 90
	for _, c := range clients {
		for _, status := range []int{302, 303} {
			s := &service{outage: outage{lasts: time.Hour, status: status}}
			res, sent := c.runAlone(t, s, lines), 0
			for _, call := range s.calls {
				sent += len(call.lines)
			}
			if sent != lines || len(res.dead) != lines {
				t.Errorf("%s, status %d: %d lines were sent and %d are dead letters, want %d of each: %s",
					c.name, status, sent, len(res.dead), lines, res.stopped)
			}
		}
	}
}

// failuresBeforeStreak counts the failures of an outage that calls from before it have kept from opening the breaker, because
// each success starts its count again. Their number depends on the order in which the concurrent calls end.
func (s *service) failuresBeforeStreak() (failures int) {
	const breakerThreshold = 8 // the default of outage.after
	streak := 0
	for _, c := range slices.SortedFunc(slices.Values(s.calls), func(a, b *call) int { return a.endedAt.Compare(b.endedAt) }) {
		if c.status == http.StatusOK {
			failures, streak = failures+streak, 0
		} else if streak++; streak > breakerThreshold {
			return failures
		}
	}
	return 0
}

func TestBadGatewayUsesAttemptsOfRoleWithSideEffects(t *testing.T) {
	tier.Slow(t)
	const lines = 500
	downFor := func(d time.Duration) *service {
		return &service{latency: 30 * time.Millisecond, outage: outage{50, d, 502}}
	}
	scattered := func() *service { return badLines(lines, 502, func(n int) bool { return n%50 == 7 }) }
	for _, tc := range []struct {
		name     string
		attempts int
		retry    []int
		*service
		maxDead int
		stops   bool
	}{
		{"single records", 1, nil, scattered(), 10, false},
		{"single records", 3, nil, scattered(), 10, false},
		{"a short outage", 1, nil, downFor(time.Minute), 9 + rigCapacity + 12, false}, // with the probes of one minute
		{"a short outage", 3, nil, downFor(time.Minute), 15, false},
		{"a long outage", 1, nil, downFor(time.Hour), 9 + rigCapacity + 36, true},
		{"502 under retry", 1, []int{502}, downFor(time.Minute), 0, false},
	} {
		for _, c := range []client{clients[0], clients[1], clients[6]} {
			c.nonIdempotent, c.attempts, c.retryStatuses = true, tc.attempts, tc.retry
			s := &service{latency: tc.latency, outage: tc.outage, bad: tc.bad}
			res, calls := c.runAlone(t, s, lines), make(map[int]int)
			name := fmt.Sprintf("%s, %s, %d attempts", tc.name, c.name, tc.attempts)
			isComplete := len(res.dead)+len(s.served) == lines
			maxDead := tc.maxDead
			if tc.attempts == 1 && tc.retry == nil {
				maxDead += s.failuresBeforeStreak()
			}
			if len(res.dead) > maxDead || strings.HasSuffix(res.stopped, "(exit 75)") != tc.stops || isComplete == tc.stops {
				t.Errorf("%s: %d were served and %d are dead letters, want at most %d: %s",
					name, len(s.served), len(res.dead), maxDead, res.stopped)
			}
			for _, call := range s.calls {
				calls[call.lines[0]]++
			}
			for line, n := range calls {
				isFinished := res.dead[line] || s.served[line] > 0
				if n > tc.attempts && tc.retry == nil || !isFinished {
					t.Fatalf("%s: line %d had %d calls, and is finished: %v", name, line, n, isFinished)
				}
			}
		}
	}
}
