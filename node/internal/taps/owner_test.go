package taps

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestDecideOwner(t *testing.T) {
	const self, here, elsewhere = "m", "this machine", "another machine"
	peer := func(id topology.NodeID, site, owner string) InputReport {
		return InputReport{Node: id, Paths: "/in", Site: site, Owner: owner}
	}
	heldBy := func(id topology.NodeID) []state.Claim { return []state.Claim{{Holder: id}} }
	for name, c := range map[string]struct {
		previous string
		claims   []state.Claim
		peer     InputReport
		isSilent bool
		want     string
	}{
		"alone":                         {previous: self, want: self},
		"the same path elsewhere":       {previous: self, peer: peer("a", elsewhere, "a"), want: self},
		"another path here":             {previous: self, peer: InputReport{Node: "a", Paths: "/other", Site: here, Owner: "a"}, want: self},
		"the same input":                {previous: self, peer: peer("z", here, "z"), want: "z"},
		"a lower ID is choosing":        {previous: self, peer: peer("a", here, ""), want: ""},
		"a higher ID is choosing":       {previous: self, peer: peer("z", here, ""), want: self},
		"a node is silent":              {previous: self, isSilent: true, want: ""},
		"its own position":              {previous: self, claims: heldBy(self), peer: peer("a", here, "a"), isSilent: true, want: self},
		"a dead node's position":        {previous: "a", claims: heldBy("a"), want: "a"},
		"the pipeline has started over": {previous: "a", want: self},
		"a standby has moved":           {previous: "a", claims: heldBy("a"), peer: peer("a", elsewhere, "a"), want: self},
		"the first node has moved":      {previous: self, claims: heldBy("a"), peer: peer("a", elsewhere, self), want: "m.7"},
	} {
		facts := ownerFacts{
			self: peer(self, here, ""), ownName: self, boot: 7, previous: c.previous, claims: c.claims,
			peers: map[topology.NodeID]InputReport{c.peer.Node: c.peer}, mayHaveUnknownPeer: c.isSilent,
		}
		if got := decideOwner(facts); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
