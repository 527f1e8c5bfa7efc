package runner

import (
	"context"
	"slices"
	"testing"

	"weir/consensus"
	"weir/topology"
)

// A node keeps no role of a removed pipeline once the role has ended.
func TestRolesOfRemovedPipelinesAreDropped(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	rn := &Runner{roles: make(map[Key]*roleRun), adopted: make(map[Key]adoption)}
	for key, ended := range map[Key]bool{{"kept", "ended"}: true, {"removed", "ended"}: true, {"removed", "closing"}: false} {
		rn.roles[key] = &roleRun{key: key, ctx: ctx, ended: make(chan struct{})}
		rn.adopted[key] = adoption{}
		if ended {
			close(rn.roles[key].ended)
		}
	}
	rn.forget(&consensus.State{Pipelines: []consensus.Pipeline{{Pipeline: topology.Pipeline{Name: "kept"}}}})
	var got []Key
	for _, rr := range rn.all() {
		got = append(got, rr.key)
	}
	if want := []Key{{"kept", "ended"}, {"removed", "closing"}}; !slices.Equal(got, want) || len(rn.adopted) != len(want) {
		t.Errorf("it keeps %v and %d adoptions, want %v", got, len(rn.adopted), want)
	}
}
