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

// Without returns the pipeline without the given optional roles. If a role is an entire branch, its edges are removed
// with it. Otherwise a single edge replaces the role.
func (w *Workload) Without(omitted map[string]bool) topology.Pipeline {
	p := w.pipeline
	p.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return omitted[r.Name] })
	p.Graph.Edges = nil
	for _, e := range w.pipeline.Graph.Edges {
		// Follow the edge past omitted roles, each of which has one outgoing edge.
		to := e.To
		for omitted[e.To] {
			e.To = w.pipeline.Graph.Out(e.To)[0].To
		}
		// forkOf maps each merge to its fork. An edge that now leads from a fork straight to its merge is an empty branch.
		if emptyBranch := e.To != to && w.forkOf[e.To] == e.From; !omitted[e.From] && !emptyBranch {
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
		if w.minimalPipeline.Validate() != nil || w.minimalPipeline.ForkOf(merge) != fork { // minimalPipeline is the pipeline without any optional role.
			return errors.New("a merge must keep two branches of its fork, and no edge may be there twice")
		}
	}
	return nil
}

// passThrough handles a record at an optional role by emitting it unchanged. There is one exception, for a role that is
// an entire branch: if the other branches give the merge nothing to emit, this branch emits nothing either, so that it
// does not change the outcome. number identifies the source record, and path lists the roles that the record has
// passed, as in "source>work".
func (h *roleHandler) passThrough(ctx context.Context, r stream.Record, e stream.Emitter, number uint64, path string) error {
	merge := h.w.pipeline.Graph.Out(h.role.Name)[0].To
	// Find the previous role. A role may emit two outputs for a record, and marks the second by a suffix to its name in path.
	upstream := strings.TrimSuffix(path[strings.LastIndex(path, ">")+1:], secondOutputSuffix)
	// mergeTombstoneReason predicts why the merge will emit nothing for this record. It returns 0 if the merge will emit.
	if h.w.forkOf[merge] == upstream && h.w.mergeTombstoneReason(h.w.roles[merge], number, path+">"+merge, nil) > 0 {
		return nil
	}
	return e.Emit(ctx, r.Out)
}

// requiredParts returns the parts that a merge has received, without the first part from each optional branch. Such a
// part is the fork's unchanged output, whose body follows from the source record's number and the path up to the fork.
func (w *Workload) requiredParts(number uint64, forkPath string, parts []stream.Record) []stream.Record {
	seenFrom := make(map[string]bool)
	return slices.DeleteFunc(slices.Clone(parts), func(p stream.Record) bool {
		optional := w.roles[p.From].Optional && !seenFrom[p.From] && slices.Equal(p.Body, w.makeBody(number, forkPath))
		seenFrom[p.From] = true
		return optional
	})
}
