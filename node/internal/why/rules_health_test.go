package why

import (
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/stream/datapath"
	"weir/topology"
)

// A sink runs on nodes c and d, and a write hangs on d.
func TestHungWriteDiagnosis(t *testing.T) {
	graph, _ := topology.Parse("in -> out")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "out", Kind: topology.KindSink}}}
	s := &state.State{
		Pipelines: []state.Pipeline{{Pipeline: p}},
		Roster:    []topology.Node{{ID: "a", Roles: []string{"in"}}, {ID: "c", Roles: []string{"out"}}, {ID: "d", Roles: []string{"out"}}},
	}
	for name, c := range map[string]struct {
		peer  time.Duration
		found []health.Finding
		cause api.Cause
		want  string
	}{
		"not judged yet": {0, nil, api.CauseSickNode, "A write on node d has lasted 7 s, while none is late on c."},
		"all alike":      {6 * time.Second, nil, api.CauseSlowSink, "durable. A write on node d has lasted 7 s."},
		"taken out":      {0, []health.Finding{{Node: "d", Out: true}}, api.CauseNone, "it keeps up"},
		"owns keys":      {0, []health.Finding{{Node: "d", Out: true, Move: true}}, api.CauseSickNode, "keys wait for node d"},
	} {
		edge := report.NewEdge("p", datapath.EdgeStats{Edge: graph.Edges[0], Unhealthy: c.found})
		samples := make(map[topology.NodeID]Sample)
		for id, r := range map[topology.NodeID]report.Role{
			"a": {Pipeline: "p", Role: "in", Tap: true, Edges: []report.Edge{edge}},
			"c": {Pipeline: "p", Role: "out", Begun: true, Hung: c.peer},
			"d": {Pipeline: "p", Role: "out", Begun: true, Hung: 7 * time.Second},
		} {
			samples[id] = Sample{After: report.Node{ID: id, Roles: []report.Role{r}}, Took: Window}
		}
		got := Explain(s, samples, "")
		if l := got.Limits[0]; l.Cause != c.cause || !strings.Contains(l.Text, c.want) || len(got.Unhealthy["p"]) != len(c.found) {
			t.Errorf("%s: %+v, %+v", name, l, got.Unhealthy)
		}
	}
}

func TestFullResponseCacheDiskIsBlamed(t *testing.T) {
	graph, _ := topology.Parse("in -> ask")
	p := topology.Pipeline{Name: "p", Graph: graph, Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}, {Name: "ask", Kind: topology.KindLine}}}
	on := func(id topology.NodeID) *state.Pipeline {
		return &state.Pipeline{Shards: []state.Shard{{Owner: state.Replica{Node: id}}}}
	}
	full := api.SickDisk{Node: "b", Cause: "full", Text: "the disk of node b is full"}
	for name, c := range map[string]struct {
		cache  *state.Pipeline
		caller topology.NodeID
		named  bool
	}{
		"run and up":        {nil, "", true},
		"it owns them":      {on("b"), "", true},
		"they have moved":   {on("a"), "", false},
		"it is the caller":  {on("a"), "b", true},
		"another is caller": {on("b"), "a", false},
	} {
		p.Owner = c.caller
		s := &state.State{
			Pipelines: []state.Pipeline{{Pipeline: p}}, ResponseCache: c.cache,
			Roster: []topology.Node{{ID: "a", Roles: []string{"in", "ask"}}, {ID: "b"}},
		}
		roles := []report.Role{{Pipeline: "p", Role: "in", Tap: true}, {Pipeline: "p", Role: "ask", Remembers: true}}
		got := Explain(s, map[topology.NodeID]Sample{
			"a": {After: report.Node{ID: "a", Roles: roles}, Took: Window},
			"b": {After: report.Node{ID: "b", SickDisk: full}, Took: Window},
		}, "")
		named := strings.Contains(got.Limits[0].Text, "cannot store its responses, since the disk of node b is full")
		if named != c.named || len(got.SickDisks) != 1 {
			t.Errorf("%s: %+v, %+v", name, got.Limits[0], got.SickDisks)
		}
	}
}

// Node d is idle during the window, while its busy peer takes 10 ms per record.
func TestAvoidedSlowNodeIsBlamed(t *testing.T) {
	on := func(id topology.NodeID, records uint64, perRecord time.Duration) roleInstance {
		times := datapath.Times{Busy: time.Duration(records) * perRecord}
		return roleInstance{sample: Sample{After: report.Node{ID: id}}, after: report.Role{Handled: records, Times: times}}
	}
	peer := on("c", 100, 10*time.Millisecond)
	peer.Busy = Window
	for perRecord, named := range map[time.Duration]bool{20 * time.Millisecond: false, 300 * time.Millisecond: true} {
		got := checkAvoidedNode(&roleLoad{instances: []roleInstance{peer, on("d", 2, perRecord)}})
		if (got != nil) != named || named && !strings.Contains(got.Text, "Node d takes 300 ms") {
			t.Errorf("%v: %+v", perRecord, got)
		}
	}
}
