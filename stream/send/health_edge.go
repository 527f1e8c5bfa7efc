package send

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"weir/internal/failure/health"
	"weir/topology"
)

// A node can be alive but unable to do its work. If it fails fast, for example because a file is missing, it is always ready
// for more records, and turns them into dead letters. If its disk hangs, it holds its records forever. Each sender detects
// such nodes on its own, so no quorum is needed:
//
//  1. Each receiver reports the health stats of its handler (package receive).
//  2. edgeHealth uses package health to compare each node with its peers, the other nodes of the edge. A node that fails
//     while a peer does not becomes suspect (health.Suspect), and with enough evidence it is ejected (health.Ejected).
//  3. Each link acts on the status of its node (health_link.go). An unhealthy node receives only probes.

const (
	// healthHistoryTTL is how long an edge remembers a node that has no link. It is also how long a recovered node must
	// stay healthy before its probe delay is reset.
	healthHistoryTTL = time.Minute
)

// errNodeEjected closes the link to an ejected node, so that its records go to other nodes as they would after a crash.
// No record is suspected of causing it.
var errNodeEjected = errors.New("the node is ejected from its role")

// edgeHealth tracks the health of the downstream nodes of one edge. Protected by Outlet.mu.
type edgeHealth struct {
	edge  *outboundEdge
	nodes map[topology.NodeID]*nodeHealth
	peers []*health.NodeState // scratch space for evaluateNodes

}

// nodeHealth is the health history of one node. It outlives the node's links.
type nodeHealth struct {
	health.NodeState                // its stats, and its health status in the field Standing
	incarnation      uint64         // of the node's end of the link; it changes when the role restarts there
	finding          health.Finding // the node's last problem, as it is reported to the user; its Cause is "" if there was none
	probeDelay       time.Duration  // delay before the next probe
	writeHung        bool           // the current write of the node's sink hangs, so its completion is no sign of recovery
	recoveredAt      time.Time
	unlinkedAt       time.Time // zero while the node has a link
}

// Want declares that the edge should have one more link, until done is called. The caller calls it before it opens the link.
// The edge thus knows that more nodes are about to connect. Otherwise, a broken node that happens to connect first would be
// taken for the role's only node.
func (o *Outlet) Want(edge topology.Edge) (done func()) {
	edge.From = "" // All edges of an outlet start at the same role, so the map's keys omit it.
	add := func(n int) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.wantedLinks[edge] += n
	}
	add(1)
	return func() { add(-1) }
}

// hasPendingLinks reports whether some of the edge's wanted links are not open yet.
func (h *edgeHealth) hasPendingLinks() bool {
	return h.edge.outlet.wantedLinks[topology.Edge{Port: h.edge.spec.Port, To: h.edge.spec.To}] > len(h.edge.senders)
}

// addLink attaches the health history of its node to a new link. If the role has restarted on that node, the history
// starts over.
func (h *edgeHealth) addLink(s *Sender) {
	now := time.Now()
	if h.nodes == nil {
		h.nodes = make(map[topology.NodeID]*nodeHealth)
	}
	h.expireNodes(now)
	n := h.nodes[s.peer]
	if n == nil {
		n = new(nodeHealth)
		h.nodes[s.peer] = n
	}
	if n.incarnation != s.incarnation {
		h.markRecovered(n, now)
		*n = nodeHealth{NodeState: health.NodeState{Name: string(s.peer)}, incarnation: s.incarnation, finding: n.finding}
	}
	n.unlinkedAt = time.Time{}
	s.health = linkHealth{nodeHealth: n, sender: s, edge: h}
	h.evaluateNodes(now)
}

func (h *edgeHealth) removeLink(s *Sender) {
	s.health.unlinkedAt = time.Now()
	h.evaluateNodes(s.health.unlinkedAt)
}

// expireNodes forgets the nodes that have had no link for healthHistoryTTL.
func (h *edgeHealth) expireNodes(now time.Time) {
	maps.DeleteFunc(h.nodes, func(_ topology.NodeID, n *nodeHealth) bool {
		return !n.unlinkedAt.IsZero() && now.Sub(n.unlinkedAt) > healthHistoryTTL
	})
}

// edgeTraits returns the properties of the edge that affect how package health evaluates its nodes.
func (h *edgeHealth) edgeTraits() health.EdgeTraits {
	// Once means that a record has only one attempt.
	return health.EdgeTraits{Keyed: h.edge.keyed != nil, Once: h.edge.quarantine.maxAttempts == 1}
}

func (h *edgeHealth) ownsSlots(id topology.NodeID) bool {
	return h.edge.keyed != nil && slices.Contains(h.edge.keyed.owners[:], id)
}

// hasHealthyNode reports whether some healthy node is accepting records.
func (h *edgeHealth) hasHealthyNode() bool {
	return slices.ContainsFunc(h.edge.senders, func(s *Sender) bool { return !s.health.isUnhealthy() && !s.draining })
}

// scheduleEvaluation makes evaluateNodes run at due, or earlier.
func (h *edgeHealth) scheduleEvaluation(due, now time.Time) { h.edge.outlet.timer.schedule(due, now) }

// evaluateNodes compares each node with its peers, updates its health status, and applies the status to its link.
func (h *edgeHealth) evaluateNodes(now time.Time) {
	e := h.edge
	if e.outlet.closed {
		return
	}
	anySuspect := slices.ContainsFunc(e.senders, func(s *Sender) bool { return s.health.Standing == health.Suspect })
	h.peers = h.peers[:0]
	for _, s := range e.senders {
		if anySuspect {
			s.health.updateHandledThrough(now) // sets Through, the time before which the node has handled all that it was sent
		}
		if !s.draining {
			h.peers = append(h.peers, &s.health.NodeState)
		}
	}
	cannotCompare := len(e.senders) < 2 && !h.hasPendingLinks()
	switch {
	// On a keyed edge, ejecting a node helps only if its slots move to another node. That is impossible if they are pinned
	// to their nodes, or if there is no OnHealth callback through which to request the move.
	case e.keyed != nil && (e.outlet.routes[e.spec].Pinned || e.outlet.cfg.OnHealth == nil):
		cannotCompare = true
	case h.hasStandby(): // The nodes that could take over an ordered role count as one healthy peer.
		cannotCompare = false
		// Through is the time before which a node has handled all that it was sent, so the standby counts as caught up.
		h.peers = append(h.peers, &health.NodeState{Name: "its standby", Through: now})
	}
	for _, s := range e.senders {
		n := s.health.nodeHealth
		result := health.Evaluation{Standing: health.Unrated} // no status, for lack of a peer
		if !cannotCompare {
			result = health.Evaluate(&n.NodeState, h.peers, h.edgeTraits(), now)
		}
		// The node fails and no peer does better, but so far it has no peers, because their links are still being opened. Draw no
		// conclusion from that.
		if result.Standing == health.FailingLikePeers && e.keyed != nil && len(h.peers) < 2 && h.hasPendingLinks() {
			result.Standing = health.Healthy
		}
		if result.Standing == health.Ejected {
			h.ejectNode(s, result, now)
		} else if n.Standing != health.Ejected { // only a success readmits an ejected node
			n.Standing = result.Standing
		}
		s.health.applyStatus(now)
	}
}

// hasStandby reports whether the edge leads to an ordered role that could move to another node. Such a role runs on one
// node at a time, and the edge has no links to its other nodes, the standbys.
//
// If the role has just moved off an ejected node, hasStandby reports false. A failure on the second node too suggests that
// the input is at fault, so that node is not ejected.
func (h *edgeHealth) hasStandby() bool {
	keyed := h.edge.keyed
	// An ordered role gets all records on one node, because its edge gives them all the same key (KeyAll).
	if keyed == nil || keyed.key.Kind != topology.KeyAll {
		return false
	}
	for id, n := range h.nodes {
		if id != keyed.owners[0] && n.Standing == health.Ejected {
			return false
		}
	}
	return true
}

// ejectNode marks the node of a link as ejected, and reports the finding.
func (h *edgeHealth) ejectNode(s *Sender, result health.Evaluation, now time.Time) {
	n := s.health.nodeHealth
	hung := result.Cause == health.CauseHung
	newlyEjected := n.Standing != health.Ejected
	n.writeHung = n.writeHung || hung
	// Close the link of a hung node, to take back its records. Also close a keyed link, because a receiver that is retrying keyed
	// records may have stopped reading it, and would never learn that it is ejected. The link is then reopened, and the status
	// is the first thing sent on it.
	if hung || newlyEjected && h.edge.keyed != nil {
		s.health.requestClose(now)
	}
	if !newlyEjected {
		return
	}
	// Sometimes reports to the simulator that a rare branch was reached.
	h.edge.outlet.cfg.Hooks.Sometimes("a node is taken out of its role")
	if hung {
		result.Evidence += "; its records may be stored twice"
	}
	n.Standing = health.Ejected
	// Out marks the node as ejected, Times counts its ejections, and Move asks the cluster to reassign its slots.
	n.finding = health.Finding{Node: n.Name, Cause: result.Cause, Evidence: result.Evidence, Since: now, Out: true,
		Times: n.finding.Times + 1, Move: h.ownsSlots(s.peer)}
	h.reportFinding(n)
	// Redeliver the records that failed on this node immediately. Their backoff is meant for faults of records and
	// services, not of nodes. plain.retries is the retry queue of an edge that is neither keyed nor lossy.
	for i := range h.edge.plain.retries {
		if retry := &h.edge.plain.retries[i]; retry.avoidNode == s.peer {
			retry.notBefore = now
			h.edge.outlet.timer.schedule(now, now)
		}
	}
}

// markRecovered closes the node's open finding, if any, and readmits the node if it was ejected.
func (h *edgeHealth) markRecovered(n *nodeHealth, now time.Time) {
	if n.finding.Cause == "" || n.finding.Over { // Over: the node has already recovered
		return
	}
	if n.Standing == health.Ejected {
		n.Standing = health.Healthy
		n.recoveredAt = now
	}
	n.finding.Out = false
	n.finding.Move = false
	n.finding.Over = true
	h.reportFinding(n)
}

func (h *edgeHealth) reportFinding(n *nodeHealth) {
	if onHealth := h.edge.outlet.cfg.OnHealth; onHealth != nil {
		onHealth(h.edge.spec, n.finding)
	}
}

// currentFindings returns the findings for all known nodes, sorted by node.
func (h *edgeHealth) currentFindings() (findings []health.Finding) {
	h.expireNodes(time.Now())
	for id, n := range h.nodes {
		n.finding.Move = n.finding.Move && h.ownsSlots(id) // the node may no longer have a link to update it
		if n.finding.Cause != "" {
			findings = append(findings, n.finding)
		}
	}
	slices.SortFunc(findings, func(a, b health.Finding) int { return cmp.Compare(a.Node, b.Node) })
	return findings
}
