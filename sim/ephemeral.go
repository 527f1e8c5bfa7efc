package sim

import (
	"errors"
	"fmt"
	"slices"
)

// This file has the statement ephemeral.

const wordEphemeral = "ephemeral"

// ephemeral reads "NODES". They are named by themselves, by a role or by its class.
func (p *parser) ephemeral(words []string) error {
	if len(words) == 0 {
		return errors.New("want: ephemeral NODES, as in: ephemeral work")
	}
	known := slices.Concat(p.s.allNames(), p.s.Graph.Roles(), []string{"worker", "tap", "sink"})
	for _, word := range words {
		word = p.s.resolve(word)
		switch {
		case !slices.Contains(known, word):
			return unknown("node", word, known...)
		case word == p.s.firstNode():
			return fmt.Errorf("%s begins the cluster, so it cannot be ephemeral", word)
		}
		p.s.ephemeral = append(p.s.ephemeral, word)
	}
	return nil
}

// firstNode returns the name of the node whose first start begins the cluster. Operators begin with a node without a role.
func (s *Scenario) firstNode() string {
	names := s.allNames()
	if last := names[len(names)-1]; len(s.rolesOf(last)) == 0 {
		return last
	}
	return names[0]
}

// isEphemeral reports whether a node is started with --ephemeral. A role or a class includes the nodes that are added, but not the first node.
func (s *Scenario) isEphemeral(name string) bool {
	named := func(role string) bool {
		return slices.Contains(s.ephemeral, role) || slices.Contains(s.ephemeral, classOf(roleIn(s.Roles, role).Kind))
	}
	return slices.Contains(s.ephemeral, name) || name != s.firstNode() && slices.ContainsFunc(s.rolesOf(name), named)
}

// ephemerals returns the names of the ephemeral members.
func (c *cluster) ephemerals() (names []string) {
	for _, m := range c.members {
		if m.ephemeral {
			names = append(names, m.name)
		}
	}
	return names
}
