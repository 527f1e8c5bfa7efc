package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/topology"
)

// leaderlessGracePeriod is how long a starting node waits for a leader before it reports ready without one. It is long
// enough for several elections. If the node were ready immediately, a rolling update would stop the next node before
// this one has rejoined the cluster.
const leaderlessGracePeriod = 3 * time.Second

// vacantVoteWait is how long a node is not ready because it expects a vote that the leader has not offered yet. The bound matters only if
// the leader wants fewer voters than this node does.
const vacantVoteWait = 15 * time.Second

// readinessProbe serves GET /readyz, which tells Kubernetes and load balancers whether this node is ready. A node is
// ready once it is in the cluster's roster and runs its roles, and until it drains.
type readinessProbe struct {
	monitor   *monitor
	createdAt time.Time
	// rolesStarted is set once the node's roles have caught up with a state whose roster lists this incarnation of the
	// node. It is never cleared.
	rolesStarted atomic.Bool

	// admittedAt is when a probe first found this start of the node in the roster.
	admittedAt atomic.Pointer[time.Time]
	// voteSettled is set once the node has its vote or needs none. Later changes of the voters do not make it unready.
	voteSettled atomic.Bool
}

// readyParams holds the parameters of GET /readyz.
type readyParams struct {
	Verbose bool `query:"verbose" doc:"name each check"`
}

// serveReady returns "ok" if all checks pass, and otherwise a 503 error that lists the failures.
func (p *readinessProbe) serveReady(_ context.Context, in *readyParams) (text []byte, err error) {
	cfg := p.monitor.cfg
	s := cfg.Consensus.State()
	own := p.monitor.localReport()
	entry, inRoster := s.Node(own.ID)
	admitted := inRoster && entry.Boot == own.Boot
	if admitted && own.Epoch >= s.Epoch {
		p.rolesStarted.Store(true)
	}
	state := readinessState{
		inCluster: s.LogID != 0, bootstraps: cfg.Expects, admitted: admitted, started: p.rolesStarted.Load(), draining: own.Draining,
		leaderless: !own.Quorum && time.Since(p.createdAt) >= leaderlessGracePeriod, rejections: rejectedRoles(s, own), awaitsVote: admitted && p.awaitsVote(s, entry),
	}
	if cfg.ClusterReplaced != nil {
		state.replaced = cfg.ClusterReplaced()
	}
	var failures []string
	for _, c := range state.evaluate() {
		if !c.passed {
			failures = append(failures, c.failure)
		} else if in.Verbose {
			text = fmt.Appendf(text, "[+]%s ok\n", c.name)
		}
	}
	if len(failures) > 0 {
		return nil, api.Unavailable.Errorf("node %s is not ready: %s", own.ID, strings.Join(failures, ", "))
	}
	return append(text, "ok\n"...), nil
}

// awaitsVote reports whether an admitted node has yet to get its vote. A rollout that stopped the next voter now could cost the quorum.
func (p *readinessProbe) awaitsVote(s *consensus.State, self topology.Node) bool {
	if p.voteSettled.Load() {
		return false
	}
	cfg := p.monitor.cfg
	p.admittedAt.CompareAndSwap(nil, new(time.Now()))
	expectsChange := time.Since(*p.admittedAt.Load()) < vacantVoteWait+cfg.Slack()
	var awaits bool
	if listed, votes := s.Server(self.ID); votes {
		// With an even number of voters, the leader is in the middle of a change.
		awaits = listed != cfg.Consensus.Server() || !cfg.Consensus.HasVote() || expectsChange && len(s.Voters)%2 == 0
	} else if !self.Ephemeral() {
		awaits = expectsChange && hasVacantVote(s, self, cfg.Voters) || cfg.Consensus.HasVote() && cfg.Consensus.Quorum()
	}
	if !awaits {
		p.voteSettled.Store(true)
	}
	return awaits
}

// hasVacantVote reports whether the leader is expected to give a vote to a node like self: there are too few voters, or one of them is
// gone, or one lacks the data directory that self has.
func hasVacantVote(s *consensus.State, self topology.Node, target int) bool {
	eligible := 0
	for _, n := range s.Roster {
		if !n.Ephemeral() && !slices.Contains(n.Tags, topology.TagCaller) {
			eligible++
		}
	}
	wanted := min(target, eligible)
	wanted -= 1 - wanted%2 // The number of voters is odd.
	return len(s.Voters) < wanted || slices.ContainsFunc(s.Voters, func(id topology.NodeID) bool {
		voter, admitted := s.Node(id)
		return !admitted || self.Disk && !voter.Disk
	})
}

// readinessState holds the facts that decide whether a node is ready.
type readinessState struct {
	inCluster  bool // the node has a Raft log
	bootstraps bool // the node bootstraps a cluster by itself once enough peers are up
	admitted   bool // the roster lists this incarnation of the node
	started    bool // the node's roles have caught up with its admission
	draining   bool
	leaderless bool     // the node has no leader, and leaderlessGracePeriod has passed
	rejections []string // one message per role that the node was assigned but does not run

	awaitsVote bool  // The node is admitted, and its vote is still to come.
	replaced   error // why the node's cluster no longer exists; nil = it does
}

// readinessCheck is the result of one condition that a ready node must meet. failure is the message if it does not.
type readinessCheck struct {
	name, failure string
	passed        bool
}

// evaluate runs all readiness checks. It is a pure function.
//
// Only a leader can admit a node, but the nodes that would elect the leader may not be started until this one is ready.
// To avoid that deadlock, a node that is waiting for a leader is ready regardless of its saved state. That state may be
// outdated, and without a leader nothing could update it.
func (s readinessState) evaluate() []readinessCheck {
	awaitsLeader := s.leaderless && !s.admitted
	roles := readinessCheck{"roles", "it has not started its roles yet", s.started || awaitsLeader}
	if s.admitted && s.started && len(s.rejections) > 0 {
		roles = readinessCheck{"roles", strings.Join(s.rejections, ", "), false}
	}
	cluster := readinessCheck{"cluster", "it belongs to no cluster yet", s.inCluster || s.bootstraps && awaitsLeader}
	if s.replaced != nil {
		cluster = readinessCheck{"cluster", s.replaced.Error(), false}
	}
	return []readinessCheck{
		cluster,
		{"admitted", "it is not in the roster", s.admitted || awaitsLeader},
		{"vote", "it is waiting for its vote", !s.awaitsVote},
		roles,
		{"staying", "it drains", !s.draining},
	}
}

// rejectedRoles returns a message for each role that node n was assigned but does not run, sorted by role.
func rejectedRoles(s *consensus.State, n report.Node) []string {
	var msgs []string
	reasons := report.Refused(s, n)
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		msgs = append(msgs, fmt.Sprintf("role %s does not run: %s", name, reasons[name]))
	}
	return msgs
}
