package check

import (
	"slices"
	"testing"
	"time"

	"weir/topology"
)

// Each history either violates a rule, passes it, or excuses it, in which case no check may be counted.
func TestOnlyFaultsExcuse(t *testing.T) {
	const violated, passed, skipped = "violated", "passed", "skipped"
	const link LifeID = 1
	fault := Event{Kind: EventFaultBegin}
	mild := Event{Kind: EventFaultBegin, Conditions: &Conditions{RoundTrip: 2 * time.Millisecond}}
	slow := Event{Kind: EventFaultBegin, Conditions: &Conditions{Sync: 500 * time.Millisecond}}
	kill := func(id topology.NodeID) Event { return Event{Kind: EventKilled, Node: id} }
	start := func(id topology.NodeID) Event { return Event{Kind: EventStarted, Node: id} }
	pause := []any{Event{Kind: EventPauseAsked}, Event{Kind: EventPaused}, 2 * time.Second}
	result := Event{Kind: EventRead, Node: workNode, Text: "sort/result", N: 1}
	resends := []any{time.Minute, Event{Kind: EventSent, Node: workNode, Life: link, M: 2000, Again: 300}}
	emptyReplay := []any{time.Minute, Event{Kind: EventKept, N: 7}, Event{Kind: EventReplayAsked}, Event{Kind: EventReplayEnded}}
	voter := Event{Kind: EventState, Node: tapNode, State: &StateSeen{Index: 1, Voters: []topology.NodeID{"bare-1"}}}
	recovery := Event{Kind: EventState, Node: tapNode, State: &StateSeen{Index: 1 << logIndexBits}}
	newGeneration := Event{Kind: EventSource, Node: tapNode, Record: 77, N: 6, Text: testPartition}
	busyLink := []any{linkEvent(EventLinkOpen, link, 0, 1), linkEvent(EventSent, link, 0, 1), time.Minute}
	for name, test := range map[string]struct {
		rule, want string
		steps      []any
	}{
		"resends with a delay":        {"I16", violated, []any{mild, resends}},
		"resends during a fault":      {"I16", skipped, []any{fault, resends}},
		"ignored pause with a delay":  {"A6", violated, []any{mild, pause, read(0), read(1)}},
		"result of a paused pipeline": {"A6", passed, []any{pause, result, result}},
		"result of a paused role":     {"A6", violated, []any{Event{Kind: EventPaused, Text: "sort"}, pause, result, result}},
		"silent pause":                {"A6", passed, []any{mild, pause, Event{Kind: EventResumed}}},
		"pause during a fault":        {"A6", skipped, []any{fault, pause, read(0), read(1)}},
		"empty replay with a delay":   {"I35", violated, []any{mild, emptyReplay}},
		"empty replay during a fault": {"I35", skipped, []any{fault, emptyReplay}},
		"late ack with a delay":       {"I32", violated, []any{mild, read(0), time.Minute, acked(0)}},
		"late ack on slow disks":      {"I32", passed, []any{slow, read(0), time.Minute, acked(0)}},
		"no ack on slow disks":        {"I32", violated, []any{slow, read(0), 2 * time.Minute}},
		"no ack during a fault":       {"I32", skipped, []any{fault, read(0), time.Minute}},
		"no ack without a quorum":     {"I32", skipped, []any{voter, kill("bare-1"), read(0), time.Minute}},
		"no ack without a sink":       {"I32", skipped, []any{kill(sinkNode), read(0), time.Minute}},
		"a tap never starts":          {"I32", violated, []any{start("source-2"), time.Minute}},
		"a tap returns with a new ID": {"I32", violated, []any{read(0), kill(tapNode), start(tapNode + ".2"), time.Minute}},
		"another branch has no node":  {"I13", violated, []any{read(0), time.Minute}},
		"all sinks are empty":         {"I1", violated, deliverRange(0, 1)},
		"reread long after recovery":  {"I24", violated, []any{recovery, deliverRange(0, 2), newGeneration, read(0)}},
		"detection in 2 s":            {"F3", violated, []any{busyLink, kill(sinkNode), 2 * time.Second}},
		"death without links":         {"F3", skipped, []any{kill(sinkNode), time.Minute}},
	} {
		b := new(historyBuilder)
		b.newLink(1)
		b.add(startupEvents(), test.steps, Event{Kind: EventOver, N: 1})
		x := expected()
		x.Stall, x.Ledgers, x.Capacity["other"] = 10*time.Second, true, 1
		x.Whole = map[string]bool{"sort": true}
		x.Readers = map[string][]string{testPartition: {"source-1"}, "source/source-2": {"source-2"}}
		x.Downstream = map[string]map[string]bool{"source": {"work": true, "sink": true}}
		_, properties := Verify(&b.h, x)
		p, got := properties[slices.IndexFunc(properties, func(p Property) bool { return p.Rule == test.rule })], skipped
		if p.Violations > 0 {
			got = violated
		} else if p.Checks > 0 {
			got = passed
		}
		if got != test.want {
			t.Errorf("%s: %s is %s, want %s", name, test.rule, got, test.want)
		}
	}
}
