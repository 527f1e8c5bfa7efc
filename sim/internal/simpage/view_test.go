package simpage

import (
	"encoding/json"
	"testing"
	"time"

	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

func TestPageDataFromEvents(t *testing.T) {
	const ms = time.Millisecond
	h := new(check.History)
	for _, e := range []check.Event{
		{Kind: check.EventStarted, Node: "a"},
		{Kind: check.EventStarted, Node: "b"},
		{Kind: check.EventElected, Node: "a", N: 2},
		{At: 100 * ms, Kind: check.EventRead, Node: "a", Record: 1},
		{At: 100 * ms, Kind: check.EventTaken, Node: "b", Life: 1, N: 3},
		{At: 200 * ms, Kind: check.EventFrozen, Node: "a"},
		{At: 300 * ms, Kind: check.EventKilled, Node: "a"},
		{At: 400 * ms, Kind: check.EventElected, Node: "b", N: 3},
		{At: 600 * ms, Kind: check.EventStarted, Node: "a.2"},
		{At: 700 * ms, Kind: check.EventRead, Node: "a.2", Record: 1},
		{At: 700 * ms, Kind: check.EventTaken, Node: "b", Life: 1, N: 5},
		{At: 800 * ms, Kind: check.EventAcked, Node: "a.2", Record: 1},
		{At: 900 * ms, Kind: check.EventFaultBegin, Text: "partition leader | rest"},
		{At: 1500 * ms, Kind: check.EventOver},
		{At: 1500 * ms, Kind: check.EventKilled, Node: "b"},
	} {
		h.Add(e)
	}
	v := newPageData(Run{Result: &sim.Result{History: h, Timeline: timeline.Timeline{
		End:     1500 * ms,
		Samples: []timeline.Sample{{}, {At: 500 * ms, Held: 9, Led: true}, {At: 1000 * ms}, {At: 1500 * ms}},
		Faults:  []timeline.Span{{Step: "partition leader | rest", Text: "partition leader | rest (b)", From: 900 * ms, To: 1000 * ms}},
	}}})
	for _, test := range []struct {
		name string
		got  any
		want string
	}{
		{"throughput", v.Rate, `[0,0,0,0,5,0,0,0]`},
		{"memory", v.Memory, `[0,0,9,9,9,0,0,0]`},
		{"latency counts from the first read", v.Slowest, `[0.7,0,0,0,0,0,0,0]`},
		{"a restarted node keeps its lane", v.Lanes[0].Work, `[1,0,0,1,0,0,0,0]`},
		{"records taken", v.Lanes[1].Work, `[3,0,0,2,0,0,0,0]`},
		{"a kill ends a freeze", v.Lanes[0].Spans,
			`[{"from":0.2,"to":0.3,"kind":"fault","text":"frozen"},{"from":0.3,"to":0.6,"kind":"down","text":"killed"}]`},
		{"a partition, and no kill at the end", v.Lanes[1].Spans, `[{"from":0.9,"to":1,"kind":"fault","text":"partition"}]`},
		{"roles", parsePlacement("node a roles log fields\nnode b\n"), `{"a":"log, fields"}`},
		{"a leader dies", v.Leaders[0].To, `0.3`},
		{"a leader steps down", v.Leaders[1].To, `1`},
	} {
		if got, err := json.Marshal(test.got); err != nil || string(got) != test.want {
			t.Errorf("%s: %s, want %s: %v", test.name, got, test.want, err)
		}
	}
}

func TestLongRunHasFewSteps(t *testing.T) {
	v := newPageData(Run{Result: &sim.Result{Timeline: timeline.Timeline{End: 24 * time.Hour}}})
	if n := len(v.Rate); n > maxSteps || float64(n)*v.Step < v.End {
		t.Errorf("%d steps of %v s for %v s", n, v.Step, v.End)
	}
}
