package report

import (
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/stream/datapath"
	"weir/topology"
)

func TestUnhealthyNodeFindingsAreMerged(t *testing.T) {
	type bySender = map[topology.NodeID]health.Finding
	early := time.Unix(1, 0)
	out := health.Finding{Node: "d", Cause: health.CauseFailing, Evidence: "no model", Since: early, Out: true, Times: 1}
	moving := out
	moving.Move = true
	departed := out
	departed.Node = "x"
	recovered := health.Finding{Node: "d", Cause: health.CauseHung, Evidence: "no disk", Since: early.Add(time.Second), Over: true, Times: 3}
	slow := health.Finding{Node: "d", Cause: health.CauseSlow, Evidence: "3 s"}
	const ejectedText = "node d is ejected from role w, and gets only probes: "
	for name, c := range map[string]struct {
		found   bySender
		ejected bool
		want    string
	}{
		"senders agree":    {bySender{"a": out, "b": out}, false, ejectedText + "no model"},
		"senders disagree": {bySender{"a": recovered, "b": out}, false, "node d is ejected from role w (3 times), and gets only probes: no model"},
		"slow":             {bySender{"a": slow}, false, "node d is slow in role w, and gets less work: 3 s"},
		"sender gone":      {bySender{"x": out}, false, "node d was ejected from role w, and gets its share again: no model"},
		"node gone":        {bySender{"a": departed}, false, "node x was ejected from role w, and has left the cluster: no model"},
		"keys wait":        {bySender{"a": moving}, false, "node d is ejected from role w, and its keys wait for the leader to move them: no model"},
		"keys have moved":  {bySender{"a": moving}, true, ejectedText + "no model"},
		"ejected itself":   {nil, true, ejectedText + "cannot open"},
	} {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p"}}
		if c.ejected {
			p.Ejected = []state.Ejection{{Role: "w", Node: "d"}}
		}
		v := Survey{Last: map[topology.NodeID]Node{"d": {Idle: map[string]string{"p/w": "cannot open"}}}}
		for id, f := range c.found {
			edge := NewEdge("p", datapath.EdgeStats{Edge: topology.Edge{From: "in", To: "w"}, Unhealthy: []health.Finding{f}})
			v.Last[id] = Node{Roles: []Role{{Pipeline: "p", Role: "in", Edges: []Edge{edge}}}}
		}
		s := &state.State{Roster: []topology.Node{{ID: "a"}, {ID: "b"}, {ID: "d"}}}
		if got := v.Pipeline(s, p, nil).Unhealthy; len(got) != 1 || got[0].Text != c.want {
			t.Errorf("%s: %+v, want %q", name, got, c.want)
		}
	}
}

func TestPipelineDoesNotWaitForEjectedNode(t *testing.T) {
	for name, c := range map[string]struct {
		ejected []topology.NodeID
		role    Role
		want    string
	}{
		"it is not out":    {nil, Role{Waits: "no model"}, "waiting"},
		"it is out":        {[]topology.NodeID{"d"}, Role{Waits: "no model"}, "running"},
		"its peer is out":  {[]topology.NodeID{"c"}, Role{Waits: "no model"}, "waiting"},
		"all are out":      {[]topology.NodeID{"c", "d"}, Role{Waits: "no model"}, "waiting"},
		"it holds letters": {[]topology.NodeID{"d"}, Role{DeadWaits: "no disk"}, "waiting"},
	} {
		p := state.Pipeline{Pipeline: topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "w", Kind: topology.KindLine}}}}
		for _, id := range c.ejected {
			p.Ejected = append(p.Ejected, state.Ejection{Role: "w", Node: id})
		}
		c.role.Pipeline = "p"
		c.role.Role = "w"
		v := Survey{
			Last:     map[topology.NodeID]Node{"c": {Roles: []Role{{Pipeline: "p", Role: "w"}}}, "d": {Roles: []Role{c.role}}},
			Answered: map[topology.NodeID]bool{"c": true, "d": true},
		}
		s := &state.State{Roster: []topology.Node{{ID: "c", Roles: []string{"w"}}, {ID: "d", Roles: []string{"w"}}}}
		if got := v.Pipeline(s, p, nil); got.State != c.want || !strings.Contains(got.Reason, "role w on d") {
			t.Errorf("%s: it is %s (%s), want %s", name, got.State, got.Reason, c.want)
		}
	}
}
