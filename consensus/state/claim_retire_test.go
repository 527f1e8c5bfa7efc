package state

import (
	"encoding/json"
	"fmt"
	"testing"

	"weir/internal/formatversion"
	"weir/internal/tier"
	"weir/topology"
)

// readerNode returns an incarnation of node n, which serves tap a.
func readerNode(boot uint64) topology.Node {
	return topology.Node{ID: "n", Boot: boot, Roles: []string{"a"}}
}

// stateWithRetiredClaim returns a State in which node n read partition x up to record 5, was declared lost, and had its
// claim retired.
func stateWithRetiredClaim(t *testing.T) *State {
	s := applyExpecting(t, &State{}, applyWithTaps("a", "b"), nil)
	s = applyExpecting(t, s, Admit(readerNode(1)), nil)
	s = applyExpecting(t, s, claimsCmd(Claim{Role: "a", Partition: "x", Holder: "n", Boot: 1, Gen: 7}), nil)
	c := s.Pipelines[0].Claims[0]
	s = applyExpecting(t, s, Checkpoints(checkpointAt(c.Number, 7, 5, "five")), nil)
	if s = applyExpecting(t, s, Retire("p", c), nil); len(s.Pipelines[0].Claims) != 1 {
		t.Fatal("the partition of a living node is retired")
	}
	s = applyExpecting(t, s, GiveUp("n", 1), nil)
	s = applyExpecting(t, s, Retire("p", c), nil)
	if p := s.Pipelines[0]; len(p.Claims) != 0 || len(p.Retired.Claims) != 1 || s.FeatureVersion != formatversion.RetiredPartitions {
		t.Fatalf("claims %+v, retired %+v, rules %d", p.Claims, p.Retired, s.FeatureVersion)
	}
	return s
}

func TestRetiredPartitionIsRevived(t *testing.T) {
	idle := readerNode(2)
	idle.Roles = nil
	for _, tt := range []struct {
		name    string
		cmd     Command
		revived bool
	}{
		{"its node starts again", Admit(readerNode(2)), true},
		{"a node of that name has other roles", Admit(idle), false},
		{"another node of its machine claims it", claimsCmd(Claim{Role: "a", Partition: "x", Holder: "m", Boot: 1, Gen: 8}), true},
		{"its node claims another path", claimsCmd(Claim{Role: "a", Partition: "y", Holder: "n", Boot: 2, Gen: 8}), true},
		{"the start that was given up claims it", claimsCmd(Claim{Role: "a", Partition: "x", Holder: "n", Boot: 1, Gen: 8}), false},
	} {
		p := applyExpecting(t, stateWithRetiredClaim(t), tt.cmd, nil).Pipelines[0]
		c, known := p.Claim("a", "x")
		if known != tt.revived || known != p.Retired.IsZero() || known && (c.Gen != 7 || c.Next != 5 || string(c.Position) != "five") {
			t.Errorf("%s: claims %+v, retired %+v", tt.name, p.Claims, p.Retired)
		}
	}
}

func TestRetiredPartitionIsDroppedWithItsTap(t *testing.T) {
	for _, tap := range []string{"a", "b"} {
		edit := applyWithTaps(tap)
		edit.At = 1
		if p := applyExpecting(t, stateWithRetiredClaim(t), edit, nil).Pipelines[0]; p.Retired.IsZero() != (tap == "b") {
			t.Errorf("with only the tap %s: %+v", tap, p.Retired)
		}
	}
}

// An observer (a non-voting node) receives no routine checkpoints, but must retire a claim at the same position.
func TestObserverRetiresAtSamePosition(t *testing.T) {
	observer := applyExpecting(t, &State{}, applyWithTaps("a"), nil)
	observer = applyExpecting(t, observer, claimsCmd(Claim{Role: "a", Partition: "x", Shared: true, Holder: "n", Gen: 7}), nil)
	c := observer.Pipelines[0].Claims[0]
	voter := applyExpecting(t, observer, Checkpoints(checkpointAt(c.Number, 7, 5, "five")), nil)
	command, _ := json.Marshal(Retire("p", c))
	e := &Entry{Index: voter.Index + 1, Command: command}
	voter, _, _ = Next(voter, e)
	observer, _, _ = Next(observer, e)
	if retired := observer.Pipelines[0].Retired.Claims; voter.Hash() != observer.Hash() || len(retired) != 1 || retired[0].Next != 5 {
		t.Errorf("the watcher has %+v, the voter %+v", retired, voter.Pipelines[0].Retired)
	}
}

func TestRetiredPartitionsCountAgainstNoLimit(t *testing.T) {
	tier.Slow(t)
	const rounds = 2
	s := applyExpecting(t, &State{}, applyWithTaps("a"), nil)
	for round := range rounds {
		all := make([]Claim, maxClaims)
		for i := range all {
			all[i] = Claim{Role: "a", Partition: fmt.Sprintf("%d/%04d", round, i), Shared: true}
		}
		s = applyExpecting(t, s, claimsCmd(all[0]), nil)
		s.Pipelines[0].Claims = all // claiming each one would take seconds
		s = applyExpecting(t, s, Retire("p", all...), nil)
	}
	r := s.Pipelines[0].Retired
	if claimsSize(r.Claims) > maxRetiredBytes || len(r.Claims)+r.Forgotten != rounds*maxClaims || r.Claims[len(r.Claims)-1].Partition != "1/4095" {
		t.Errorf("%d retired claims have %d bytes, and %d are forgotten", len(r.Claims), claimsSize(r.Claims), r.Forgotten)
	}
}
