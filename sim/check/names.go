package check

import (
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
