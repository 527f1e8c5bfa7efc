package load

import (
	"context"
	"errors"
	"slices"
	"strings"

	"weir/stream"
	"weir/topology"
)

// This file implements optional roles, which test graph changes while records flow. An optional role sits in a branch
// between a fork and its merge, and a scenario removes it from the graph for a while. It passes records on unchanged,
// so the expected outcome of a record is the same under every version of the graph.

// Without returns the workload's pipeline without the omitted roles, which must be optional. If a role is an entire
// branch, its edges are removed with it. Otherwise a single edge connects its two neighbors.
func (w *Workload) Without(omitted map[string]bool) topology.Pipeline {
	p := w.pipeline
	p.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return omitted[r.Name] })
	p.Graph.Edges = nil
	for _, e := range w.pipeline.Graph.Edges {
		// Follow the edge past omitted roles, each of which has one outgoing edge.
		originalTarget := e.To
		for omitted[e.To] {
			e.To = w.pipeline.Graph.Out(e.To)[0].To
		}
		// forkOf maps each merge to its fork. An edge that now leads from a fork straight to its merge is an empty branch.
		if emptyBranch := e.To != originalTarget && w.forkOf[e.To] == e.From; !omitted[e.From] && !emptyBranch {
			p.Graph.Edges = append(p.Graph.Edges, e)
		}
	}
	p.Keys = w.edgeKeys(p.Graph)
	return p
}

// CheckOptional returns an error if removing all optional roles would make the graph invalid, or change the fork that
// a merge belongs to.
func (w *Workload) CheckOptional() error {
	for merge, fork := range w.forkOf {
		// w.minimalPipeline is the pipeline with all optional roles removed.
		if w.minimalPipeline.Validate() != nil || w.minimalPipeline.ForkOf(merge) != fork {
			return errors.New("a merge must keep two branches of its fork, and no edge may be duplicated")
		}
	}
	return nil
}

// passThrough handles a record at an optional role by emitting it unchanged. There is one exception, for a role that is
// an entire branch. If the other branches give the merge nothing to emit, this branch emits nothing either. Otherwise
// the merge would have an output with the role and none without it.
//
// sourceNumber identifies the source record from which r descends. path lists the names of the roles that r has passed,
// separated by ">".
func (h *roleHandler) passThrough(ctx context.Context, r stream.Record, e stream.Emitter, sourceNumber uint64, path string) error {
	merge := h.w.pipeline.Graph.Out(h.role.Name)[0].To
	// Find the previous role, the last in path. If r is that role's second output for one input, its name has a suffix.
	upstream := strings.TrimSuffix(path[strings.LastIndex(path, ">")+1:], secondOutputSuffix)
	// If the previous role is the fork, this role is an entire branch. mergeTombstoneReason is nonzero if the workload
	// predicts that the merge will emit nothing for this record.
	if h.w.forkOf[merge] == upstream && h.w.mergeTombstoneReason(h.w.roles[merge], sourceNumber, path+">"+merge, nil) > 0 {
		return nil
	}
	return e.Emit(ctx, r.Out)
}

// requiredParts returns the parts that a merge has received, without those that come from a branch that consists of an
// optional role. Such a branch comes and goes, so a check of the merge's input can neither demand nor forbid its part.
//
// Only one part for each such branch is left out, and only if it is the fork's unchanged output. makeBody computes that
// output from the source record's number and forkPath, the path up to the fork.
func (w *Workload) requiredParts(sourceNumber uint64, forkPath string, parts []stream.Record) []stream.Record {
	seenFrom := make(map[string]bool)
	return slices.DeleteFunc(slices.Clone(parts), func(p stream.Record) bool {
		isOptionalPart := w.roles[p.From].Optional && !seenFrom[p.From] && slices.Equal(p.Body, w.makeBody(sourceNumber, forkPath))
		seenFrom[p.From] = true
		return isOptionalPart
	})
}
