package state

import (
	"strings"
	"testing"

	"weir/topology"
)

// The new State has the highest checkpoints, also if the newest State is that of a watcher, which has old ones.
func TestFirstStateHasTheHighestCheckpoints(t *testing.T) {
	claim := func(next uint64) *State {
		c := Claim{Role: "in", Partition: "f", Number: 3, Gen: 9, Next: next, Position: []byte(strings.Repeat("x", int(next)))}
		p := Pipeline{Pipeline: topology.Pipeline{Name: "p"}, Claims: []Claim{c}}
		return &State{Index: 10 - next, LogID: 1, Term: 2, Pipelines: []Pipeline{p}}
	}
	old, newer := claim(5), claim(0)
	s := Recovered([]*State{newer, old}, "n1/a", 0)
	if c := s.Pipelines[0].Claims[0]; c.Next != 5 || string(c.Position) != "xxxxx" || s.Index != s.Began || s.Began < newer.Index+indexGap {
		t.Errorf("the first State is %+v", s)
	}
	if c := newer.Pipelines[0].Claims[0]; c.Next != 0 {
		t.Errorf("the State before it has changed: %+v", c)
	}
}

// A replica may have stored an epoch of the lost entries, and would refuse any lower one.
func TestRecoveredShardsOutrankLostEntries(t *testing.T) {
	l := copied(t)
	known, before := l.State, l.shard()
	l.change("drop b")
	s := Recovered([]*State{Recovered([]*State{known}, "b/a", 0)}, "b/b", 0)
	if sh := s.Pipelines[0].Shards[0]; sh.Epoch != s.Began || sh.Term != s.Began || known.Pipelines[0].Shards[0] != before {
		t.Errorf("the shard is %+v in a log that began at %d", sh, s.Began)
	}
	if s.Lacks(known.Index) || !s.Lacks(l.Index) || s.Lacks(s.Gaps[0].Before) {
		t.Errorf("the gaps are %v, of a log that was known up to %d", s.Gaps, known.Index)
	}
}
