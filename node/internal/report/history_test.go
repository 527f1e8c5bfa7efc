package report

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

// tapState returns a state with one pipeline, whose tap runs on node a in the given boot.
func tapState(created, boot uint64) *state.State {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "in", Kind: topology.KindTap}}}
	return &state.State{Pipelines: []state.Pipeline{{Pipeline: p, Created: created}}, Roster: []topology.Node{{ID: "a", Boot: boot}}}
}

// tapReport returns the result of a poll in which node a reports its tap. Each boot starts 1,000 ms after the previous one, and
// reads a line per millisecond.
func tapReport(boot, lines uint64) map[topology.NodeID]Node {
	startMS := int64(boot) * 1000
	tap := Role{Pipeline: "p", Role: "in", Tap: true, Lines: lines, StartedMS: startMS}
	return map[topology.NodeID]Node{"a": {ID: "a", Boot: boot, ClockMS: startMS + int64(lines), Roles: []Role{tap}}}
}

func checkLinesIn(t *testing.T, v Survey, s *state.State, wantLines uint64, wantSinceMS int64) {
	t.Helper()
	lines := uint64(0)
	for _, r := range v.roleReports("p") {
		lines += r.Lines
	}
	if sinceMS, _ := v.countedSince(s.Pipelines[0]); lines != wantLines || sinceMS != wantSinceMS {
		t.Errorf("got %d lines since %d, want %d since %d", lines, sinceMS, wantLines, wantSinceMS)
	}
}

func TestHistoriesAgreeAfterAnExchange(t *testing.T) {
	var one, other History
	one.Keep(tapState(1, 1), tapReport(1, 10))
	other.Keep(tapState(1, 1), tapReport(1, 30))
	one.Keep(tapState(1, 2), tapReport(2, 200))
	s := tapState(1, 9)
	if Digest(one.Ended(s)) == Digest(other.Ended(s)) {
		t.Error("different histories have the same digest")
	}
	for range 2 { // A repeated exchange counts nothing twice.
		ofOne, ofOther := one.Ended(s), other.Ended(s)
		one.Merge(s, ofOther)
		other.Merge(s, ofOne)
		checkLinesIn(t, one.Keep(s, tapReport(9, 5)), s, 235, 1000)
		checkLinesIn(t, other.Keep(s, tapReport(9, 5)), s, 235, 1000)
	}
	if a, b := Digest(one.Ended(s)), Digest(other.Ended(s)); a != b {
		t.Errorf("the digests are %d and %d after the exchange", a, b)
	}
}

func TestRecreatedPipelineInheritsNoCounts(t *testing.T) {
	var old, recent History
	old.Keep(tapState(1, 1), tapReport(1, 10))
	s := tapState(7, 2)
	recent.Merge(s, old.Ended(tapState(1, 2)))
	checkLinesIn(t, recent.Keep(s, tapReport(2, 5)), s, 5, 0)
	checkLinesIn(t, old.Keep(s, tapReport(2, 5)), s, 5, 0)
}

func TestTotalsStartLaterWhenOldReportsAreDropped(t *testing.T) {
	const boots = maxEndedReports + 3
	var h History
	var ended []Node
	for boot := uint64(1); boot < boots; boot++ {
		ended = append(ended, tapReport(boot, 1)["a"])
	}
	s := tapState(0, boots)
	h.Merge(s, ended)
	checkLinesIn(t, h.Keep(s, tapReport(boots, 1)), s, maxEndedReports+1, 3000)
}
