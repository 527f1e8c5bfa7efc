package admin

import (
	"strings"
	"testing"

	"weir/topology"
)

func TestInitRejectsEphemeralNode(t *testing.T) {
	a := new(Admin)
	a.cfg.Self = topology.Node{ID: "spot", Tags: []string{topology.TagEphemeral}}
	_, err := a.Init(t.Context())
	if err == nil || !strings.Contains(err.Error(), "node spot is ephemeral") {
		t.Errorf("got %v, want a refusal", err)
	}
}
