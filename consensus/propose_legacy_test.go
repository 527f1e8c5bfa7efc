package consensus

import (
	"context"
	"encoding/json"
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

func TestLegacyNodesRestrictCommands(t *testing.T) {
	tap := func(r topology.Role) topology.Pipeline {
		r.Name, r.Kind = "in", topology.KindTap
		return topology.Pipeline{Name: "p", Roles: []topology.Role{r}}
	}
	s := stateAfter(t, state.Admit(testNode(1, "in")), state.Create(tap(topology.Role{Records: "line"})))
	old := []topology.NodeID{"n1"}
	c := &Consensus{state: s, firstReleaseNodes: func(context.Context, *state.State) []topology.NodeID { return old }}
	const upgrade = "node n1 runs a release that does not support this"
	for _, tt := range []struct {
		cmd     state.Command
		wantErr string
	}{
		{state.Remove("p", 1), upgrade},
		{state.GiveUp("n2", 1), upgrade},
		{state.Grant(state.Token{Name: "t"}), upgrade},
		{state.Create(jobsPipeline()), upgrade},
		{state.Apply(tap(topology.Role{Records: "line", CSV: true}), 1), upgrade},
		{state.Apply(tap(topology.Role{Records: "block"}), 1), "cannot have records: block"},
	} {
		if _, err := c.adaptForLegacyNodes(t.Context(), tt.cmd); !matchesRejection(err, tt.wantErr) {
			t.Errorf("%s: %v, want %q", tt.cmd.Kind, err, tt.wantErr)
		}
	}
	// Release 0.1.0 would accept the changed record framing, and create a new version of the pipeline for it.
	cmd, err := c.adaptForLegacyNodes(t.Context(), state.Apply(tap(topology.Role{Records: "block", AnyRecords: true}), 1))
	if b, _ := json.Marshal(cmd.Pipeline.Roles); err != nil || string(b) != `[{"name":"in","kind":"tap","records":"line"}]` {
		t.Errorf("proposes roles %s, %v", b, err)
	}
	old = nil
	if _, err := c.adaptForLegacyNodes(t.Context(), state.Remove("p", 1)); err != nil {
		t.Errorf("without a node of the first release: %v", err)
	}
}
