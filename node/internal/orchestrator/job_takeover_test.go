package orchestrator

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/topology"
)

// claimRecorder records proposed claims, and makes the previous leader respond from a given time on.
type claimRecorder struct {
	*fakeCluster
	respondsAt time.Time
}

func (b claimRecorder) Propose(_ context.Context, c state.Command) error {
	b.recordAction("to %s", c.Claims[0].Holder)
	return nil
}

func (b claimRecorder) Answered(topology.NodeID) (at time.Time, lost bool) {
	if time.Now().After(b.respondsAt) {
		at = time.Now()
	}
	return at, false
}

func TestNewLeaderTakesOverJobs(t *testing.T) {
	jobs := new(topology.Jobs)
	for name, tt := range map[string]struct {
		role   topology.Role
		holder topology.NodeID
		silent time.Duration
		want   []string
	}{
		"the last leader is silent": {topology.Role{Jobs: jobs}, "a", time.Hour, []string{"to b"}},
		"it answers soon":           {topology.Role{Jobs: jobs}, "a", prevLeaderTimeout / 2, nil},
		"another node reads":        {topology.Role{Jobs: jobs}, "gone", time.Hour, nil},
		"the role waits longer":     {topology.Role{Jobs: jobs, Takeover: time.Minute}, "a", time.Hour, nil},
		"another kind of tap":       {topology.Role{Takeover: time.Second}, "a", time.Hour, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tt.role.Name, tt.role.Kind = "tap", topology.KindTap
				members := clusterMembers([]gossip.Member{liveMember("a", "tap"), liveMember("b", "tap")}, 7)
				b := claimRecorder{new(fakeCluster), time.Now().Add(tt.silent)}
				b.state = state.State{
					Leader: "b", Term: 2, Recent: []state.Election{{Leader: "a"}, {Leader: "b"}},
					Voters: []topology.NodeID{"a", "b"}, Roster: []topology.Node{members["a"].node, members["b"].node},
					Pipelines: []state.Pipeline{{
						Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{tt.role}},
						Claims:   []state.Claim{{Role: "tap", Partition: "x", Shared: true, Holder: tt.holder, Boot: 1}},
					}},
				}
				o := New(Config{Self: "b", ClusterLog: b, Electorate: b, Log: slog.New(slog.DiscardHandler)})
				o.takeOverJobs(t.Context(), members)
				b.expect(t, tt.want...)
				o.takeOverJobs(t.Context(), members)
				b.expect(t)
			})
		})
	}
}
