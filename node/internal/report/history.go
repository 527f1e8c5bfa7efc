package report

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"
	"sync"

	"weir/consensus/state"
	"weir/stream/datapath"
	"weir/topology"
)

// maxEndedReports limits the reports of ended incarnations, which pile up as nodes restart, or come and go. The oldest are
// dropped, and the totals then start later.
const maxEndedReports = 1000

// History caches the last report of each incarnation of each node, so that the totals in `weir status` do not drop when a node
// dies or restarts. The zero value is empty and ready to use. Its methods may be called concurrently.
//
// A node sees only the reports that it has requested. For all nodes to give the same totals, they exchange the reports of the
// incarnations that have ended:
//
//  1. Each report carries the Digest of what its node's History returns from Ended.
//  2. A node that collects the status sends its own result of Ended to each node with another digest, and gets that node's.
//  3. Both call Merge, which keeps the newest report of each incarnation. Nothing is counted twice, since no sums are exchanged.
type History struct {
	mu      sync.Mutex
	reports map[incarnation]Node // guarded by mu
}

// incarnation identifies one start of a node.
type incarnation struct {
	id   topology.NodeID
	boot uint64
}

// Keep stores the fresh reports in the cache. It returns a Survey, which holds the latest report of every node and says
// which nodes have responded this time. Besides real nodes, the Survey has pseudo-nodes with the sums of the counters of earlier
// incarnations and of evicted nodes.
func (h *History) Keep(s *state.State, fresh map[topology.NodeID]Node) Survey {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.prune(s)
	survey := Survey{Last: make(map[topology.NodeID]Node), Answered: make(map[topology.NodeID]bool)}
	latestBoots := make(map[topology.NodeID]uint64)
	for key := range h.reports {
		latestBoots[key.id] = max(latestBoots[key.id], key.boot)
	}
	for id, r := range fresh {
		r.ID, r.Roles = id, slices.Clone(r.Roles)
		for i := range r.Roles {
			p, _ := s.Pipeline(r.Roles[i].Pipeline)
			r.Roles[i].Created = p.Created
		}
		h.reports[incarnation{id, r.Boot}] = r.withCurrentRoles(s)
		latestBoots[id], survey.Answered[id] = r.Boot, true
	}
	for key, r := range h.reports {
		pseudoNode := key.id + " before" // real names have no spaces
		switch {
		case !survey.Answered[key.id] && s.GaveUp(key.id) && !slices.ContainsFunc(r.Roles, provesCompletion): // declared lost
			pseudoNode = evictedNodesID
		case key.boot == latestBoots[key.id]:
			survey.Last[key.id] = r
			continue
		}
		survey.Last[pseudoNode] = survey.Last[pseudoNode].plusPastCounters(r)
		// Only the counters are of any further use.
		h.reports[key] = Node{ID: r.ID, Boot: r.Boot, ClockMS: r.ClockMS, Roles: Node{}.plusPastCounters(r).Roles}
	}
	return survey
}

// Ended returns the last reports of the incarnations that are not in the roster, oldest first.
func (h *History) Ended(s *state.State) []Node {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.prune(s)
}

// Merge stores those of another node's reports that are newer than the ones here.
func (h *History) Merge(s *state.State, reports []Node) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.prune(s)
	for _, r := range reports {
		if key := (incarnation{r.ID, r.Boot}); r.ClockMS > h.reports[key].ClockMS {
			h.reports[key] = r
		}
	}
}

// Digest returns a hash that identifies a set of reports. It is 0 for an empty set.
func Digest(reports []Node) (digest uint64) {
	for _, r := range reports {
		hash := fnv.New64a()
		fmt.Fprintln(hash, r.ID, r.Boot, r.ClockMS)
		digest ^= hash.Sum64()
	}
	return digest
}

// prune discards what is outdated or beyond maxEndedReports. It returns the remaining reports of the incarnations that are not in
// the roster, oldest first. The caller must hold h.mu.
func (h *History) prune(s *state.State) (ended []Node) {
	if h.reports == nil {
		h.reports = make(map[incarnation]Node)
	}
	for key, r := range h.reports {
		h.reports[key] = r.withCurrentRoles(s)
		if n, inRoster := s.Node(key.id); !inRoster || n.Boot > key.boot {
			ended = append(ended, h.reports[key])
		}
	}
	slices.SortFunc(ended, func(a, b Node) int { return cmp.Or(cmp.Compare(a.ClockMS, b.ClockMS), cmp.Compare(a.ID, b.ID)) })
	for ; len(ended) > maxEndedReports; ended = ended[1:] {
		delete(h.reports, incarnation{ended[0].ID, ended[0].Boot})
	}
	return ended
}

// withCurrentRoles returns r without the roles of removed pipelines, and of the earlier runs (Round) of scheduled ones.
func (r Node) withCurrentRoles(s *state.State) Node {
	r.Roles = slices.DeleteFunc(slices.Clone(r.Roles), func(r Role) bool {
		p, known := s.Pipeline(r.Pipeline)
		return !known || r.Created != p.Created || r.Round != p.Round()
	})
	return r
}

// evictedNodesID is the pseudo-node that accumulates the counters of nodes that the cluster has declared lost.
const evictedNodesID topology.NodeID = "evicted nodes"

// provesCompletion reports whether r may be needed to show that its pipeline has finished. A pipeline counts as finished
// only if its taps report that they are done, and its sinks that they have opened their output (Begun). Such a report
// must therefore be retained in full.
func provesCompletion(r Role) bool { return r.Tap && r.Done || !r.Tap && r.Begun }

// plusPastCounters returns the pseudo-node r with the counters of a node incarnation that has ended added to it.
func (r Node) plusPastCounters(ended Node) Node {
	roles := slices.Clone(r.Roles)
	for _, o := range ended.Roles {
		// Copy only the counters, and mark the copy as Past. Dups counts dropped duplicates, Others the records that were
		// redelivered with different content, and ErrLost dropped lines of stderr.
		o = Role{Past: true, Pipeline: o.Pipeline, Role: o.Role, Tap: o.Tap, Edges: o.Edges, Fields: o.Fields, FailedLines: o.FailedLines,
			Records: o.Records, Lines: o.Lines, Bytes: o.Bytes, Written: o.Written, Dups: o.Dups, Others: o.Others, ErrLost: o.ErrLost, Round: o.Round,
			Calls: o.Calls, FinishedLines: o.FinishedLines, Deduped: o.Deduped, NewDeadLines: o.NewDeadLines, DeadPortLines: o.DeadPortLines,
			Times: datapath.Times{Busy: o.Times.Busy}, StartedMS: o.StartedMS, Created: o.Created}
		i := slices.IndexFunc(roles, func(r Role) bool { return r.Pipeline == o.Pipeline && r.Role == o.Role && r.Round == o.Round })
		if i < 0 {
			roles = append(roles, o)
		} else {
			roles[i] = roles[i].Plus(o)
		}
	}
	return Node{Roles: roles}
}
