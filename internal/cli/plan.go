package cli

import (
	"fmt"
	"slices"
	"time"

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
		if role.Tap != nil && role.Tap.Put || role.IsTotal() {
			continue // any node is asked, or the nodes of the aggregate serve it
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

// refusalWait is how long a refusal must last. A node that has restarted judges its roles by its saved State until it has heard of a leader.
const refusalWait = 2 * time.Second

// refusal finds a role that all its planned nodes refuse to run. No other node will come for such a role.
type refusal struct {
	role  string // "" = none
	since time.Time
}

// check takes in a status, and returns an error once a refusal has lasted while the cluster had a quorum.
func (r *refusal) check(f *spec.File, plan []plannedNode, st api.Status, now time.Time) error {
	role, why := refusedRole(f, plan, st.Nodes)
	switch {
	case role == "" || !st.Quorum:
		r.role = ""
	case role != r.role:
		r.role, r.since = role, now
	case now.Sub(r.since) >= refusalWait:
		return &exitError{exitConfig, fmt.Errorf("role %s cannot run: %s", role, why)}
	}
	return nil
}

// refusedRole returns the first role that all its planned nodes refuse, and a reason. A node that has joined by hand, such as a
// standby, does not count.
func refusedRole(f *spec.File, plan []plannedNode, nodes []api.Node) (role, why string) {
	for _, name := range f.Pipeline.Graph.Roles() {
		var whys []string
		for _, n := range nodes {
			if why, ok := n.NotRunning[f.Pipeline.Name+"/"+name]; ok && slices.Contains(plan, plannedNode{n.ID, name}) {
				whys = append(whys, why)
			}
		}
		if len(whys) >= max(f.Roles[name].Nodes, 1) {
			return name, whys[0]
		}
	}
	return "", ""
}
