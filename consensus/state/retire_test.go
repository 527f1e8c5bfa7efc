package state

import (
	"encoding/json"
	"fmt"
	"testing"

	"weir/internal/tier"
	"weir/topology"
)

// reader returns the node n, which serves the tap a.
func reader(boot uint64) topology.Node {
	return topology.Node{ID: "n", Boot: boot, Roles: []string{"a"}}
}

// withRetired returns a State in which the node n has read x up to record 5, and was given up.
func withRetired(t *testing.T) *State {
	s := carriedOut(t, &State{}, tapped("a", "b"), nil)
	s = carriedOut(t, s, Admit(reader(1)), nil)
	s = carriedOut(t, s, claims(Claim{Role: "a", Partition: "x", Holder: "n", Boot: 1, Gen: 7}), nil)
	c := s.Pipelines[0].Claims[0]
	s = carriedOut(t, s, Checkpoints(mark(c.Number, 7, 5, "five")), nil)
	if s = carriedOut(t, s, Retire("p", c), nil); len(s.Pipelines[0].Claims) != 1 {
		t.Fatal("the partition of a living node is retired")
	}
	s = carriedOut(t, s, GiveUp("n", 1), nil)
	s = carriedOut(t, s, Retire("p", c), nil)
	if p := s.Pipelines[0]; len(p.Claims) != 0 || len(p.Retired.Claims) != 1 || s.Rules != rulesRetire {
		t.Fatalf("claims %+v, retired %+v, rules %d", p.Claims, p.Retired, s.Rules)
	}
	return s
}

func TestRetiredPartitionReturns(t *testing.T) {
	idle := reader(2)
	idle.Roles = nil
	for _, tt := range []struct {
		name    string
		cmd     Command
		returns bool
	}{
		{"its node starts again", Admit(reader(2)), true},
		{"a node of that name has other roles", Admit(idle), false},
		{"another node of its machine claims it", claims(Claim{Role: "a", Partition: "x", Holder: "m", Boot: 1, Gen: 8}), true},
		{"its node claims another path", claims(Claim{Role: "a", Partition: "y", Holder: "n", Boot: 2, Gen: 8}), true},
		{"the start that was given up claims it", claims(Claim{Role: "a", Partition: "x", Holder: "n", Boot: 1, Gen: 8}), false},
	} {
		p := carriedOut(t, withRetired(t), tt.cmd, nil).Pipelines[0]
		c, known := p.Claim("a", "x")
		if known != tt.returns || known != p.Retired.IsZero() || known && (c.Gen != 7 || c.Next != 5 || string(c.Position) != "five") {
			t.Errorf("%s: claims %+v, retired %+v", tt.name, p.Claims, p.Retired)
		}
	}
}

func TestRetiredPartitionEndsWithItsTap(t *testing.T) {
	for _, tap := range []string{"a", "b"} {
		edit := tapped(tap)
		edit.At = 1
		if p := carriedOut(t, withRetired(t), edit, nil).Pipelines[0]; p.Retired.IsZero() != (tap == "b") {
			t.Errorf("with only the tap %s: %+v", tap, p.Retired)
		}
	}
}

// A watcher gets no checkpoints, and must still keep the same positions.
func TestWatcherRetiresTheSame(t *testing.T) {
	watcher := carriedOut(t, &State{}, tapped("a"), nil)
	watcher = carriedOut(t, watcher, claims(Claim{Role: "a", Partition: "x", Shared: true, Holder: "n", Gen: 7}), nil)
	c := watcher.Pipelines[0].Claims[0]
	voter := carriedOut(t, watcher, Checkpoints(mark(c.Number, 7, 5, "five")), nil)
	command, _ := json.Marshal(Retire("p", c))
	e := &Entry{Index: voter.Index + 1, Command: command}
	voter, _, _ = Next(voter, e)
	watcher, _, _ = Next(watcher, e)
	if retired := watcher.Pipelines[0].Retired.Claims; voter.Hash() != watcher.Hash() || len(retired) != 1 || retired[0].Next != 5 {
		t.Errorf("the watcher has %+v, the voter %+v", retired, voter.Pipelines[0].Retired)
	}
}

func TestRetiredPartitionsCountAgainstNoLimit(t *testing.T) {
	tier.Slow(t)
	const rounds = 2
	s := carriedOut(t, &State{}, tapped("a"), nil)
	for round := range rounds {
		crowd := make([]Claim, claimsMax)
		for i := range crowd {
			crowd[i] = Claim{Role: "a", Partition: fmt.Sprintf("%d/%04d", round, i), Shared: true}
		}
		s = carriedOut(t, s, claims(crowd[0]), nil)
		s.Pipelines[0].Claims = crowd // A claim of each would take seconds.
		s = carriedOut(t, s, Retire("p", crowd...), nil)
	}
	r := s.Pipelines[0].Retired
	if sizeOf(r.Claims) > retiredBytesMax || len(r.Claims)+r.Forgotten != rounds*claimsMax || r.Claims[len(r.Claims)-1].Partition != "1/4095" {
		t.Errorf("%d retired claims have %d bytes, and %d are forgotten", len(r.Claims), sizeOf(r.Claims), r.Forgotten)
	}
}
