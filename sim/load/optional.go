package load

import (
	"context"
	"errors"
	"slices"
	"strings"

	"weir/stream"
	"weir/topology"
)

// Optional roles are in a branch of a merge, and a scenario takes them out of the graph for a time. They leave no mark on a record. So
// what must become of a record is the same by each version of the graph.

// Without returns the pipeline without some optional roles. A role that is a whole branch goes with its edges. Otherwise one edge takes
// its place.
func (w *Workload) Without(omitted map[string]bool) topology.Pipeline {
	p := w.pipeline
	p.Roles = slices.DeleteFunc(slices.Clone(p.Roles), func(r topology.Role) bool { return omitted[r.Name] })
	p.Graph.Edges = nil
	for _, e := range w.pipeline.Graph.Edges {
		to := e.To
		for omitted[e.To] {
			e.To = w.pipeline.Graph.Out(e.To)[0].To
		}
		if branch := e.To != to && w.forks[e.To] == e.From; !omitted[e.From] && !branch {
			p.Graph.Edges = append(p.Graph.Edges, e)
		}
	}
	p.Keys = w.keysOf(p.Graph)
	return p
}

// CheckOptional returns an error if the merges do not work as before without the optional roles.
func (w *Workload) CheckOptional() error {
	for merge, fork := range w.forks {
		if w.least.Validate() != nil || w.least.ForkOf(merge) != fork {
			return errors.New("a merge must keep two branches of its fork, and no edge may be there twice")
		}
	}
	return nil
}

// passOn is the work of an optional role. As a branch it gives nothing where the merge would have nothing to merge without it.
func (h *handler) passOn(ctx context.Context, r stream.Record, e stream.Emitter, number uint64, path string) error {
	merge := h.w.pipeline.Graph.Out(h.role.Name)[0].To
	before := strings.TrimSuffix(path[strings.LastIndex(path, ">")+1:], second)
	if h.w.forks[merge] == before && h.w.lacks(h.w.roles[merge], number, path+">"+merge, nil) > 0 {
		return nil
	}
	return e.Emit(ctx, r.Out)
}

// required returns the parts of a fork without the first one of each optional branch.
func (w *Workload) required(number uint64, fork string, parts []stream.Record) []stream.Record {
	came := make(map[string]bool)
	return slices.DeleteFunc(slices.Clone(parts), func(p stream.Record) bool {
		optional := w.roles[p.From].Optional && !came[p.From] && slices.Equal(p.Body, w.body(number, fork))
		came[p.From] = true
		return optional
	})
}
