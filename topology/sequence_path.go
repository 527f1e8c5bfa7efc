package topology

import (
	"cmp"
	"slices"
	"strings"
)

// An assembling role waits for related records before it processes them. There are two kinds of such roles:
//
//   - A merge joins the copies of a record that an upstream role, its fork, sent down several branches.
//   - An ordered role restores the order in which a tap read its records.
//
// On its way to an assembling role, a record may be copied or turned into several outputs. Each resulting record
// therefore carries a sequence path (a "trail" in exported names), which gives its position among all descendants
// of its source record or fork. From these paths, the assembling role can tell when it has received a complete set.
//
// This file determines which edges need sequence paths, and rejects graphs in which an assembling role would wait
// forever.

// Assembly selects which records a role waits for.
type Assembly string

// The assembly modes.
const (
	AssemblyParts Assembly = "parts" // a merge: waits for the parts from all branches of a fork
	AssemblyOrder Assembly = "order" // an ordered role: waits for all records that the tap read earlier
)

// SequencePath holds an edge's settings for the sequence paths of its records. The zero value means that the records need no
// sequence path. That is the case if the edge leads to no assembling role. A merge does not count as long as the records
// have yet to reach its fork.
type SequencePath struct {
	// The outbound edges of a role that lead to a common assembling role form an edge group. The records that leave through
	// the edges of one group are numbered together in their sequence paths. ForkPath is the number of this edge's group,
	// from 1.
	ForkPath int `json:"way"`
	// For names the assembling roles that wait for this edge's records, separated by spaces. It omits a merge whose fork is
	// the role at which the edge starts. For identifies the group by names, so it stays the same if the pipeline file lists
	// the edges in another order, whereas ForkPath may change.
	For string `json:"for,omitempty"`
	// Fork is set if the edge starts at the fork of a merge, and is one of the branches that lead to that merge.
	Fork bool `json:"fork,omitempty"`
}

// SequencePaths returns the sequence path settings for the outbound edges of a role. Edges that need no sequence path are
// omitted.
func (p Pipeline) SequencePaths(role string) map[Edge]SequencePath {
	paths := make(map[Edge]SequencePath)
	if p.hasAssemblers() {
		index := p.Index()
		addSequencePaths(paths, role, index.Out(role), p.findAssemblers(index))
	}
	return paths
}

// AllSequencePaths returns the combined SequencePaths of all roles. It costs little more than a single call of
// SequencePaths.
func (p Pipeline) AllSequencePaths() map[Edge]SequencePath {
	paths, index := make(map[Edge]SequencePath), p.Index()
	assemblers := p.findAssemblers(index)
	for role, edges := range index.out {
		addSequencePaths(paths, role, edges, assemblers)
	}
	return paths
}

// addSequencePaths adds the settings for edges, the outbound edges of a role, to paths.
func addSequencePaths(paths map[Edge]SequencePath, role string, edges []Edge, assemblers []assembler) {
	// A group is identified by the first assembling role that it feeds. That is sufficient because validateEdgeGroups
	// ensures that all edges of a group feed the same assembling roles.
	groupNumbers := make(map[string]int)
	for _, e := range edges {
		var t SequencePath
		for _, a := range assemblers {
			if !a.isFedBy(e) {
				continue
			}
			if t.ForkPath == 0 {
				if groupNumbers[a.Name] == 0 {
					groupNumbers[a.Name] = len(groupNumbers) + 1
				}
				t.ForkPath = groupNumbers[a.Name]
			}
			if a.forkRole == role {
				t.Fork = true
			} else {
				t.For = strings.TrimSpace(t.For + " " + a.Name)
			}
		}
		if t.ForkPath > 0 {
			paths[e] = t
		}
	}
}

// assembler describes an assembling role, and the part of the graph from which it collects records.
type assembler struct {
	Role
	// forkRole is, for a merge, the last role through which all of its records pass (its immediate dominator). It is
	// empty if there is no such role, and for an ordered role.
	forkRole string
	// upstreamKinds holds the name and kind of each role on the paths from the fork to a merge, or from the taps to an
	// ordered role. It includes the fork or the taps.
	upstreamKinds map[string]Kind
}

// isFedBy reports whether the records of an edge, or their descendants, reach the assembling role. They do not if
// they first terminate at a sink or at a role with "mode: whole".
func (a assembler) isFedBy(e Edge) bool {
	if _, fromUpstream := a.upstreamKinds[e.From]; !fromUpstream {
		return false
	}
	toKind, toUpstream := a.upstreamKinds[e.To]
	return e.To == a.Name || toUpstream && !toKind.IsDestination()
}

// hasAssemblers reports whether the pipeline has any merge or ordered role.
func (p Pipeline) hasAssemblers() bool {
	return slices.ContainsFunc(p.Roles, func(r Role) bool { return r.Assembly != "" })
}

// findAssemblers returns the pipeline's assembling roles. The graph must be acyclic.
//
// For each one, it searches upstream in reverse topological order. The fork of a merge is the role at which the
// frontier of that search first narrows to a single role.
func (p Pipeline) findAssemblers(index *Index) (assemblers []assembler) {
	if !p.hasAssemblers() {
		return nil
	}
	// assignColumns numbers the roles as the columns of a left-to-right drawing, so every edge leads to a higher number.
	column := assignColumns(p.Graph, index)
	reverseOrder := p.Graph.Roles() // sorted so that each role follows all roles downstream of it
	slices.SortStableFunc(reverseOrder, func(a, b string) int { return cmp.Compare(column[b], column[a]) })
	for _, r := range p.Roles {
		if r.Assembly == "" {
			continue
		}
		a := assembler{Role: r, upstreamKinds: make(map[string]Kind)}
		// frontier counts the roles that have been found, but whose inputs have not been followed. A tap stays in this count
		// for good. If the search reaches a tap by a path that bypasses some role, the count therefore cannot be 1 at that role,
		// and it is not taken for the fork.
		frontier := 0
		addInputs := func(role string) {
			for _, e := range index.In(role) {
				if _, seen := a.upstreamKinds[e.From]; !seen {
					a.upstreamKinds[e.From] = index.kinds[e.From]
					frontier++
				}
			}
		}
		addInputs(r.Name)
		for _, role := range reverseOrder {
			if _, found := a.upstreamKinds[role]; !found {
				continue
			}
			if frontier == 1 && r.Assembly == AssemblyParts {
				a.forkRole = role
				break
			}
			// Records originate at a source, so the search goes no further.
			if !index.kinds[role].IsSource() {
				frontier--
				addInputs(role)
			}
		}
		assemblers = append(assemblers, a)
	}
	return assemblers
}

// Limits on assembling roles.
const (
	// maxAssemblers is the limit per pipeline. Forks may be nested, and a sequence path stores the depth in five bits.
	maxAssemblers = 31
	// maxBranches is the limit per fork. It bounds memory, since each branch may hold its own copy of 128 KiB of records.
	maxBranches = 64
)

// validateAssemblers checks that each assembling role will receive all the records that it waits for. The rest of
// the pipeline must be valid.
func (p Pipeline) validateAssemblers(problems *Problems, index *Index) {
	assemblers := p.findAssemblers(index)
	if n := len(assemblers); n > maxAssemblers {
		problems.add("", "%d roles merge or keep an order, at most %d are allowed", n, maxAssemblers)
		return
	}
	for _, a := range assemblers {
		switch {
		case a.Assembly != AssemblyParts && a.Assembly != AssemblyOrder:
			problems.add(a.Name, "role %s has the invalid Gather value %q: it must be parts or order", a.Name, a.Assembly)
		case a.Kind == KindTap || a.Kind.IsDestination() && a.Assembly == AssemblyParts: // a sink or whole-input role cannot merge
			problems.add(a.Name, "role %s is a %s and cannot have Gather set to %s", a.Name, a.Kind, a.Assembly)
		case a.Assembly == AssemblyParts:
			p.validateFork(problems, a)
		}
		// Keys lists the keyed edges. weir itself routes the records on an edge into an assembling role, so that related ones
		// reach the same node. Such an edge therefore cannot have a key from the user.
		for _, k := range p.Keys {
			if k.To == a.Name {
				problems.add(a.Name, "the edge %s has a key, but what role %s waits for comes to one node anyway: remove the key", k.Edge, a.Name)
			}
		}
		for _, inner := range assemblers {
			if _, found := a.upstreamKinds[inner.Name]; found && a.Assembly == AssemblyParts && inner.Assembly == AssemblyOrder && inner.Name != a.forkRole {
				problems.add(inner.Name, "role %s keeps an order between %s and %s, where records split up and are merged: "+
					"move order to a role after %s", inner.Name, a.forkRole, a.Name, a.Name)
			}
		}
	}
	if len(*problems) == 0 {
		p.validateEdgeGroups(problems, index, assemblers)
		p.validateForkNesting(problems, index, assemblers)
		p.validateSplits(problems, index, assemblers)
	}
}

// validateFork checks that a merge has a fork, and that this fork copies each record to several branches.
func (p Pipeline) validateFork(problems *Problems, merge assembler) {
	var branches []Edge
	for _, e := range p.Graph.Out(merge.forkRole) {
		if merge.isFedBy(e) {
			branches = append(branches, e)
		}
	}
	fork, _ := p.Role(merge.forkRole)
	wholeInputIdx := slices.IndexFunc(p.Roles, func(r Role) bool { return merge.upstreamKinds[r.Name] == KindWhole })
	switch {
	case merge.forkRole == "" && wholeInputIdx >= 0:
		problems.add(merge.Name, "merge %s has no fork: role %s has mode: whole, so its lines belong to no record before it; put it before the fork",
			merge.Name, p.Roles[wholeInputIdx].Name)
	case merge.forkRole == "":
		problems.add(merge.Name, "merge %s has no fork: its records come from several taps, and no role gets them all; "+
			"let the taps lead to one role, and that role to the branches", merge.Name)
	case len(branches) == 1:
		problems.add(merge.Name, "merge %s has no fork: only %s leads to it; let one role send to several, and let these lead to %s",
			merge.Name, branches[0].Source(), merge.Name)
	case len(branches) > maxBranches:
		problems.add(merge.Name, "merge %s has %d branches from %s, at most %d are allowed: fork and merge in two stages",
			merge.Name, len(branches), merge.forkRole, maxBranches)
	case fork.Send == SendSplit:
		problems.add(merge.forkRole, "role %s has send: split, so merge %s never gets two parts of a record: remove send: split", merge.forkRole, merge.Name)
	}
	for _, e := range branches {
		if e.Port != branches[0].Port {
			problems.add(merge.forkRole, "%s and %s lead to merge %s, but no record leaves by both: let one of them lead to all branches",
				branches[0].Source(), e.Source(), merge.Name)
			return
		}
	}
}

// validateEdgeGroups checks that all edges of a group feed the same assembling roles. The records that leave
// through a group are numbered together, so an assembling role would wait forever for one that bypassed it.
func (p Pipeline) validateEdgeGroups(problems *Problems, index *Index, assemblers []assembler) {
	for _, role := range p.Graph.Roles() {
		edges := index.Out(role)
		for _, a := range assemblers {
			group := slices.DeleteFunc(slices.Clone(edges), func(e Edge) bool { return !a.isFedBy(e) })
			if len(group) < 2 {
				continue
			}
			for _, other := range assemblers {
				validateEdgeGroup(problems, role, group, a, other)
			}
		}
	}
}

// validateEdgeGroup checks one edge group of role, which consists of the edges that feed the assembling role a. Either
// all of these edges must feed the assembling role other too, or none of them.
func validateEdgeGroup(problems *Problems, role string, edges []Edge, a, other assembler) {
	feeding := slices.IndexFunc(edges, other.isFedBy)
	bypassing := slices.IndexFunc(edges, func(e Edge) bool { return !other.isFedBy(e) })
	switch {
	case feeding < 0 || bypassing < 0:
	case other.forkRole == role:
		problems.add(role, "%s leads to %s, but %s leads past it to %s: put one role between %s and the branches of %s",
			edges[feeding], other.Name, edges[bypassing], a.Name, role, other.Name)
	default:
		problems.add(role, "%s leads to %s, but %s leads past it to %s: let both edges lead to %s",
			edges[feeding], other.Name, edges[bypassing], a.Name, other.Name)
	}
}

// validateForkNesting checks that forks and merges nest properly. If a fork lies between an assembling role and
// that role's own fork or tap, its branches must be merged before they reach the assembling role.
func (p Pipeline) validateForkNesting(problems *Problems, index *Index, assemblers []assembler) {
	forks := make(map[string]string) // by the name of the merge
	for _, a := range assemblers {
		forks[a.Name] = a.forkRole
	}
	for _, outer := range assemblers {
		for _, inner := range assemblers {
			if inner.forkRole == "" || !outer.collectsFrom(inner.forkRole) {
				continue
			}
			// Search downstream from the inner fork, without passing through any of its merges.
			roles, found := []string{inner.forkRole}, make(map[string]bool)
			for i := 0; i < len(roles) && !found[outer.Name]; i++ {
				for _, e := range index.Out(roles[i]) {
					// Leave the inner fork (i == 0) only by the branches of the inner merge.
					if !found[e.To] && outer.isFedBy(e) && (i > 0 || inner.isFedBy(e)) && forks[e.To] != inner.forkRole {
						roles, found[e.To] = append(roles, e.To), true
					}
				}
			}
			switch {
			case !found[outer.Name]:
			case outer.Assembly == AssemblyOrder:
				problems.add(inner.forkRole, "role %s keeps an order, and the branches from %s to merge %s lead to it past the merge: "+
					"remove the order, or let only %[3]s lead to %[1]s", outer.Name, inner.forkRole, inner.Name)
			default:
				problems.add(inner.forkRole, "the branches from %s to merge %s also lead past it to %s: let only %s lead to %s",
					inner.forkRole, inner.Name, outer.Name, inner.Name, outer.Name)
			}
		}
	}
}

// validateSplits checks the roles with "send: split", which send each record over just one of their edges. An
// assembling role must receive either all or none of such a role's records, whichever edge they take. An edge directly
// into the assembling role is implicitly keyed, so that related records reach the same node. It therefore cannot be one
// of the alternatives of a split.
func (p Pipeline) validateSplits(problems *Problems, index *Index, assemblers []assembler) {
	for _, a := range assemblers {
		for _, r := range p.Roles {
			if r.Send != SendSplit {
				continue
			}
			edges, feeding, direct := make(map[string]int), make(map[string]int), make(map[string]bool) // by port
			for _, e := range index.Out(r.Name) {
				edges[e.Port]++
				if a.isFedBy(e) {
					feeding[e.Port]++
					direct[e.Port] = direct[e.Port] || e.To == a.Name
				}
			}
			for port, n := range feeding {
				if edges[port] > 1 && (direct[port] || n < edges[port]) {
					problems.add(r.Name, "role %s has send: split, and %s waits for all its records: let each of its edges lead to a role before %s",
						r.Name, a.Name, a.Name)
					return
				}
			}
		}
	}
}

// ForkOf returns the fork of a merge, which is the role whose copies it joins. It returns "" if role is not a
// merge.
func (p Pipeline) ForkOf(role string) string {
	for _, a := range p.findAssemblers(p.Index()) {
		if a.Name == role {
			return a.forkRole
		}
	}
	return ""
}

// MergeOf returns the first result of MergesOf, or "" if there is none.
func (p Pipeline) MergeOf(role string) string { return append(p.MergesOf(role), "")[0] }

// MergesOf returns the merges that a role belongs to. A role belongs to a merge if it is that merge, or lies between the
// merge and its fork.
func (p Pipeline) MergesOf(role string) (merges []string) {
	for _, a := range p.findAssemblers(p.Index()) {
		if a.Assembly == AssemblyParts && (a.Name == role || a.collectsFrom(role)) {
			merges = append(merges, a.Name)
		}
	}
	return merges
}

// collectsFrom reports whether a role lies between the assembling role and its fork or taps. The fork itself is
// excluded, and the taps are included.
func (a assembler) collectsFrom(role string) bool {
	_, isUpstream := a.upstreamKinds[role]
	return isUpstream && role != a.forkRole
}
