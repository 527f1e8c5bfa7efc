package main

import (
	"fmt"

	"weir/node/api"
	"weir/node/spec"
)

// This file is pure.

// plannedNode is one process that `up` runs.
type plannedNode struct {
	ID   string
	Role string // "" = none: a member that may vote
}

// planNodes lists the nodes of a pipeline on one machine: `nodes` of each role, taps first. Then it adds nodes without a role until
// there are enough good voters. A good voter serves no role, or a program's role that has another node, so its death stops no role.
func planNodes(f *spec.File, voters int) []plannedNode {
	var taps, rest []plannedNode
	good := 0
	taken := make(map[string]bool)
	for _, name := range f.Pipeline.Graph.Roles() {
		role := f.Roles[name]
		if role.Tap != nil && role.Tap.Put {
			continue // any node is asked
		}
		n := max(role.Nodes, 1)
		for i := range n {
			node := plannedNode{ID: fmt.Sprintf("%s-%d", name, i+1), Role: name}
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
			nodes = append(nodes, plannedNode{ID: id})
			good++
		}
	}
	return nodes
}

// refusedRole returns an error if all planned nodes of a role refuse to run it. No other node will come.
func refusedRole(f *spec.File, nodes []api.Node) error {
	for _, name := range f.Pipeline.Graph.Roles() {
		var whys []string
		for _, n := range nodes {
			if why, ok := n.NotRunning[f.Pipeline.Name+"/"+name]; ok {
				whys = append(whys, why)
			}
		}
		if len(whys) >= max(f.Roles[name].Nodes, 1) {
			return &exitError{exitConfig, fmt.Errorf("role %s cannot run: %s", name, whys[0])}
		}
	}
	return nil
}
