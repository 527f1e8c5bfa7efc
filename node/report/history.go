package report

import (
	"maps"
	"slices"
	"sync"

	"weir/consensus"
	"weir/stream"
	"weir/topology"
)

// History keeps the last report of each node, so that the counts of dead nodes are not lost. Its zero value is empty. Keep may
// be called concurrently.
type History struct {
	mu   sync.Mutex
	last map[topology.NodeID]Node
}

// Keep stores the reports of the nodes that answered, and returns them with the last reports of all others. It forgets the
// roles of removed pipelines, and those of other runs of a schedule.
func (h *History) Keep(s *consensus.State, answers map[topology.NodeID]Node) Survey {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.last == nil {
		h.last = make(map[topology.NodeID]Node)
	}
	answered := make(map[topology.NodeID]bool, len(answers))
	for id, r := range answers {
		answered[id] = true
		if old, known := h.last[id]; known && old.Boot != r.Boot {
			past := id + " before" // sums all earlier starts; no real node has a space in its name
			h.last[past] = h.last[past].and(old)
		}
		h.last[id] = r
	}
	for id, r := range h.last {
		if !answered[id] && s.GaveUp(id) && !slices.ContainsFunc(r.Roles, isEnd) {
			h.last[evicted] = h.last[evicted].and(r)
			delete(h.last, id)
		}
	}
	for id, r := range h.last {
		r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(r Role) bool {
			p, known := s.Pipeline(r.Pipeline)
			return !known || r.Round != p.Round()
		})
		h.last[id] = r
	}
	return Survey{maps.Clone(h.last), answered}
}

// evicted sums the workers that the cluster has given up, which would else pile up as ephemeral nodes come and go.
const evicted topology.NodeID = "evicted nodes"

// isEnd reports whether a role is a finished tap or a sink. Its last report may be what shows that a pipeline has finished.
func isEnd(r Role) bool { return r.Tap && r.Done || !r.Tap && r.Begun }

// and adds the counts of a start of the node that has ended.
func (r Node) and(ended Node) Node {
	roles := slices.Clone(r.Roles)
	for _, o := range ended.Roles {
		o = Role{Past: true, Pipeline: o.Pipeline, Role: o.Role, Tap: o.Tap, Edges: o.Edges, Fields: o.Fields, FailedLines: o.FailedLines,
			Records: o.Records, Lines: o.Lines, Bytes: o.Bytes, Written: o.Written, Dups: o.Dups, Others: o.Others, ErrLost: o.ErrLost, Round: o.Round,
			Calls: o.Calls, Deduped: o.Deduped, Times: stream.Times{Busy: o.Times.Busy}}
		i := slices.IndexFunc(roles, func(r Role) bool { return r.Pipeline == o.Pipeline && r.Role == o.Role && r.Round == o.Round })
		if i < 0 {
			roles = append(roles, o)
		} else {
			roles[i] = roles[i].Plus(o)
		}
	}
	return Node{Roles: roles}
}
