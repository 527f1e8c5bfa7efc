package endpoint_test

// In the tests of this file, some calls succeed although the failed records are good, or none does although they are bad.

import (
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
)

// runAlone is like run, and creates its own synctest bubble.
func (c client) runAlone(t *testing.T, s *service, lines int) (res runResult) {
	synctest.Test(t, func(t *testing.T) { res = c.run(t, s, lines) })
	return res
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

// The breaker waits in proportion to the records that its probes have passed, which may be far fewer than the input has.
func TestCachedCheckDoesNotEndOutage(t *testing.T) {
	tier.Slow(t)
	for _, o := range []outage{{50, 40 * time.Second, 502}, {50, 8 * time.Second, 500}, {50, 8 * time.Second, 400}} {
		s := &service{latency: time.Millisecond, outage: o, hasCache: true}
		if res := clients[0].runAlone(t, s, 500); len(s.served) != 500 {
			t.Errorf("%+v: %d lines were served, and %d are dead letters %s", o, len(s.served), len(res.dead), res.stopped)
		}
	}
}

func TestOutageWithConflicts(t *testing.T) {
	s := &service{latency: time.Millisecond, outage: outage{20, 25 * time.Second, 409}}
	if res := clients[0].runAlone(t, s, 60); len(s.served) != 60 {
		t.Errorf("%d lines were served: %+v", len(s.served), res)
	}
}

func TestLinesThatCrashTheServerAreBlamed(t *testing.T) {
	s := &service{latency: time.Millisecond, bad: make(map[int]int)}
	for n := 40; n < 60; n++ {
		s.bad[n] = 502
	}
	if res := clients[0].runAlone(t, s, 60); len(res.dead) != len(s.bad) || res.took > time.Minute {
		t.Errorf("%+v", res)
	}
}

// Each request takes a millisecond, so the outage ends at each possible step of the bisection.
func TestOutageEndsDuringBisection(t *testing.T) {
	for lasts := time.Millisecond; lasts < 30*time.Millisecond; lasts += time.Millisecond {
		s := &service{latency: time.Millisecond, outage: outage{0, lasts, 400}}
		if res := clients[2].runAlone(t, s, 40); len(res.dead) > 0 || len(s.served) != 40 {
			t.Errorf("after an outage of %v: %+v", lasts, res)
		}
	}
}

func TestNextRunKnowsOfOutage(t *testing.T) {
	for _, c := range []client{clients[0], clients[2], clients[4], clients[5], clients[6]} {
		c.dataDir = t.TempDir()
		c.runAlone(t, &service{latency: time.Millisecond, outage: outage{40, time.Hour, 400}}, 45)
		for range 2 {
			if res := c.runAlone(t, &service{outage: outage{0, time.Hour, 400}}, 5); len(res.dead) > 0 || res.stopped == "" {
				t.Errorf("%s: %+v", c.name, res)
			}
		}
	}
}
