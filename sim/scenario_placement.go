package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/topology"
)

// This file decides which nodes a scenario has, and which roles each one serves. By default every node has one role
// and is named after it, as in work-1. Otherwise Scenario.placement lists the nodes, either because the scenario's script
// has "node" statements, or because there are so few nodes that each must serve several roles. A node without any role is
// called bare. All functions are pure.

// nodeSpec describes a node that may serve several roles.
type nodeSpec struct {
	name  string
	roles []string
	line  int // the line of its "node" statement; 0 if the node was generated
}

const (
	// noRoleName takes the place of the role in the names of nodes without a role, as in bare-1.
	noRoleName = "bare"
	// sharedNodePrefix takes the place of the role in the names of generated nodes that serve several roles, as in node-1.
	sharedNodePrefix = "node"
)

// parseNode parses the arguments of "node NAME [roles ROLE...]".
func (p *scenarioParser) parseNode(words []string) error {
	if len(words) != 1 && (len(words) < 3 || words[1] != "roles") {
		return errors.New("expected: node NAME roles ROLE..., or node NAME for one without a role")
	}
	n := nodeSpec{name: words[0], roles: words[min(2, len(words)):], line: p.line}
	switch err := topology.CheckName(n.name); {
	case err != nil:
		return fmt.Errorf("node %s: %w", n.name, err)
	case slices.Contains(p.s.allNames(), n.name):
		return fmt.Errorf("node %s is described twice", n.name)
	case len(p.s.placement) == maxNodes:
		return fmt.Errorf("more than %d nodes", maxNodes)
	}
	p.s.placement = append(p.s.placement, n)
	return nil
}

// validateAndAddBareNodes validates the "node" statements against the graph, and adds the p.bare nodes without a role that
// the script requests. If the script also gives a total number of nodes, p.nodes, the result must have that many.
func (p *scenarioParser) validateAndAddBareNodes() error {
	roles := p.s.Graph.Roles()
	// A node must not be named like a role, a class of nodes such as "sink", or a keyword of the script.
	reserved := slices.Concat(roles, nodeClasses, []string{"random", "for", "on", "behind"})
	for _, n := range p.s.placement {
		p.line = n.line
		if slices.Contains(reserved, n.name) {
			return fmt.Errorf("node %s: that word has another meaning in steps, so choose another name", n.name)
		}
		for i, role := range n.roles {
			if !slices.Contains(roles, role) {
				return unknownWordError("role", role, roles...)
			}
			if slices.Contains(n.roles[:i], role) {
				return fmt.Errorf("node %s names role %s twice", n.name, role)
			}
		}
	}
	p.line = 0
	for i := range p.bare {
		p.s.placement = append(p.s.placement, nodeSpec{name: nodeName(noRoleName, i+1)})
	}
	if p.nodes > 0 && p.nodes != len(p.s.placement) {
		return fmt.Errorf("nodes %d: the text describes %d, so leave the number out", p.nodes, len(p.s.placement))
	}
	return nil
}

// spreadRoles creates the given number of nodes, and distributes the roles over them. A stateless role between the taps and
// the sinks runs on all nodes. Every other role gets as many nodes as it requests, assigned round-robin.
func (s *Scenario) spreadRoles(nodes int) {
	for i := range nodes {
		s.placement = append(s.placement, nodeSpec{name: nodeName(sharedNodePrefix, i+1)})
	}
	next := 0
	for _, r := range s.Roles {
		if s.aggregateCombinedBy(r) != "" {
			continue // placeTotalsAndCountNodes places this role.
		}
		count := min(cmp.Or(r.Nodes, nodes), nodes)
		isAggregate := slices.ContainsFunc(s.Roles, func(other load.Role) bool { return s.aggregateCombinedBy(other) == r.Name })
		if r.Kind == topology.KindGo && !isAggregate { // The simulator runs its stateless roles as Go handlers.
			count = nodes
		}
		for range count {
			n := &s.placement[next%nodes]
			n.roles = append(n.roles, r.Name)
			next++
		}
	}
}

// aggregateCombinedBy returns the name of the aggregate whose total r computes, or "" if r is not such a role. The plan
// splits an aggregate into two roles. The first keeps the name, and computes partial results. The second, NAME-total,
// combines those into the total.
func (s *Scenario) aggregateCombinedBy(r load.Role) string {
	in := s.Graph.In(r.Name)
	if r.Kind == topology.KindWhole && len(in) == 1 && r.Name == in[0].From+"-total" {
		return in[0].From
	}
	return ""
}

// placeTotalsAndCountNodes places each role that computes the total of an aggregate on nodes of that aggregate, as in a real
// cluster, unless it has nodes already. It then sets the node count of each role from the placement.
func (s *Scenario) placeTotalsAndCountNodes() error {
	tagged := 0
	for i := range s.Roles {
		r := &s.Roles[i]
		if aggregate := s.aggregateCombinedBy(*r); aggregate != "" && s.nodeNames(r.Name) == nil {
			for k, n := range s.placement {
				if slices.Contains(n.roles, aggregate) && len(s.nodeNames(r.Name)) < max(r.Nodes, 1) {
					s.placement[k].roles = append(n.roles, r.Name)
				}
			}
		}
		r.Nodes = len(s.nodeNames(r.Name))
		if r.Nodes == 0 {
			return fmt.Errorf("no node serves role %s: add it to the roles of one", r.Name)
		}
		tagged += min(r.Tagged, 1) // Tagged is nonzero if the role requires a node tag, and so runs only on the nodes that have it
	}
	if tagged > 1 {
		return errors.New("where nodes share roles, only one role can be tagged")
	}
	s.Bare = len(s.nodeNames(noRoleName)) // the number of nodes without a role
	return nil
}

// Placement returns a "node" statement for each node, or "" if each node has one role and is named after it.
func (s *Scenario) Placement() string {
	var b strings.Builder
	for _, n := range s.placement {
		b.WriteString("node " + n.name)
		if len(n.roles) > 0 {
			b.WriteString(" roles " + strings.Join(n.roles, " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// nodeNames returns the names of the nodes of a role. For noRoleName, it returns the nodes without a role.
func (s *Scenario) nodeNames(role string) (names []string) {
	if s.placement != nil {
		for _, n := range s.placement {
			if slices.Contains(n.roles, role) || role == noRoleName && len(n.roles) == 0 {
				names = append(names, n.name)
			}
		}
		return names
	}
	n := findRole(s.Roles, role).Nodes
	if role == noRoleName {
		n = s.Bare
	}
	for i := range n {
		names = append(names, nodeName(role, i+1))
	}
	return names
}

// nodeName returns the name of the nth node of a role, counting from 1.
func nodeName(role string, n int) string { return role + "-" + strconv.Itoa(n) }

// allNames returns the names of all nodes that exist at the start of a run.
func (s *Scenario) allNames() (names []string) {
	if s.placement != nil {
		for _, n := range s.placement {
			names = append(names, n.name)
		}
		return names
	}
	for _, r := range s.Roles {
		names = append(names, s.nodeNames(r.Name)...)
	}
	return append(names, s.nodeNames(noRoleName)...)
}

// rolesOf returns the roles of the named node, which may be one that has replaced a destroyed node during the run.
func (s *Scenario) rolesOf(name string) []string {
	for _, n := range slices.Concat(s.placement, s.replacements) {
		if n.name == name {
			return n.roles
		}
	}
	if role := check.RoleOf(name); role != noRoleName {
		return []string{role}
	}
	return nil
}

// resolveNodeName translates a word such as work-2 into the name of the second node that serves the role work. If nodes
// serve several roles, that may be a name such as node-3. Other words are returned unchanged.
func (s *Scenario) resolveNodeName(word string) string {
	names, n := s.nodeNames(check.RoleOf(word)), check.NumberOf(word)
	if n < 1 || n > len(names) || slices.Contains(s.allNames(), word) || slices.Contains(s.Graph.Roles(), word) {
		return word
	}
	return names[n-1]
}

// rolesDisabledBy returns the roles that cannot work without the lost nodes. A whole-input role (mode: whole) needs all
// of its nodes, or all but one if its state is replicated. Any other role needs one node.
func (s *Scenario) rolesDisabledBy(lost ...string) (roles []string) {
	for _, r := range s.Roles {
		left := slices.DeleteFunc(s.nodeNames(r.Name), func(name string) bool { return slices.Contains(lost, name) })
		toleratedLosses := 0
		// s.Real is the user's pipeline, if the scenario runs one. Copied reports whether the role's state is replicated.
		if s.Real != nil && s.Real.Copied(r.Name) {
			toleratedLosses = 1
		}
		if len(left) == 0 || r.Kind == topology.KindWhole && len(left)+toleratedLosses < r.Nodes {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// affectedRoles returns the roles of the named node that a fault in the scenario's script stalls, slows or breaks. A fault
// has targets, each with a selector: the name of a node, of a role, or of a class of roles. The affected roles are those
// that a selector matches, or all of the node's roles if the node itself is named or no role matches.
func (s *Scenario) affectedRoles(fault scenarioStep, node string) (roles []string) {
	all := s.rolesOf(node)
	for _, target := range fault.action.groups[0] { // A network fault has a group of targets for each side, and other faults have only one.
		if target.selector == node {
			return all
		}
		isRole := slices.Contains(s.Graph.Roles(), target.selector)
		for _, role := range all {
			// The classes of roles are tap, worker and sink.
			named := role == target.selector || !isRole && classOf(findRole(s.Roles, role).Kind) == target.selector
			if named && !slices.Contains(roles, role) {
				roles = append(roles, role)
			}
		}
	}
	if roles == nil {
		return all
	}
	return roles
}
