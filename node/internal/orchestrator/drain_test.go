package orchestrator

import (
	"context"
	"log/slog"
	"testing"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// fixedStateLog is a ClusterLog whose State never changes. It counts proposals.
type fixedStateLog struct {
	ClusterLog
	state    *state.State
	proposed int
}

func (l *fixedStateLog) State() *state.State { return l.state }
func (l *fixedStateLog) Propose(_ context.Context, c state.Command) error {
	l.proposed++
	return nil
}

// Leaving roles and edges are deleted once all nodes have responded, run the new version, and have nothing in flight on
// them.
func TestFinishDraining(t *testing.T) {
	in, out := topology.Edge{From: "tap", To: "b"}, topology.Edge{From: "b", Port: "err", To: "sink"}
	s := &state.State{Epoch: 7, Roster: []topology.Node{{ID: "n1"}, {ID: "n2"}}}
	s.Pipelines = []state.Pipeline{{
		Pipeline: topology.Pipeline{Name: "p", Version: 3},
		Leaving:  state.Leaving{Edges: []topology.Edge{in, out}, Roles: []topology.Role{{Name: "b"}, {Name: "tap", Kind: topology.KindTap}}},
	}}
	edge := func(from, to string, inflight int64) report.Edge {
		return report.Edge{Edge: api.Edge{From: from, To: to, InflightRecords: inflight}}
	}
	held := func(pipeline, role string, over bool, edges ...report.Edge) *report.Node {
		return &report.Node{Epoch: 7, Roles: []report.Role{{Pipeline: pipeline, Role: role, Tap: role == "tap", Over: over, Edges: edges}}}
	}
	none := &report.Node{Epoch: 7}
	for name, tt := range map[string]struct {
		n1, n2 *report.Node // nil if the node does not respond
		ends   bool
	}{
		"nothing anywhere":             {none, none, true},
		"a node does not answer":       {none, nil, false},
		"a node is behind":             {none, &report.Node{Epoch: 6}, false},
		"a node is ahead":              {none, &report.Node{Epoch: 8}, true},
		"records to the role":          {none, held("p", "tap", true, edge("tap", "b", 1)), false},
		"records from a port of it":    {held("p", "b", false, edge("b.err", "sink", 1)), none, false},
		"the tap reads":                {held("p", "tap", false, edge("tap", "b", 0)), none, false},
		"the tap is over":              {held("p", "tap", true, edge("tap", "b", 0)), none, true},
		"records on another edge":      {held("p", "b", false, edge("b", "sink", 5)), none, true},
		"records of another pipeline":  {held("q", "tap", false, edge("tap", "b", 5)), none, true},
		"a handler of it, without any": {held("p", "b", false, edge("b.err", "sink", 0)), none, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := &fixedStateLog{state: s}
			o := New(Config{ClusterLog: l, Log: slog.New(slog.DiscardHandler)})
			o.cfg.Reports = func(context.Context, []topology.NodeID) map[topology.NodeID]report.Node {
				answers := make(map[topology.NodeID]report.Node)
				for id, r := range map[topology.NodeID]*report.Node{"n1": tt.n1, "n2": tt.n2} {
					if r != nil {
						answers[id] = *r
					}
				}
				return answers
			}
			o.finishDraining(t.Context())
			if (l.proposed > 0) != tt.ends {
				t.Errorf("proposed %d times, want it to end: %v", l.proposed, tt.ends)
			}
		})
	}
}

// A stopped pipeline waits for its own client node and for the cluster's regular nodes, but not for the client node of
// another pipeline.
func TestDrainingIgnoresOtherClientNodes(t *testing.T) {
	caller := []string{topology.TagCaller}
	s := &state.State{Epoch: 7, Roster: []topology.Node{{ID: "other", Tags: caller}, {ID: "owner", Tags: caller}, {ID: "worker"}}}
	s.Pipelines = []state.Pipeline{{Pipeline: topology.Pipeline{Name: "p", Owner: "owner"}, Removed: true}}
	for silent, ends := range map[topology.NodeID]bool{"other": true, "owner": false, "worker": false} {
		l := &fixedStateLog{state: s}
		o := New(Config{ClusterLog: l, Log: slog.New(slog.DiscardHandler)})
		o.cfg.Reports = func(_ context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
			answers := make(map[topology.NodeID]report.Node)
			for _, id := range ids {
				answers[id] = report.Node{Epoch: s.Epoch}
			}
			delete(answers, silent)
			return answers
		}
		o.finishDraining(t.Context())
		if (l.proposed > 0) != ends {
			t.Errorf("%s does not answer: proposed %d times, want it to end: %v", silent, l.proposed, ends)
		}
	}
}
