package admin

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"weir/consensus/state"
	"weir/topology"
)

// TestEventsBetween checks that each state change produces one event, and that unchanged state produces none.
func TestEventsBetween(t *testing.T) {
	g := topology.Graph{Edges: []topology.Edge{{From: "in", To: "out"}}}
	p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Version: 1, Graph: g}}
	p.Claims = []state.Claim{{Role: "in", Partition: "a", Holder: "n1", Boot: 1, Number: 3, Gen: 7}}
	old := &state.State{
		Index: 9, Term: 2, Leader: "n1", Voters: []topology.NodeID{"n1"},
		Roster:    []topology.Node{{ID: "n1", Boot: 1, Addr: "x:1"}, {ID: "n2", Boot: 1, Addr: "x:2"}, {ID: "n3", Boot: 4}},
		Pipelines: []state.Pipeline{p},
	}
	change := func(f func(*state.State, *state.Pipeline)) *state.State {
		s, q := *old, p
		q.Claims = append([]state.Claim(nil), p.Claims...)
		s.Index++
		s.Pipelines = []state.Pipeline{q}
		f(&s, &s.Pipelines[0])
		return &s
	}
	for _, tt := range []struct {
		name string
		f    func(*state.State, *state.Pipeline)
		want []string
	}{
		{"nothing", func(*state.State, *state.Pipeline) {}, nil},
		{"a leader", func(s *state.State, _ *state.Pipeline) {
			s.Term, s.Leader = 3, "n2"
			s.Recent = []state.Election{{Term: 3, Leader: "n2"}}
		}, []string{"leader n2 leads in term 3, in place of n1"}},
		{"the history of a peer, with two dead leaders of which one has returned", func(s *state.State, _ *state.Pipeline) {
			s.Term, s.Leader = 4, "n2"
			s.Recent = []state.Election{{Term: 2, Leader: "n1", LeaderGone: true}, {Term: 3, Leader: "n9", LeaderGone: true}, {Term: 4, Leader: "n2"}}
		}, []string{
			"leader n1 leads in term 2", "node n1 is gone", "leader n9 leads in term 3, in place of n1", "node n9 is gone",
			"leader n2 leads in term 4, in place of n9",
		}},
		{"a handover", func(s *state.State, _ *state.Pipeline) {
			s.Term, s.Leader = 3, "n2"
			s.Recent = []state.Election{{Term: 3, Leader: "n2", Reason: "n1 handed over"}}
		}, []string{"leader n2 leads in term 3: n1 handed over"}},
		{"voters", func(s *state.State, _ *state.Pipeline) { s.Voters = []topology.NodeID{"n1", "n2"} }, []string{"voters  are now: n1, n2"}},
		{"one joins, one starts again, one is gone, one leaves", func(s *state.State, _ *state.Pipeline) {
			s.Roster = []topology.Node{{ID: "n0", Addr: "x:0", Roles: []string{"in"}}, {ID: "n1", Boot: 2, Addr: "x:9"}}
			s.Departed = []state.Departure{{ID: "n3", Boot: 4}}
		}, []string{"node n0 joined at x:0 with in", "node n1 started again, at x:9", "node n2 is gone", "node n3 left"}},
		{"a pipeline comes, another fails and pauses", func(s *state.State, q *state.Pipeline) {
			q.Failed, q.Paused, q.PausedRoles = &state.Failure{Reason: "why"}, true, []string{"out"}
			s.Pipelines = append(s.Pipelines, state.Pipeline{Pipeline: topology.Pipeline{Name: "q", Graph: g}})
		}, []string{"pipeline p failed: why", "pipeline p is paused", "pipeline p/out is paused", "pipeline q is new: in -> out"}},
		{"another version", func(_ *state.State, q *state.Pipeline) { q.Version = 2 }, []string{"pipeline p is at version 2: in -> out"}},
		{"a claim moves, and its place is gone", func(_ *state.State, q *state.Pipeline) {
			q.Claims[0].Holder, q.Claims[0].Number, q.Claims[0].Gen = "n2", 10, 8
		}, []string{"claim p/in reads a on node n2", "claim p/in reads a from the beginning again"}},
		{"an end", func(_ *state.State, q *state.Pipeline) { q.Claims[0].Done, q.Claims[0].Next = true, 5 },
			[]string{"claim p/in has finished reading a"}},
		{"a mark", func(_ *state.State, q *state.Pipeline) { q.Claims[0].Next = 5 }, nil},
	} {
		var got []string
		for _, e := range eventsBetween(old, change(tt.f)) {
			if e.Index != 10 {
				t.Errorf("%s: %+v is not of entry 10", tt.name, e)
			}
			got = append(got, e.Kind+" "+e.Name+" "+e.Text)
		}
		if diff := cmp.Diff(tt.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}

func TestLastEventIDMapsToIndex(t *testing.T) {
	this, other := &state.State{LogID: 1<<63 + 7<<41, Index: 20}, &state.State{LogID: 99 << 41, Index: 20}
	for name, c := range map[string]struct{ id, want uint64 }{
		"none":                           {0, 0},
		"of this log":                    {baseEventID(this) + 12, 12},
		"of a node that is ahead":        {baseEventID(this) + 25, 25},
		"of another log":                 {baseEventID(other) + 12, 0},
		"an index":                       {12, 12},
		"an index that this log has not": {5000, 0},
	} {
		if got := (&eventsParams{After: c.id}).lastSeenIndex(this); got != c.want {
			t.Errorf("an id %s hides the events up to %d, want %d", name, got, c.want)
		}
	}
}
