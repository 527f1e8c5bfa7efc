package state

import (
	"fmt"
	"slices"
	"testing"

	"weir/topology"
)

func TestEjection(t *testing.T) {
	node := func(id topology.NodeID, boot uint64) topology.Node {
		return topology.Node{ID: id, Boot: boot, Roles: []string{"work"}}
	}
	eject := func(id topology.NodeID) Command { return Eject("p", "work", node(id, 1)) }
	const firstIndex = 13 // Three entries come before those of a case.
	back := Reinstate("p", Ejection{Index: firstIndex})
	for name, c := range map[string]struct {
		log            []Command
		owners, keeper string
	}{
		"all are healthy":        {nil, "[a b c]", "[a]"},
		"one is ejected":         {[]Command{eject("a")}, "[b c]", "[b]"},
		"it returns":             {[]Command{eject("a"), eject("a"), back}, "[a b c]", "[b]"},
		"a return comes late":    {[]Command{eject("a"), back, eject("a"), back}, "[b c]", "[b]"},
		"the next is sick too":   {[]Command{eject("a"), back, eject("b")}, "[a c]", "[c]"},
		"it restarts":            {[]Command{eject("a"), Admit(node("a", 2))}, "[a b c]", "[b]"},
		"an ejection comes late": {[]Command{Admit(node("a", 2)), eject("a")}, "[a b c]", "[a]"},
		"the last one stays":     {[]Command{eject("a"), eject("b"), eject("c")}, "[c]", "[c]"},
		"the others go":          {[]Command{eject("a"), Evict(false, "b", "c")}, "[a]", "[a]"},
	} {
		for gather, want := range map[topology.Gather]string{"": c.owners, topology.GatherOrder: c.keeper} {
			p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "work", Kind: topology.KindEach, Gather: gather}}}
			s, _ := applied(t, append([]Command{Raise(RulesNow), Create(p), Admit(node("a", 1), node("b", 1), node("c", 1))}, c.log...)...)
			owners := s.Pipelines[0].OwnersOf("work", s.Roster)[:]
			slices.Sort(owners)
			if got := fmt.Sprint(slices.Compact(owners)); got != want {
				t.Errorf("%s, gather %q: the owners are %s, want %s", name, gather, got, want)
			}
			if raised := s.Version == VersionFirst+rulesEject; raised != (c.log != nil) {
				t.Errorf("%s: the State has version %d", name, s.Version)
			}
		}
	}
}
