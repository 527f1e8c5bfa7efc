package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/sim/check"
	"weir/sim/load"
	"weir/topology"
)

// This file is pure. It says which nodes there are, and which roles each one serves.

// placed is a node that may serve several roles.
type placed struct {
	name  string
	roles []string
	line  int // of its statement; 0 = the text only counts the nodes
}

const (
	// bareName takes the place of the role in the names of nodes without one.
	bareName = "bare"
	// sharedName does so in the names of nodes that share the roles.
	sharedName = "node"
)

// node reads "NAME [roles ROLE...]".
func (p *parser) node(words []string) error {
	if len(words) != 1 && (len(words) < 3 || words[1] != "roles") {
		return errors.New("want: node NAME roles ROLE..., or node NAME for one without a role")
	}
	n := placed{name: words[0], roles: words[min(2, len(words)):], line: p.line}
	switch err := topology.CheckName(n.name); {
	case err != nil:
		return fmt.Errorf("node %s: %w", n.name, err)
	case slices.Contains(p.s.allNames(), n.name):
		return fmt.Errorf("node %s is described twice", n.name)
	case len(p.s.placed) == nodesMax:
		return fmt.Errorf("more than %d nodes", nodesMax)
	}
	p.s.placed = append(p.s.placed, n)
	return nil
}

// checkPlaced checks the node statements against the graph and the number of nodes.
func (p *parser) checkPlaced() error {
	roles := p.s.Graph.Roles()
	taken := slices.Concat(roles, classes, []string{"random", "for", "on", "behind"})
	for _, n := range p.s.placed {
		p.line = n.line
		if slices.Contains(taken, n.name) {
			return fmt.Errorf("node %s: that word has another meaning in steps, so choose another name", n.name)
		}
		for i, role := range n.roles {
			if !slices.Contains(roles, role) {
				return unknown("role", role, roles...)
			}
			if slices.Contains(n.roles[:i], role) {
				return fmt.Errorf("node %s names role %s twice", n.name, role)
			}
		}
	}
	p.line = 0
	for i := range p.bare {
		p.s.placed = append(p.s.placed, placed{name: nodeName(bareName, i+1)})
	}
	if p.nodes > 0 && p.nodes != len(p.s.placed) {
		return fmt.Errorf("nodes %d: the text describes %d, so leave the number out", p.nodes, len(p.s.placed))
	}
	return nil
}

// share spreads the roles over so many nodes. Roles that keep nothing run on all of them. The others have as many nodes as they ask for,
// and take them in turn.
func (s *Scenario) share(nodes int) {
	for i := range nodes {
		s.placed = append(s.placed, placed{name: nodeName(sharedName, i+1)})
	}
	next := 0
	for _, r := range s.Roles {
		if s.aggregateOf(r) != "" {
			continue
		}
		count := min(cmp.Or(r.Nodes, nodes), nodes)
		aggregates := slices.ContainsFunc(s.Roles, func(total load.Role) bool { return s.aggregateOf(total) == r.Name })
		if r.Kind == topology.KindGo && !aggregates {
			count = nodes
		}
		for range count {
			n := &s.placed[next%nodes]
			n.roles = append(n.roles, r.Name)
			next++
		}
	}
}

// aggregateOf returns the aggregate whose partial sums a role adds up; "" = it is no such role.
func (s *Scenario) aggregateOf(r load.Role) string {
	in := s.Graph.In(r.Name)
	if r.Kind == topology.KindWhole && len(in) == 1 && r.Name == in[0].From+"-total" {
		return in[0].From
	}
	return ""
}

// countPlaced sets the number of nodes of each role. The total of an aggregate runs on nodes of the aggregate, as in a real cluster.
func (s *Scenario) countPlaced() error {
	tagged := 0
	for i := range s.Roles {
		r := &s.Roles[i]
		if of := s.aggregateOf(*r); of != "" && s.nodeNames(r.Name) == nil {
			for k, n := range s.placed {
				if slices.Contains(n.roles, of) && len(s.nodeNames(r.Name)) < max(r.Nodes, 1) {
					s.placed[k].roles = append(n.roles, r.Name)
				}
			}
		}
		r.Nodes = len(s.nodeNames(r.Name))
		if r.Nodes == 0 {
			return fmt.Errorf("no node serves role %s: add it to the roles of one", r.Name)
		}
		tagged += min(r.Tagged, 1)
	}
	if tagged > 1 {
		return errors.New("where nodes share roles, only one role can be tagged")
	}
	s.Bare = len(s.nodeNames(bareName))
	return nil
}

// Placement returns a node statement for each node, or "" if each node has one role and is named after it.
func (s *Scenario) Placement() string {
	var b strings.Builder
	for _, n := range s.placed {
		b.WriteString("node " + n.name)
		if len(n.roles) > 0 {
			b.WriteString(" roles " + strings.Join(n.roles, " "))
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// nodeNames lists the names of the nodes of a role, or of those without one.
func (s *Scenario) nodeNames(role string) (names []string) {
	if s.placed != nil {
		for _, n := range s.placed {
			if slices.Contains(n.roles, role) || role == bareName && len(n.roles) == 0 {
				names = append(names, n.name)
			}
		}
		return names
	}
	n := roleIn(s.Roles, role).Nodes
	if role == bareName {
		n = s.Bare
	}
	for i := range n {
		names = append(names, nodeName(role, i+1))
	}
	return names
}

// nodeName returns the name of the nth node of a role, from 1.
func nodeName(role string, n int) string { return role + "-" + strconv.Itoa(n) }

// allNames lists the names of all nodes.
func (s *Scenario) allNames() (names []string) {
	if s.placed != nil {
		for _, n := range s.placed {
			names = append(names, n.name)
		}
		return names
	}
	for _, r := range s.Roles {
		names = append(names, s.nodeNames(r.Name)...)
	}
	return append(names, s.nodeNames(bareName)...)
}

// rolesOf lists the roles of a node.
func (s *Scenario) rolesOf(name string) []string {
	for _, n := range slices.Concat(s.placed, s.fresh) {
		if n.name == name {
			return n.roles
		}
	}
	if role := check.RoleOf(name); role != bareName {
		return []string{role}
	}
	return nil
}

// resolve returns the node that a word such as work-2 means: the second one of that role, whatever its name. Other words stay.
func (s *Scenario) resolve(word string) string {
	names, n := s.nodeNames(check.RoleOf(word)), check.NumberOf(word)
	if n < 1 || n > len(names) || slices.Contains(s.allNames(), word) || slices.Contains(s.Graph.Roles(), word) {
		return word
	}
	return names[n-1]
}

// orphaned lists the roles that cannot work without these nodes. A whole role needs all of its nodes, or all but one if its state has
// a copy. Any other role needs one.
func (s *Scenario) orphaned(gone ...string) (roles []string) {
	for _, r := range s.Roles {
		left := slices.DeleteFunc(s.nodeNames(r.Name), func(name string) bool { return slices.Contains(gone, name) })
		spare := 0
		if s.Real != nil && s.Real.Copied(r.Name) {
			spare = 1
		}
		if len(left) == 0 || r.Kind == topology.KindWhole && len(left)+spare < r.Nodes {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// hindered lists the roles of a node that a step hinders: those that its targets name, or else all.
func (s *Scenario) hindered(st step, name string) (roles []string) {
	all := s.rolesOf(name)
	for _, t := range st.act.groups[0] {
		if t.word == name {
			return all
		}
		isRole := slices.Contains(s.Graph.Roles(), t.word)
		for _, role := range all {
			named := role == t.word || !isRole && classOf(roleIn(s.Roles, role).Kind) == t.word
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
