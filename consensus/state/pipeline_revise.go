package state

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// Revise computes the pipeline that would result from applying the definition p, without changing the State. It backs
// both the Apply command and its dry run. If p changes nothing, the Version stays the same.
//
// A pipeline can be updated while records flow, so Revise takes three steps:
//
//  1. It carries over the runtime state of the previous version, such as positions, shards and jobs.
//  2. It rejects changes that records in flight or stored state would not survive. The error says what to do instead.
//  3. It puts the removed roles and edges into Pipeline.Leaving, where they drain.
func (s *State) Revise(p topology.Pipeline) (Pipeline, error) {
	old, exists := s.Pipeline(p.Name)
	// Check that the cluster supports shipped files, if p has any. Also, if a command such as `weir run --join` has started
	// old for itself, check that p does not come from another node.
	if err := s.checkShipping(old, p); err != nil {
		return Pipeline{}, err
	}
	if old.Removed {
		return Pipeline{}, fmt.Errorf("pipeline %s is being removed: apply again when weir status no longer shows it", p.Name)
	}
	oldWithDraining := old.WithDraining()               // the old definition, including its draining roles and edges
	mayHaveRecords := s.hasServingNode(oldWithDraining) // records can be in flight only while some node serves a role
	// Where a role's framing cannot safely change, keep the old one or fail. s.Resumes reports whether the new version resumes
	// from the stored positions, instead of starting over.
	roles, err := preserveFraming(old, p, mayHaveRecords, s.Resumes(old))
	if err != nil {
		return Pipeline{}, err
	}
	// Keep the entries of CannotStart that still apply to p.
	p.Version, p.Roles, p.CannotStart = 1, roles, filterUnfit(old.CannotStart, p)
	// Drop the fields that the cluster's feature version does not include.
	if p = s.stripUnsupported(p); !exists {
		return Pipeline{Pipeline: p, Created: s.Index}, nil // Created is the index of this log entry
	}
	if old.Failed == nil && samePipeline(old.Pipeline, p) {
		// The fingerprint is not part of a version, so it is updated in place.
		old.PlanFingerprint = cmp.Or(p.PlanFingerprint, old.PlanFingerprint)
		return old, nil
	}
	p.Version = old.Version + 1
	next := Pipeline{Pipeline: p, Created: old.Created, Paused: old.Paused, PausedAt: old.PausedAt, RoleOwners: old.RoleOwners, Jobs: old.Jobs}
	next.Runs = old.runsForSchedule(p.Schedule) // the state of the scheduled runs
	if old.Failed == nil {
		next.Ejected = old.Ejected
	}
	if s.Resumes(old) {
		next.Opened, next.Claims = old.Opened, old.Claims // the output files that sinks have already truncated, and the taps' positions
		next.Retired = old.Retired                        // the claims on partitions whose input has disappeared
		next.Shards, next.Hosts = old.Shards, old.Hosts   // Hosts are the nodes that can hold shards
	}
	if err := next.checkShardCounts(); err != nil {
		return Pipeline{}, err
	}
	for _, role := range old.PausedRoles {
		if _, ok := p.Role(role); ok {
			next.PausedRoles = append(next.PausedRoles, role)
		}
	}
	for _, role := range old.Unfinished() { // whole-input roles that have not emitted all their results
		if r, _ := p.Role(role); r.Kind != topology.KindWhole {
			return Pipeline{}, reasoncode.Wrap(reasoncode.NeedsFromStart,
				unsafeErrorf("pipeline %s: role %s cannot be removed before its program has run over all lines, or these would be lost: "+
					"wait until the role is done, or start over with --from-start", p.Name, role))
		}
	}
	if !mayHaveRecords {
		next.Claims = pruneClaims(p, next.Claims)
		return next, nil // no record is in flight, so nothing has to drain
	}
	// From feature version 1 on, a failed pipeline may change its maximum record size.
	if old.Failed != nil && s.FeatureVersion >= 1 {
		oldWithDraining.RecordMax = p.RecordMax // no record is in flight, and the old limit may have caused the failure
	}
	if err := checkLiveUpdate(oldWithDraining, p); err != nil {
		return Pipeline{}, err
	}
	if err := checkAssemblers(old, p); err != nil {
		return Pipeline{}, unsafeErrorf("pipeline %s: %v, or %s", p.Name, err, restartHint)
	}
	for _, r := range p.Roles {
		// If a source role, such as a tap, was removed and is still draining, it cannot be added again yet.
		if r.Kind.IsSource() && old.IsLeaving(r.Name) {
			return Pipeline{}, fmt.Errorf("pipeline %s: role %s is still draining: apply again when weir status no longer shows it",
				p.Name, r.Name)
		}
	}
	next.Leaving = removedParts(oldWithDraining, p)
	pinOldBundles(next.Leaving.Roles, oldWithDraining)
	next.Leaving.Trails = removedSequencePaths(old, p) // the sequence path settings of the removed edges
	for _, e := range next.Leaving.Edges {
		if old.Closed(e) { // the edge had already stopped accepting records
			next.Leaving.Closed = append(next.Leaving.Closed, e)
		}
	}
	if err := next.WithDraining().Graph.Check(); err != nil {
		return Pipeline{}, unsafeErrorf("pipeline %s: the new edges and the removed ones form a cycle while records are in flight: "+
			"apply a file without the new ones first (%v)", p.Name, err)
	}
	return next, nil
}

// pinOldBundles makes draining roles keep the bundle of shipped files that they started with, because the new version's
// bundle may lack their programs.
func pinOldBundles(draining []topology.Role, before topology.Pipeline) {
	for i, r := range draining {
		if r.Spec != "" { // only a shipped role has a Spec, its definition from the pipeline file
			draining[i].Bundle = before.BundleOf(r)
		}
	}
}

// checkAssemblers returns an error if a role that remains in the pipeline would feed a different set of assembling
// roles (merges and ordered roles) than before. The records that the role holds already have sequence paths, which were
// computed for the old set. A merge that the role no longer feeds would wait for those records forever, and one that it
// newly feeds would receive them without their other parts.
func checkAssemblers(old Pipeline, p topology.Pipeline) error {
	oldWithDraining, before, after := old.WithDraining(), assemblersByRole(old.allSequencePaths()), assemblersByRole(p.AllSequencePaths())
	for _, r := range p.Roles {
		// Skip new roles, which hold no records. Also skip the roles in which records originate, because they give a record
		// its sequence path only when they send it.
		if _, existed := oldWithDraining.Role(r.Name); !existed || r.Kind.IsSource() {
			continue
		}
		oldSet, newSet := before[r.Name], after[r.Name]
		for _, assembler := range slices.Concat(oldSet, newSet) {
			switch {
			case !slices.Contains(newSet, assembler):
				return fmt.Errorf("role %[1]s may hold records that %[2]s waits for: give %[1]s another name", r.Name, assembler)
			case !slices.Contains(oldSet, assembler):
				return fmt.Errorf("role %[1]s may hold records that %[2]s cannot merge or put in order: give %[1]s another name", r.Name, assembler)
			}
		}
	}
	return nil
}

// assemblersByRole maps each role to the sorted names of the merges and ordered roles that wait for its records.
func assemblersByRole(paths map[topology.Edge]topology.SequencePath) map[string][]string {
	roles := make(map[string][]string)
	for e, path := range paths {
		roles[e.From] = append(roles[e.From], strings.Fields(path.For)...) // For lists the assembling roles that the edge leads to
	}
	for role, list := range roles {
		slices.Sort(list)
		roles[role] = slices.Compact(list)
	}
	return roles
}

// allSequencePaths returns the sequence path settings of all edges, which package topology calls trails. A sequence path
// is the ordering information that a record carries for a downstream merge or ordered role. Draining edges keep the
// settings that they had.
func (p Pipeline) allSequencePaths() map[topology.Edge]topology.SequencePath {
	paths := p.AllSequencePaths()
	for _, t := range p.Leaving.Trails {
		paths[t.Edge] = t.SequencePath
	}
	return paths
}

// UnsafeError is the error that Revise returns for an edit that the pipeline's records or state would not survive. Its
// text names the edit, what would go wrong, and what to do instead.
type UnsafeError string

func (e UnsafeError) Error() string { return string(e) }

func unsafeErrorf(format string, args ...any) error { return UnsafeError(fmt.Sprintf(format, args...)) }

// restartHint tells the user how to make a change that is unsafe while the pipeline runs.
const restartHint = "stop the nodes that serve the pipeline, apply, and start them again"

// checkLiveUpdate returns an error if running nodes cannot switch from the definition old to p.
func checkLiveUpdate(old, p topology.Pipeline) error {
	if old.RecordMax != p.RecordMax {
		return unsafeErrorf("pipeline %s: record-max cannot change while it runs, since nodes with the old limit could reject records in flight: %s",
			p.Name, restartHint)
	}
	for _, r := range p.Roles {
		prev, existed := old.Role(r.Name)
		if existed && endpointKind(prev.Kind) != endpointKind(r.Kind) {
			return unsafeErrorf("pipeline %s: role %s cannot change from %s to %s while it runs, since its records in flight could be lost: "+
				"give it another name, or %s", p.Name, r.Name, prev.Kind, r.Kind, restartHint)
		}
		if existed && prev.Nodes != r.Nodes { // only roles with `mode: whole` set Nodes
			return unsafeErrorf("pipeline %s: role %s cannot have %d instead of %d nodes while it runs, since keys would move without their earlier lines: %s",
				p.Name, r.Name, r.Nodes, prev.Nodes, restartHint)
		}
		if existed && prev.Assembly != r.Assembly {
			return unsafeErrorf("pipeline %s: role %s cannot gain or lose merge or order while it runs, "+
				"since records in flight would arrive out of order: give it another name, or %s", p.Name, r.Name, restartHint)
		}
	}
	before, after := old.Index(), p.Index() // tables for looking up edges and their settings
	for _, e := range p.Graph.Edges {
		if !before.Has(e) {
			continue
		}
		oldKey, _ := before.Key(e)
		if key, _ := after.Key(e); key != oldKey {
			return unsafeErrorf("pipeline %s: the key of %s cannot change while it runs, since the lines of one key could go to two nodes: %s",
				p.Name, e, restartHint)
		}
		if after.LossyOf(e) != before.LossyOf(e) { // compares the drop policies
			return unsafeErrorf("pipeline %s: whether %s is lossy cannot change while it runs, since its records in flight could be lost: %s",
				p.Name, e, restartHint)
		}
	}
	return nil
}

// endpointKind returns k if records originate or terminate at roles of that kind, and "" otherwise.
func endpointKind(k topology.Kind) topology.Kind {
	if k.IsSource() || k.IsDestination() {
		return k
	}
	return ""
}

// samePipeline reports whether two definitions are equivalent. It ignores the version, the stored plan and the order of
// edges, except for the order of the branches that lead to a merge or an ordered role.
func samePipeline(a, b topology.Pipeline) bool {
	a.Graph.Edges, b.Graph.Edges = sortedEdges(a), sortedEdges(b)
	a.Version, b.Version = 0, 0
	a.PlanFingerprint = b.PlanFingerprint
	a.Roles = slices.Clone(a.Roles)
	for i, r := range a.Roles {
		// Treat nil Settings, which mean that they are unknown, as equal to empty ones.
		if other, _ := b.Role(r.Name); r.SameSettings(other) {
			a.Roles[i].Settings = other.Settings
		}
	}
	return reflect.DeepEqual(a, b)
}

// sortedEdges returns p's edges in a canonical order. Branches to a merge or an ordered role keep their relative order.
func sortedEdges(p topology.Pipeline) []topology.Edge {
	paths := p.AllSequencePaths()
	// Edges that leave the same port are sorted by targetKey. It is the same for all edges that lead to an assembling role,
	// so the stable sort keeps their order. Such an edge has a group number, ForkPath, of at least 1.
	targetKey := func(e topology.Edge) string {
		if paths[e].ForkPath > 0 {
			return ""
		}
		return e.To
	}
	return slices.SortedStableFunc(slices.Values(p.Graph.Edges), func(a, b topology.Edge) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Port, b.Port), cmp.Compare(targetKey(a), targetKey(b)))
	})
}
