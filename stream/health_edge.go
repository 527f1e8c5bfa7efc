package stream

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"weir/internal/health"
	"weir/topology"
)

// A sender judges the nodes downstream, so this needs no quorum. Each receiver reports its vitals (health_vitals.go), package health
// compares them, and the links act on the verdict (health_link.go).

const (
	// reviewEvery is how often an edge judges its nodes while one of them is doubted.
	reviewEvery = 100 * time.Millisecond
	// forgetAfter is how long an edge remembers a node without a link, and how long a node must work to start with short pauses again.
	forgetAfter = time.Minute
)

// errSick ends a link, so that its records go to other nodes as after a crash. No record is blamed.
var errSick = errors.New("the node is taken out of its role")

// edgeHealth is what an edge knows about its nodes. The outlet's mu guards it.
type edgeHealth struct {
	e     *outEdge
	nodes map[topology.NodeID]*nodeHealth
	peers []*health.NodeState // review reuses it.
}

// nodeHealth is what an edge knows about one node. It outlasts the node's links.
type nodeHealth struct {
	health.NodeState
	incarnation uint64
	finding     health.Finding // Its Cause is "" while there is none.
	pause       time.Duration  // It precedes the next probe.
	overdue     bool           // The present write hangs, so its end is no sign of recovery.
	returned    time.Time
	left        time.Time // It is zero while the node has a link.
}

// Want says that a link of an edge is being opened, until done is called. So a broken node that is linked first does not count as the
// only one.
func (o *Outlet) Want(edge topology.Edge) (done func()) {
	edge.From = ""
	add := func(n int) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.wanted[edge] += n
	}
	add(1)
	return func() { add(-1) }
}

// awaitsLinks reports whether some of the edge's links are not open.
func (h *edgeHealth) awaitsLinks() bool {
	return h.e.o.wanted[topology.Edge{Port: h.e.edge.Port, To: h.e.edge.To}] > len(h.e.senders)
}

// linked gives a new link the history of its node. A role that has restarted there begins without one.
func (h *edgeHealth) linked(s *Sender) {
	now := time.Now()
	if h.nodes == nil {
		h.nodes = make(map[topology.NodeID]*nodeHealth)
	}
	h.forget(now)
	n := h.nodes[s.peer]
	if n == nil {
		n = new(nodeHealth)
		h.nodes[s.peer] = n
	}
	if n.incarnation != s.incarnation {
		h.bringBack(n, now)
		*n = nodeHealth{NodeState: health.NodeState{Name: string(s.peer)}, incarnation: s.incarnation, finding: n.finding}
	}
	n.left = time.Time{}
	s.health = linkHealth{nodeHealth: n, link: s, edge: h}
	h.review(now)
}

func (h *edgeHealth) unlinked(s *Sender) {
	s.health.left = time.Now()
	h.review(s.health.left)
}

func (h *edgeHealth) forget(now time.Time) {
	maps.DeleteFunc(h.nodes, func(_ topology.NodeID, n *nodeHealth) bool { return !n.left.IsZero() && now.Sub(n.left) > forgetAfter })
}

func (h *edgeHealth) kind() health.EdgeTraits {
	return health.EdgeTraits{Keyed: h.e.keyed != nil, Once: h.e.quarantine.attempts == 1}
}

func (h *edgeHealth) ownsSlots(id topology.NodeID) bool {
	return h.e.keyed != nil && slices.Contains(h.e.keyed.owners[:], id)
}

// anyWell reports whether a node that is not sick takes records.
func (h *edgeHealth) anyWell() bool {
	return slices.ContainsFunc(h.e.senders, func(s *Sender) bool { return !s.health.sick() && !s.draining })
}

// reviewAt has review run at that time, or sooner.
func (h *edgeHealth) reviewAt(at, now time.Time) { h.e.o.alarm.set(at, now) }

// review judges all nodes, and acts on the verdicts.
func (h *edgeHealth) review(now time.Time) {
	e := h.e
	if e.o.closed {
		return
	}
	doubts := slices.ContainsFunc(e.senders, func(s *Sender) bool { return s.health.Standing == health.Suspect })
	h.peers = h.peers[:0]
	for _, s := range e.senders {
		if doubts {
			s.health.noteThrough(now)
		}
		if !s.draining {
			h.peers = append(h.peers, &s.health.NodeState)
		}
	}
	alone := len(e.senders) < 2 && !h.awaitsLinks()
	switch {
	case e.keyed != nil && (e.o.routes[e.edge].Pinned || e.o.cfg.OnHealth == nil):
		alone = true
	case h.hasStandby():
		alone = false
		h.peers = append(h.peers, &health.NodeState{Name: "its standby", Through: now})
	}
	for _, s := range e.senders {
		n := s.health.nodeHealth
		verdict := health.Evaluation{Standing: health.Unrated}
		if !alone {
			verdict = health.Evaluate(&n.NodeState, h.peers, h.kind(), now)
		}
		if verdict.Standing == health.FailingLikePeers && e.keyed != nil && len(h.peers) < 2 && h.awaitsLinks() { // No peer has been heard yet.
			verdict.Standing = health.Healthy
		}
		if verdict.Standing == health.Ejected {
			h.takeOut(s, verdict, now)
		} else if n.Standing != health.Ejected { // Only a success brings it back.
			n.Standing = verdict.Standing
		}
		s.health.followStanding(now)
	}
}

// hasStandby reports whether the edge leads to an ordered role that may move. Its other nodes have no links, and count as an idle peer.
// If the order has just moved, a second failure is taken for the input's.
func (h *edgeHealth) hasStandby() bool {
	k := h.e.keyed
	if k == nil || k.key.Kind != topology.KeyAll {
		return false
	}
	for id, n := range h.nodes {
		if id != k.owners[0] && n.Standing == health.Ejected {
			return false
		}
	}
	return true
}

// takeOut acts on a verdict against the node of a link.
func (h *edgeHealth) takeOut(s *Sender, verdict health.Evaluation, now time.Time) {
	n := s.health.nodeHealth
	hung := verdict.Cause == health.CauseHung
	news := n.Standing != health.Ejected
	n.overdue = n.overdue || hung
	// A receiver that retries keyed records may read its link no further. A new link begins with the verdict.
	if hung || news && h.e.keyed != nil {
		s.health.evict(now)
	}
	if !news {
		return
	}
	h.e.o.cfg.Hooks.Sometimes("a node is taken out of its role")
	if hung {
		verdict.Evidence += "; its records may be stored twice"
	}
	n.Standing = health.Ejected
	n.finding = health.Finding{Node: n.Name, Cause: verdict.Cause, Evidence: verdict.Evidence, Since: now, Out: true,
		Times: n.finding.Times + 1, Move: h.ownsSlots(s.peer)}
	h.report(n)
	for i := range h.e.plain.retries { // A backoff is for the faults of records and services.
		if u := &h.e.plain.retries[i]; u.avoid == s.peer {
			u.due = now
			h.e.o.alarm.set(now, now)
		}
	}
}

// bringBack ends a finding.
func (h *edgeHealth) bringBack(n *nodeHealth, now time.Time) {
	if n.finding.Cause == "" || n.finding.Over {
		return
	}
	if n.Standing == health.Ejected {
		n.Standing = health.Healthy
		n.returned = now
	}
	n.finding.Out = false
	n.finding.Move = false
	n.finding.Over = true
	h.report(n)
}

func (h *edgeHealth) report(n *nodeHealth) {
	if tell := h.e.o.cfg.OnHealth; tell != nil {
		tell(h.e.edge, n.finding)
	}
}

func (h *edgeHealth) findings() (all []health.Finding) {
	h.forget(time.Now())
	for id, n := range h.nodes {
		n.finding.Move = n.finding.Move && h.ownsSlots(id) // It may have no link any more.
		if n.finding.Cause != "" {
			all = append(all, n.finding)
		}
	}
	slices.SortFunc(all, func(a, b health.Finding) int { return cmp.Compare(a.Node, b.Node) })
	return all
}
