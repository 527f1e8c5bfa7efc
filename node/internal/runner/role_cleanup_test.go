package runner

import (
	"context"
	"slices"
	"testing"

	"weir/consensus/state"
	"weir/internal/roleconfig"
	"weir/topology"
)

// The runner deletes a role of a removed pipeline once that role has exited.
func TestRolesOfRemovedPipelinesAreDropped(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	rn := &Runner{roles: make(map[roleconfig.Key]*roleRunner), settings: make(map[roleconfig.Key]settingsSnapshots)}
	for key, ended := range map[roleconfig.Key]bool{{Pipeline: "kept", Role: "ended"}: true, {Pipeline: "removed", Role: "ended"}: true, {Pipeline: "removed", Role: "closing"}: false} {
		rn.roles[key] = &roleRunner{key: key, ctx: ctx, exited: make(chan struct{})}
		rn.settings[key] = settingsSnapshots{}
		if ended {
			close(rn.roles[key].exited)
		}
	}
	rn.cleanUpRemoved(&state.State{Pipelines: []state.Pipeline{{Pipeline: topology.Pipeline{Name: "kept"}}}})
	var got []roleconfig.Key
	for _, rr := range rn.allRoles() {
		got = append(got, rr.key)
	}
	if want := []roleconfig.Key{{Pipeline: "kept", Role: "ended"}, {Pipeline: "removed", Role: "closing"}}; !slices.Equal(got, want) || len(rn.settings) != len(want) {
		t.Errorf("it keeps %v and %d adoptions, want %v", got, len(rn.settings), want)
	}
}
