package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"weir/node"
	"weir/sim/internal/timeline"
	"weir/topology"
)

func TestHealthChecker(t *testing.T) {
	ids := []topology.NodeID{"a", "b", "c"}
	for want, plant := range map[string]func(s clusterSample){
		"healthy":                        func(clusterSample) {},
		"it has no leader":               func(s clusterSample) { s.views[0].Leads = false },
		"it has 1 of 3 voters":           func(s clusterSample) { s.views[0].Voters = ids[:1] },
		"b leads too":                    func(s clusterSample) { s.views[1].Leads = true },
		"c has not joined":               func(s clusterSample) { s.views[0].Roster = ids[:2] },
		"c does not follow":              func(s clusterSample) { s.views[2].Term = 1 },
		"all proposals of b have failed": func(s clusterSample) { s.running[1].current.proposals.failed.Store(true) },
		"keep changing": func(s clusterSample) {
			for i := range s.views {
				s.views[i].Term += uint64(s.at / (2 * time.Second))
			}
		},
	} {
		var s clusterSample
		for _, id := range ids {
			s.running = append(s.running, &member{current: &incarnation{id: id, proposals: new(proposalTracker)}})
		}
		c := newHealthChecker()
		for ; s.at < time.Minute; s.at += timeline.SampleInterval {
			s.views = slices.Repeat([]node.View{{Term: 2, Voters: ids, Roster: ids}}, len(ids))
			s.views[0].Leads = true
			plant(s)
			c.observe(s, true)
		}
		got := "healthy"
		if c.violations != nil {
			got = c.violations[0].Text
		}
		if !strings.Contains(got, want) || c.isWaiting() {
			t.Errorf("got %q (still waiting: %t), want %q", got, c.isWaiting(), want)
		}
	}
}
