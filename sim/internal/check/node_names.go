package check

import (
	"slices"
	"strconv"
	"strings"

	"weir/topology"
)

// A simulated node is named ROLE-NUMBER, as in work-1. On its first start, its ID equals its name. A node without a
// disk gets a new ID on each later start: work-1.2, work-1.3.

// RoleOf returns the role in a node's name: "work" for work-1.
func RoleOf(name string) string {
	if i := strings.LastIndexByte(name, '-'); i > 0 {
		return name[:i]
	}
	return name
}

// NumberOf returns the number in a node's name: 1 for work-1.
func NumberOf(name string) int {
	n, _ := strconv.Atoi(name[min(len(RoleOf(name))+1, len(name)):]) // the simulator generated the name
	return n
}

// NameOf returns a node's name, which is its ID without the start count: "work-1" for work-1.3.
func NameOf(id topology.NodeID) string {
	name, _, _ := strings.Cut(string(id), ".")
	return name
}

// nodeNumber returns the index of a node among the nodes of a role, starting at 1. It returns 0 if the node does not
// serve the role. An Expect describes the simulated pipeline, and what the checkers expect of its run.
func (x *Expect) nodeNumber(role string, id topology.NodeID) int {
	name := NameOf(id)
	// x.Nodes lists the names of the nodes of each role. If it is nil, every node is named after its role, and the index is
	// the number in the name.
	if x.Nodes == nil && RoleOf(name) == role {
		return max(NumberOf(name), 1)
	}
	return 1 + slices.Index(x.Nodes[role], name)
}

// receivesLate reports whether a node serves a role downstream of a lossy edge. The tap does not wait for acks from
// there, so a record may arrive late: after the low-water mark has passed it.
func (x *Expect) receivesLate(id topology.NodeID) bool {
	for role, late := range x.Late {
		if late && x.nodeNumber(role, id) > 0 {
			return true
		}
	}
	return false
}
