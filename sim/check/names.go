package check

import (
	"slices"
	"strconv"
	"strings"

	"weir/topology"
)

// A simulated node is called ROLE-NUMBER, as in work-1. Without a disk it gets a new ID at each start from the
// second on: work-1.2, work-1.3.

// RoleOf returns the role in a node's name.
func RoleOf(name string) string {
	if i := strings.LastIndexByte(name, '-'); i > 0 {
		return name[:i]
	}
	return name
}

// NumberOf returns the number in a node's name.
func NumberOf(name string) int {
	n, _ := strconv.Atoi(name[min(len(RoleOf(name))+1, len(name)):]) // the simulator made the name
	return n
}

// NameOf returns a node's name: its ID without the count of starts.
func NameOf(id topology.NodeID) string {
	name, _, _ := strings.Cut(string(id), ".")
	return name
}

// number returns the place of a node among those of a role, from 1; 0 = it does not serve the role.
func (x *Expect) number(role string, id topology.NodeID) int {
	name := NameOf(id)
	if x.Nodes == nil && RoleOf(name) == role {
		return max(NumberOf(name), 1)
	}
	return 1 + slices.Index(x.Nodes[role], name)
}

// late reports whether a node serves a role to which records come late.
func (x *Expect) late(id topology.NodeID) bool {
	for role, late := range x.Late {
		if late && x.number(role, id) > 0 {
			return true
		}
	}
	return false
}
