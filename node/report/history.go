package report

import (
	"maps"
	"slices"
	"sync"

	"weir/consensus/state"
	"weir/stream"
	"weir/topology"
)

// History caches the last report of each node, so that the totals in `weir status` do not drop when a node dies or
// restarts. The zero value is empty and ready to use. Its methods may be called concurrently.
type History struct {
	mu sync.Mutex
	// last is guarded by mu. Besides real nodes, it has pseudo-nodes that accumulate the counters of earlier
	// incarnations and of evicted nodes.
	last map[topology.NodeID]Node
}

// Keep stores the fresh reports in the cache. It returns a Survey, which holds the latest report of every node and says
// which nodes have responded this time.
//
// Keep also discards what the cache holds about removed pipelines. Of a pipeline that runs repeatedly on a schedule, it
// retains only the reports of the current run.
func (h *History) Keep(s *state.State, fresh map[topology.NodeID]Node) Survey {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == nil {
		h.last = make(map[topology.NodeID]Node)
	}
	responded := make(map[topology.NodeID]bool, len(fresh))
	for id, r := range fresh {
		responded[id] = true
		if old, known := h.last[id]; known && old.Boot != r.Boot {
			past := id + " before" // pseudo-node for all earlier incarnations; real names have no spaces
			h.last[past] = h.last[past].plusPastCounters(old)
		}
		h.last[id] = r
	}
	for id, r := range h.last {
		// GaveUp means that the node was declared lost. Replace its report by adding its counters to those of evictedNodesID.
		if !responded[id] && s.GaveUp(id) && !slices.ContainsFunc(r.Roles, provesCompletion) {
			h.last[evictedNodesID] = h.last[evictedNodesID].plusPastCounters(r)
			delete(h.last, id)
		}
	}
	for id, r := range h.last {
		r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(r Role) bool {
			p, known := s.Pipeline(r.Pipeline)
			return !known || r.Round != p.Round() // Round identifies the scheduled run
		})
		h.last[id] = r
	}
	return Survey{maps.Clone(h.last), responded}
}

// evictedNodesID is the pseudo-node that accumulates the counters of nodes that the cluster has declared lost. Their
// reports would otherwise pile up as ephemeral nodes come and go.
const evictedNodesID topology.NodeID = "evicted nodes"

// provesCompletion reports whether r may be needed to show that its pipeline has finished. A pipeline counts as finished
// only if its taps report that they are done, and its sinks that they have opened their output (Begun). Such a report
// must therefore be retained in full.
func provesCompletion(r Role) bool { return r.Tap && r.Done || !r.Tap && r.Begun }

// plusPastCounters returns the pseudo-node r with the counters of a node incarnation that has ended added to it.
func (r Node) plusPastCounters(incarnation Node) Node {
	roles := slices.Clone(r.Roles)
	for _, o := range incarnation.Roles {
		// Copy only the counters, and mark the copy as Past. Dups counts dropped duplicates, Others the records that were
		// redelivered with different content, and ErrLost dropped lines of stderr.
		o = Role{Past: true, Pipeline: o.Pipeline, Role: o.Role, Tap: o.Tap, Edges: o.Edges, Fields: o.Fields, FailedLines: o.FailedLines,
			Records: o.Records, Lines: o.Lines, Bytes: o.Bytes, Written: o.Written, Dups: o.Dups, Others: o.Others, ErrLost: o.ErrLost, Round: o.Round,
			Calls: o.Calls, Deduped: o.Deduped, NewDeadLines: o.NewDeadLines, DeadPortLines: o.DeadPortLines,
			Times: stream.Times{Busy: o.Times.Busy}}
		i := slices.IndexFunc(roles, func(r Role) bool { return r.Pipeline == o.Pipeline && r.Role == o.Role && r.Round == o.Round })
		if i < 0 {
			roles = append(roles, o)
		} else {
			roles[i] = roles[i].Plus(o)
		}
	}
	return Node{Roles: roles}
}
