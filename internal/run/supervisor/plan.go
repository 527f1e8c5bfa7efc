package supervisor

import (
	"fmt"

	"weir/internal/connector/kinds"
	"weir/node/spec"
)

// Node is one process that `up` runs.
type Node struct {
	ID   string
	Role string // "" = none: a member that may vote
}

// Plan lists the nodes of a pipeline on one machine: `nodes` of each role, taps first. Then it adds nodes without a role until
// there are enough good voters. A good voter serves no role, or a program's role that has another node, so its death stops no role.
func Plan(f *spec.File, voters int) []Node {
	var taps, rest []Node
	good := 0
	taken := make(map[string]bool)
	for _, name := range f.Pipeline.Graph.Roles() {
		role := f.Roles[name]
		if kinds.OfTap(role.Tap).Unserved || role.IsTotal() {
			continue // any node is asked, or the nodes of the aggregate serve it
		}
		n := max(role.Nodes, 1)
		for i := range n {
			node := Node{ID: fmt.Sprintf("%s-%d", name, i+1), Role: name}
			taken[node.ID] = true
			if role.Tap != nil {
				taps = append(taps, node)
			} else {
				rest = append(rest, node)
			}
		}
		if role.Tap == nil && role.Sink == nil && n > 1 {
			good += n
		}
	}
	nodes := append(taps, rest...)
	for i := 1; good < voters; i++ {
		if id := fmt.Sprintf("voter-%d", i); !taken[id] {
			nodes = append(nodes, Node{ID: id})
			good++
		}
	}
	return nodes
}
