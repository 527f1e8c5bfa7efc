package netpaths

import (
	"slices"
	"strings"
	"testing"

	"weir/topology"
)

// Each letter is a node, and each word of separated is a pair without a direct path.
func TestDirectGroup(t *testing.T) {
	ids := func(letters string) (list []topology.NodeID) {
		for _, letter := range letters {
			list = append(list, topology.NodeID(letter))
		}
		return list
	}
	for _, c := range []struct{ name, candidates, voters, separated, want string }{
		{"too few nodes", "axy", "axy", "xy", ""},
		{"one vote moves", "abxy", "axy", "xy", "abx"},
		{"new nodes move no vote", "abcxyz", "abc", "ax ay az", "abc"},
		{"a voter that reaches nobody", "abcx", "x", "xa xb xc", "abc"},
		{"a node that cannot vote", "abc", "abc", "xa ax", "abc"},
	} {
		indirect := make(map[topology.NodeID][]topology.NodeID)
		for word := range strings.FieldsSeq(c.separated) {
			pair := ids(word)
			indirect[pair[0]] = append(indirect[pair[0]], pair[1])
		}
		got := DirectGroup(ids(c.candidates), ids(c.voters), indirect, 3)
		if slices.Sort(got); !slices.Equal(got, ids(c.want)) {
			t.Errorf("%s: got %v, want %s", c.name, got, c.want)
		}
	}
}
