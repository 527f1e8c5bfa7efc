package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// leaderlessGracePeriod is how long a starting node waits for a leader before it reports ready without one. It is long
// enough for several elections. If the node were ready immediately, a rolling update would stop the next node before
// this one has rejoined the cluster.
const leaderlessGracePeriod = 3 * time.Second

// promotionTimeout limits how long a node stays unready while it waits for the leader to start making it a voter. The
// node expects that from its own setting for the number of voters. If the leader's setting is lower, it never happens.
const promotionTimeout = 15 * time.Second

// readinessProbe serves GET /readyz, which tells Kubernetes and load balancers whether this node is ready. A node is
// ready once it is in the cluster's roster and runs its roles, and until it drains.
type readinessProbe struct {
	monitor   *monitor // gives access to the node's configuration and its status report
	createdAt time.Time
	// rolesStarted is set once the roster lists this incarnation of the node, and the node has started the roles that the
	// cluster state assigns to it. It is never cleared.
	rolesStarted atomic.Bool

	// admittedAt is when a request to /readyz first found this incarnation of the node in the roster.
	admittedAt atomic.Pointer[time.Time]
	// promotionSettled is set once the node has become a voter, or is not expected to become one. Later changes of the
	// voters do not make the node unready.
	promotionSettled atomic.Bool
}

// readyParams holds the parameters of GET /readyz.
type readyParams struct {
	Verbose bool `query:"verbose" doc:"name each check"`
}

// serveReady returns "ok" if all checks pass, and otherwise a 503 error that lists the failures.
func (p *readinessProbe) serveReady(_ context.Context, in *readyParams) (text []byte, err error) {
	cfg := p.monitor.cfg
	s := cfg.Consensus.State()
	localReport := p.monitor.localReport()
	entry, inRoster := s.Node(localReport.ID)
	admitted := inRoster && entry.Boot == localReport.Boot
	if admitted && localReport.Epoch >= s.Epoch { // the node's roles match the current roster and graphs
		p.rolesStarted.Store(true)
	}
	// cfg.Expects is set if the node was told how many peers to wait for before it creates a cluster.
	state := readinessState{
		inCluster: s.LogID != 0, bootstraps: cfg.Expects, admitted: admitted, started: p.rolesStarted.Load(), draining: localReport.Draining,
		leaderless: !localReport.Quorum && time.Since(p.createdAt) >= leaderlessGracePeriod, roleFailures: rejectedRoles(s, localReport),
		awaitsPromotion: admitted && p.awaitsPromotion(s, entry),
	}
	if cfg.ClusterReplaced != nil {
		state.clusterGoneErr = cfg.ClusterReplaced()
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
		detail := fmt.Sprintf("node %s is not ready: %s", localReport.ID, strings.Join(failures, ", "))
		publicDetail := detail
		if rejected := slices.Sorted(maps.Keys(report.Refused(s, localReport))); len(rejected) > 0 {
			publicDetail = fmt.Sprintf("node %s is not ready: role %s does not run: %s", localReport.ID, strings.Join(rejected, ", "), api.Withheld)
		}
		return nil, &api.Error{Status: api.Unavailable.Status, Exit: api.Unavailable.Exit, Text: detail, PublicText: publicDetail}
	}
	return append(text, "ok\n"...), nil
}

// awaitsPromotion reports whether a node that is in the roster has yet to become a working voter. Such a node must not
// be ready, because a rolling update would then stop the next voter, which could cost the quorum.
func (p *readinessProbe) awaitsPromotion(s *state.State, self topology.Node) bool {
	if p.promotionSettled.Load() {
		return false
	}
	cfg := p.monitor.cfg
	p.admittedAt.CompareAndSwap(nil, new(time.Now()))
	// cfg.Slack extends the timeout while the machine is overloaded.
	beforeTimeout := time.Since(*p.admittedAt.Load()) < promotionTimeout+cfg.Slack()+cfg.Consensus.CommitSlack()
	var awaits bool
	if serverID, isVoter := s.Server(self.ID); isVoter {
		// The state lists this node as a voter. It is not working yet if the listed Raft server ID is that of an earlier
		// incarnation, or if Raft is not running here, which HasVote tells. The node also waits while the number of voters is
		// even. The leader aims for an odd number, so it is then in the middle of a change.
		awaits = serverID != cfg.Consensus.Server() || !cfg.Consensus.HasVote() || beforeTimeout && len(s.Voters)%2 == 0
	} else if !self.Ephemeral() {
		// If Raft already runs on a node that is not listed as a voter, the leader has started to add it.
		awaits = beforeTimeout && hasVoterVacancy(s, self, cfg.Voters) || cfg.Consensus.HasVote() && cfg.Consensus.Quorum()
	}
	if !awaits {
		p.promotionSettled.Store(true)
	}
	return awaits
}

// hasVoterVacancy reports whether the leader is expected to make a node like self a voter. That is the case if the
// cluster could have more voters without exceeding maxVoters, if a voter has left the roster, or if self has a data
// directory and a voter has none.
func hasVoterVacancy(s *state.State, self topology.Node, maxVoters int) bool {
	eligible := 0
	for _, n := range s.Roster {
		// Ephemeral nodes never vote. Nor do callers, the temporary nodes that commands such as "weir run --join" start.
		if !n.Ephemeral() && !slices.Contains(n.Tags, topology.TagCaller) {
			eligible++
		}
	}
	wanted := min(maxVoters, eligible)
	wanted -= 1 - wanted%2 // round down to an odd number of voters
	return len(s.Voters) < wanted || slices.ContainsFunc(s.Voters, func(id topology.NodeID) bool {
		voter, admitted := s.Node(id)
		return !admitted || self.Disk && !voter.Disk
	})
}

// readinessState holds the facts that decide whether a node is ready.
type readinessState struct {
	inCluster    bool // the node has a Raft log
	bootstraps   bool // the node bootstraps a cluster by itself once enough peers are up
	admitted     bool // the roster lists this incarnation of the node
	started      bool // the node has started the roles that the state assigns to this incarnation
	draining     bool
	leaderless   bool     // the node has no leader, and leaderlessGracePeriod has passed
	roleFailures []string // one message per role that the node was assigned but does not run

	awaitsPromotion bool  // the node is in the roster, and is expected to become a voter
	clusterGoneErr  error // why the node's cluster no longer exists; nil if it does
}

// readinessCheck is the result of one condition that a ready node must meet. failure is the message if it does not.
type readinessCheck struct {
	name, failure string
	passed        bool
}

// evaluate runs all readiness checks. It is a pure function.
//
// Only a leader can add a node to the roster. But Kubernetes may not start the nodes that would elect a leader until
// this one is ready. To avoid that deadlock, a node that is waiting for a leader passes the checks of its admission and
// its roles. Those checks rely on the cluster state that the node last saved. That state may be outdated, and without a
// leader nothing could update it.
func (s readinessState) evaluate() []readinessCheck {
	awaitsLeader := s.leaderless && !s.admitted
	roles := readinessCheck{"roles", "it has not started its roles yet", s.started || awaitsLeader}
	if s.admitted && s.started && len(s.roleFailures) > 0 {
		roles = readinessCheck{"roles", strings.Join(s.roleFailures, ", "), false}
	}
	cluster := readinessCheck{"cluster", "it belongs to no cluster yet", s.inCluster || s.bootstraps && awaitsLeader}
	if s.clusterGoneErr != nil {
		cluster = readinessCheck{"cluster", s.clusterGoneErr.Error(), false}
	}
	return []readinessCheck{
		cluster,
		{"admitted", "it is not a cluster member yet", s.admitted || awaitsLeader},
		{"vote", "it is waiting to become a voter", !s.awaitsPromotion},
		roles,
		{"staying", "it is draining", !s.draining},
	}
}

// rejectedRoles returns a message for each role that node n was assigned but does not run, sorted by role.
func rejectedRoles(s *state.State, n report.Node) []string {
	var msgs []string
	reasons := report.Refused(s, n)
	for _, name := range slices.Sorted(maps.Keys(reasons)) {
		msgs = append(msgs, fmt.Sprintf("role %s does not run: %s", name, reasons[name]))
	}
	return msgs
}
