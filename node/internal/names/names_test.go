package names

import (
	"testing"

	"weir/consensus/state"
	"weir/topology"
)

// The error lists a node only once, even if it is both in the roster and among the extra names.
func TestNoNodeListsEachNodeOnce(t *testing.T) {
	s := &state.State{Roster: []topology.Node{{ID: "b-1"}, {ID: "a-1"}}}
	const want = "there is no node nobody; choose from: a-1, b-1, c-1"
	if err := NoNode(s, "nobody", "b-1", "c-1", "a-1", "b-1"); err.Error() != want {
		t.Errorf("got %v, want %s", err, want)
	}
}
