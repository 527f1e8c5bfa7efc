package state

import (
	"strings"
	"testing"

	"weir/topology"
)

// The recovered State has the highest checkpoints, even if the newest State comes from a non-voting node, whose
// checkpoints are stale.
func TestRecoveredStateHasHighestCheckpoints(t *testing.T) {
	stateAt := func(next uint64) *State {
		c := Claim{Role: "in", Partition: "f", Number: 3, Gen: 9, Next: next, Position: []byte(strings.Repeat("x", int(next)))}
		p := Pipeline{Pipeline: topology.Pipeline{Name: "p"}, Claims: []Claim{c}}
		return &State{Index: 10 - next, LogID: 1, Term: 2, Pipelines: []Pipeline{p}}
	}
	old, newer := stateAt(5), stateAt(0)
	s := Recovered([]*State{newer, old}, "n1/a", 0)
	if c := s.Pipelines[0].Claims[0]; c.Next != 5 || string(c.Position) != "xxxxx" || s.Index != s.Began || s.Began < newer.Index+minIndexGap {
		t.Errorf("the first State is %+v", s)
	}
	if c := newer.Pipelines[0].Claims[0]; c.Next != 0 {
		t.Errorf("the State before it has changed: %+v", c)
	}
}

// A replica may have stored an epoch from the lost entries, and would reject any lower one.
func TestRecoveredShardsOutrankLostEntries(t *testing.T) {
	l := newReplicatedShard(t)
	surviving, before := l.State, l.shard()
	l.change("drop b")
	s := Recovered([]*State{Recovered([]*State{surviving}, "b/a", 0)}, "b/b", 0)
	if sh := s.Pipelines[0].Shards[0]; sh.Epoch != s.Began || sh.Term != s.Began || surviving.Pipelines[0].Shards[0] != before {
		t.Errorf("the shard is %+v in a log that began at %d", sh, s.Began)
	}
	if s.Lacks(surviving.Index) || !s.Lacks(l.Index) || s.Lacks(s.Gaps[0].Before) {
		t.Errorf("the gaps are %v, of a log that was known up to %d", s.Gaps, surviving.Index)
	}
}
