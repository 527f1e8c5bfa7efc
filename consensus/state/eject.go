package state

import (
	"slices"

	"weir/topology"
)

// A node that is ejected from a role owns none of its slots, and does not keep its order. It still serves the role.

const (
	// kindEject has the pipeline in Name, the role in Role and the node in Nodes. Left says that the node withdraws.
	kindEject Kind = "eject"
	// kindReinstate has the pipeline in Name, and the Index of the ejection in At.
	kindReinstate Kind = "reinstate"

	// rulesEject is the first version of the rules that has ejections.
	rulesEject = 2
)

// Ejection is a node whose slots of a role have moved to the role's other nodes. It ends when the node restarts.
type Ejection struct {
	Role  string          `json:"role"`
	Node  topology.NodeID `json:"node"`
	Boot  uint64          `json:"boot"`
	Index uint64          `json:"index"` // of the entry that ejected it

	// Withdrawn says that the role does not run on the node, so no link leads there.
	Withdrawn bool `json:"withdrawn,omitempty"`
}

// Eject ejects a node from a role, if State.MayEject allows it. It raises the rules, so all nodes must know RulesQueue.
func Eject(pipeline, role string, n topology.Node) Command {
	return Command{Version: commandVersion, Kind: kindEject, Name: pipeline, Role: role, Nodes: []topology.Node{{ID: n.ID, Boot: n.Boot}}}
}

// Withdraw is Eject for a node that cannot run the role at all.
func Withdraw(pipeline, role string, n topology.Node) Command {
	c := Eject(pipeline, role, n)
	c.Left = true
	return c
}

// Reinstate ends an ejection. It has no effect on a later one.
func Reinstate(pipeline string, e Ejection) Command {
	return Command{Version: commandVersion, Kind: kindReinstate, Name: pipeline, At: e.Index}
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

// MayEject reports whether a node could own slots of a role now, and another node could take them.
func (s *State) MayEject(pipeline, role string, id topology.NodeID) bool {
	p, _ := s.Pipeline(pipeline)
	r, has := p.Whole().Role(role)
	if takers := p.Takers(role); len(takers) > 1 {
		return slices.Contains(takers, id)
	}
	if _, ejected := p.Ejection(role, id); ejected || !has || r.Kind.Reads() {
		return false
	}
	nodes := p.eligible(role, s.Roster)
	return len(nodes) > 1 && slices.ContainsFunc(nodes, func(n topology.Node) bool { return n.ID == id })
}

// eligible returns the nodes that may own slots of a role. These are the ejected ones only if the role has no others.
func (p Pipeline) eligible(role string, roster []topology.Node) []topology.Node {
	whole := p.Whole()
	var healthy, ejected []topology.Node
	for _, n := range roster {
		if !whole.ServedBy(n, role) {
			continue
		}
		if _, out := p.Ejection(role, n.ID); out {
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

// eject carries out Eject.
func (s *State) eject(c Command) error {
	for _, n := range c.Nodes {
		if known, _ := s.Node(n.ID); known.Boot == n.Boot && s.MayEject(c.Name, c.Role, n.ID) {
			p := s.editPipeline(c.Name)
			p.Ejected = append(slices.Clone(p.Ejected), Ejection{c.Role, n.ID, n.Boot, s.Index, c.Left})
			s.Epoch++
		}
	}
	return s.raise(rulesEject) // An older program could not apply this entry, even if it had no effect.
}

// reinstate carries out Reinstate.
func (s *State) reinstate(c Command) {
	p, _ := s.Pipeline(c.Name)
	if s.endEjections(p, func(e Ejection) bool { return e.Index == c.At }) {
		s.Epoch++
	}
}

// pruneEjections ends the ejections of nodes that have restarted or gone, and those from roles that have gone.
func (s *State) pruneEjections() {
	for _, p := range s.Pipelines {
		s.endEjections(p, func(e Ejection) bool {
			n, _ := s.Node(e.Node)
			_, has := p.Whole().Role(e.Role)
			return n.Boot != e.Boot || !has
		})
	}
}

// endEjections removes the ejections that are over, and reports whether there were any.
func (s *State) endEjections(p Pipeline, over func(Ejection) bool) bool {
	if !slices.ContainsFunc(p.Ejected, over) {
		return false
	}
	s.editPipeline(p.Name).Ejected = slices.DeleteFunc(slices.Clone(p.Ejected), over)
	return true
}
