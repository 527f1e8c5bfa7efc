package state

import (
	"fmt"
	"slices"
	"testing"

	"weir/internal/formatversion"
	"weir/topology"
)

// Each case checks which nodes own the slots of a plain role, and which node owns an ordered role.
func TestEjectionMovesSlots(t *testing.T) {
	node := func(id topology.NodeID, boot uint64) topology.Node {
		return topology.Node{ID: id, Boot: boot, Roles: []string{"work"}}
	}
	eject := func(id topology.NodeID) Command { return Eject("p", "work", node(id, 1)) }
	const firstIndex = 13 // three setup entries precede those of a case
	reinstate := Reinstate("p", Ejection{Index: firstIndex})
	for name, c := range map[string]struct {
		log                  []Command
		owners, orderedOwner string
	}{
		"all are healthy":        {nil, "[a b c]", "[a]"},
		"one is ejected":         {[]Command{eject("a")}, "[b c]", "[b]"},
		"it returns":             {[]Command{eject("a"), eject("a"), reinstate}, "[a b c]", "[b]"},
		"a return comes late":    {[]Command{eject("a"), reinstate, eject("a"), reinstate}, "[b c]", "[b]"},
		"the next is sick too":   {[]Command{eject("a"), reinstate, eject("b")}, "[a c]", "[c]"},
		"it restarts":            {[]Command{eject("a"), Admit(node("a", 2))}, "[a b c]", "[b]"},
		"an ejection comes late": {[]Command{Admit(node("a", 2)), eject("a")}, "[a b c]", "[a]"},
		"the last one stays":     {[]Command{eject("a"), eject("b"), eject("c")}, "[c]", "[c]"},
		"the others go":          {[]Command{eject("a"), Evict(false, "b", "c")}, "[a]", "[a]"},
	} {
		for mode, want := range map[topology.Assembly]string{"": c.owners, topology.AssemblyOrder: c.orderedOwner} {
			p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Kind: topology.KindEach, Assembly: mode}}}
			s, _ := applyAll(t, append([]Command{RaiseFeatureVersion(BaselineFeatureVersion), Create(p), Admit(node("a", 1), node("b", 1), node("c", 1))}, c.log...)...)
			owners := s.Pipelines[0].OwnersOf("work", s.Roster)[:]
			slices.Sort(owners)
			if got := fmt.Sprint(slices.Compact(owners)); got != want {
				t.Errorf("%s, gather %q: the owners are %s, want %s", name, mode, got, want)
			}
			if raised := s.Version == VersionFirst+formatversion.Ejections; raised != (c.log != nil) {
				t.Errorf("%s: the State has version %d", name, s.Version)
			}
		}
	}
}
