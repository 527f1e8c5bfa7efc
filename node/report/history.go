package report

import (
	"maps"
	"slices"
	"sync"

	"weir/consensus"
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
func (h *History) Keep(s *consensus.State, fresh map[topology.NodeID]Node) Survey {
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
	for _, old := range incarnation.Roles {
		// Copy only the counters, and set Past, which marks them as those of an ended incarnation. Dups counts the duplicates
		// that a sink dropped. Others counts the records that were redelivered to it with different content. ErrLost counts the
		// dropped lines of a program's stderr.
		old = Role{Past: true, Pipeline: old.Pipeline, Role: old.Role, Tap: old.Tap, Edges: old.Edges, Fields: old.Fields, FailedLines: old.FailedLines,
			Records: old.Records, Lines: old.Lines, Bytes: old.Bytes, Written: old.Written, Dups: old.Dups, Others: old.Others, ErrLost: old.ErrLost, Round: old.Round,
			Calls: old.Calls, Deduped: old.Deduped, Times: stream.Times{Busy: old.Times.Busy}}
		i := slices.IndexFunc(roles, func(r Role) bool { return r.Pipeline == old.Pipeline && r.Role == old.Role && r.Round == old.Round })
		if i < 0 {
			roles = append(roles, old)
		} else {
			roles[i] = roles[i].Plus(old)
		}
	}
	return Node{Roles: roles}
}
