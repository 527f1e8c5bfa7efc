package sim

import (
	"errors"
	"fmt"
	"slices"
)

// This file implements the scenario statement "ephemeral", which starts some nodes with --ephemeral. Such nodes never
// become voters.

const keywordEphemeral = "ephemeral"

// parseEphemeral parses the words that follow "ephemeral", and adds them to p.s, the scenario being built. Each word
// names a node, a role, or a class of roles. The classes are "tap", "sink" and "worker", which stands for the roles that
// process records in between.
func (p *scenarioParser) parseEphemeral(words []string) error {
	if len(words) == 0 {
		return errors.New("expected: ephemeral NODES, as in: ephemeral work")
	}
	known := slices.Concat(p.s.allNames(), p.s.Graph.Roles(), []string{"worker", "tap", "sink"})
	for _, word := range words {
		word = p.s.resolveNodeName(word)
		switch {
		case !slices.Contains(known, word):
			return unknownWordError("node", word, known...)
		case word == p.s.bootstrapNode():
			return fmt.Errorf("%s creates the cluster, so it cannot be ephemeral", word)
		}
		p.s.ephemeral = append(p.s.ephemeral, word)
	}
	return nil
}

// bootstrapNode returns the name of the node whose first start creates the cluster. It prefers a node without a role,
// as the administrator of a real cluster would.
func (s *Scenario) bootstrapNode() string {
	names := s.allNames()
	if last := names[len(names)-1]; len(s.rolesOf(last)) == 0 {
		return last
	}
	return names[0]
}

// isEphemeral reports whether the named node is started with --ephemeral. If the statement names a role or a class, it
// covers all nodes of those roles, including the ones that are added during the run, but never the bootstrap node.
func (s *Scenario) isEphemeral(name string) bool {
	isEphemeralRole := func(role string) bool {
		return slices.Contains(s.ephemeral, role) || slices.Contains(s.ephemeral, classOf(findRole(s.Roles, role).Kind))
	}
	return slices.Contains(s.ephemeral, name) || name != s.bootstrapNode() && slices.ContainsFunc(s.rolesOf(name), isEphemeralRole)
}

// ephemeralNames returns the names of the cluster's ephemeral nodes.
func (c *simCluster) ephemeralNames() (names []string) {
	for _, m := range c.members { // all simulated nodes
		if m.ephemeral {
			names = append(names, m.name)
		}
	}
	return names
}
