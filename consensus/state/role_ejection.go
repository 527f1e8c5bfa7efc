package state

import (
	"slices"

	"weir/internal/formatversion"
	"weir/topology"
)

// Ejection steers the keyed records of a role away from an unhealthy node. A sender that finds the node unhealthy
// proposes Eject, and the node itself proposes Reinstate once it has recovered.
//
// An ejected node still serves the role, but owns none of its slots (the hash buckets of record keys), and is not
// chosen to run an ordered role. The last eligible node of a role is never ejected.

const (
	// kindEjectNode uses the fields Name (the pipeline), Role and Nodes of a Command. It also borrows the flag Left, which
	// in an eviction says that a node left voluntarily. Here the flag marks a withdrawal: the node cannot run the role at
	// all.
	kindEjectNode Kind = "eject"
	// kindReinstateNode uses Command.Name for the pipeline, and Command.At for the log index of the ejection to end.
	kindReinstateNode Kind = "reinstate"
)

// Ejection records that a node's slots in a role have moved to the role's other nodes. It ends at the latest when the
// node restarts.
type Ejection struct {
	Role  string          `json:"role"`
	Node  topology.NodeID `json:"node"`
	Boot  uint64          `json:"boot"`  // incarnation of Node
	Index uint64          `json:"index"` // index of the entry that ejected the node

	// Withdrawn means that the role does not run on the node at all, so no link leads to it.
	Withdrawn bool `json:"withdrawn,omitempty"`
}

// Eject returns a command that ejects a node from a role, if State.MayEject allows it. Applying it raises the
// cluster's feature version.
func Eject(pipeline, role string, n topology.Node) Command {
	return Command{Version: commandVersion, Kind: kindEjectNode, Name: pipeline, Role: role, Nodes: []topology.Node{{ID: n.ID, Boot: n.Boot}}}
}

// Withdraw is like Eject, for a node that cannot run the role at all.
func Withdraw(pipeline, role string, n topology.Node) Command {
	c := Eject(pipeline, role, n)
	c.Left = true // becomes Ejection.Withdrawn
	return c
}

// Reinstate returns a command that ends the ejection e. It has no effect on a later ejection of the same node.
func Reinstate(pipeline string, e Ejection) Command {
	return Command{Version: commandVersion, Kind: kindReinstateNode, Name: pipeline, At: e.Index}
}

// Ejection returns the ejection of a node from a role, if there is one.
func (p Pipeline) Ejection(role string, id topology.NodeID) (Ejection, bool) {
	for _, e := range p.Ejected {
		if e.Role == role && e.Node == id {
			return e, true
		}
	}
	return Ejection{}, false
}

// MayEject reports whether a node is currently eligible to own slots of a role, and another node could take them over.
func (s *State) MayEject(pipeline, role string, id topology.NodeID) bool {
	p, _ := s.Pipeline(pipeline)
	r, exists := p.WithDraining().Role(role)
	// A role with shards can be owned only by nodes that can accept a replica, because they are neither draining nor
	// ejected. If at least two hosts are eligible, any one of them can be spared.
	if hosts := p.EligibleHosts(role); len(hosts) > 1 {
		return slices.Contains(hosts, id)
	}
	// Taps and whole-input roles read their own input. They have no slots to move, since their nodes get work by claiming
	// partitions.
	if _, ejected := p.Ejection(role, id); ejected || !exists || r.Kind.IsSource() {
		return false
	}
	nodes := p.eligibleNodes(role, s.Roster)
	return len(nodes) > 1 && slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == id })
}

// eligibleNodes returns the nodes that may own slots of a role: those that serve it and are not ejected. If all of
// them are ejected, it returns the ejected ones.
func (p Pipeline) eligibleNodes(role string, roster []topology.Node) []topology.Node {
	full := p.WithDraining() // includes the removed roles that still drain
	var healthy, ejected []topology.Node
	for _, n := range roster {
		if !full.ServedBy(n, role) {
			continue
		}
		if _, isEjected := p.Ejection(role, n.ID); isEjected {
			ejected = append(ejected, n)
		} else {
			healthy = append(healthy, n)
		}
	}
	if len(healthy) == 0 {
		return ejected
	}
	return healthy
}

func (s *State) applyEject(c Command) error {
	for _, n := range c.Nodes {
		if current, _ := s.Node(n.ID); current.Boot == n.Boot && s.MayEject(c.Name, c.Role, n.ID) {
			p := s.mutablePipeline(c.Name)
			p.Ejected = append(slices.Clone(p.Ejected), Ejection{c.Role, n.ID, n.Boot, s.Index, c.Left})
			s.Epoch++
		}
	}
	// Raise the feature version even if nothing was ejected. The log contains this entry in either case, so nodes of
	// older releases, which could not apply it, must be kept out of the cluster.
	return s.raiseFeatureVersion(formatversion.Ejections)
}

func (s *State) applyReinstate(c Command) {
	p, _ := s.Pipeline(c.Name)
	if s.removeEjections(p, func(e Ejection) bool { return e.Index == c.At }) {
		s.Epoch++
	}
}

// pruneEjections removes the ejections of nodes that have restarted or left the roster, and those from deleted roles.
func (s *State) pruneEjections() {
	for _, p := range s.Pipelines {
		s.removeEjections(p, func(e Ejection) bool {
			n, _ := s.Node(e.Node)
			_, exists := p.WithDraining().Role(e.Role)
			return n.Boot != e.Boot || !exists
		})
	}
}

// removeEjections removes the matching ejections from a pipeline, and reports whether there were any.
func (s *State) removeEjections(p Pipeline, match func(Ejection) bool) bool {
	if !slices.ContainsFunc(p.Ejected, match) {
		return false
	}
	s.mutablePipeline(p.Name).Ejected = slices.DeleteFunc(slices.Clone(p.Ejected), match)
	return true
}
