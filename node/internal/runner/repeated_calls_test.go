package runner

import (
	"testing"

	"weir/topology"
)

func TestMayRepeatCalls(t *testing.T) {
	type settings = map[string]string
	for _, c := range []struct {
		kind     topology.Kind
		settings settings
		want     bool
	}{
		{topology.KindFrame, settings{"batch": "{lines: 8}"}, true},
		{topology.KindFrame, settings{"batch": "{lines: 8}", "rate": "5/s"}, false},
		{topology.KindFrame, nil, false},
		{topology.KindLine, nil, true},
		{topology.KindLine, settings{"idempotent": "false"}, false},
		{topology.KindHTTP, settings{"batch": "{lines: 8}"}, false},
		{topology.KindGo, settings{"jq": `"select(.a)"`}, true},
		{topology.KindGo, settings{"jq": `".a[]"`}, false},
		{topology.KindGo, settings{"lookup": "{}"}, true},
		{topology.KindGo, nil, false},
	} {
		p := topology.Pipeline{
			Roles: []topology.Role{{Name: "a"}, {Name: "b", Kind: c.kind, Settings: c.settings}, {Name: "c", Kind: topology.KindSink}},
			Graph: topology.Graph{Edges: []topology.Edge{{From: "a", To: "b"}, {From: "b", To: "c"}}},
		}
		if got := mayRepeatCalls(p, "a"); got != c.want {
			t.Errorf("before a role of the kind %s with %v: got %v, want %v", c.kind, c.settings, got, c.want)
		}
	}
}
