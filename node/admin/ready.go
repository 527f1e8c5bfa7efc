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

// aloneAfter is how long a node that starts waits for a leader before it is ready without one: several elections. If it were ready at
// once, a rolling update would stop the next node before this one is back in the cluster.
const aloneAfter = 3 * time.Second

// vacantVoteWait is how long a node is not ready because it expects a vote that the leader has not offered yet. The bound matters only if
// the leader wants fewer voters than this node does.
const vacantVoteWait = 15 * time.Second

// probe answers whether this node is ready.
type probe struct {
	monitor *monitor
	began   time.Time
	started atomic.Bool // The roles have followed a State that admits this start of the node.

	// admittedAt is when a probe first found this start of the node in the roster.
	admittedAt atomic.Pointer[time.Time]
	// voteSettled is set once the node has its vote or needs none. Later changes of the voters do not make it unready.
	voteSettled atomic.Bool
}

type readiness struct {
	Verbose bool `query:"verbose" doc:"name each check"`
}

func (p *probe) ready(_ context.Context, in *readiness) (text []byte, err error) {
	cfg := p.monitor.cfg
	s := cfg.Consensus.State()
	own := p.monitor.report()
	logged, inRoster := s.Node(own.ID)
	admitted := inRoster && logged.Boot == own.Boot
	if admitted && own.Epoch >= s.Epoch {
		p.started.Store(true)
	}
	now := condition{
		inCluster: s.LogID != 0, expects: cfg.Expects, admitted: admitted, started: p.started.Load(), draining: own.Draining,
		alone: !own.Quorum && time.Since(p.began) >= aloneAfter, refusals: refusals(s, own), awaitsVote: admitted && p.awaitsVote(s, logged),
	}
	if cfg.ClusterReplaced != nil {
		now.replaced = cfg.ClusterReplaced()
	}
	var failures []string
	for _, c := range now.checks() {
		if !c.holds {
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
func (p *probe) awaitsVote(s *consensus.State, self topology.Node) bool {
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

// condition is what decides whether a node is ready.
type condition struct {
	inCluster bool
	expects   bool // It forms a cluster when enough peers are there.
	admitted  bool // The roster has this start of the node.
	started   bool // Its roles have learned that.
	draining  bool
	alone     bool // It hears of no leader, and has waited for one.
	refusals  []string

	awaitsVote bool  // The node is admitted, and its vote is still to come.
	replaced   error // why the node's cluster no longer exists; nil = it does
}

// check is one thing that must hold for a node to be ready.
type check struct {
	name, failure string
	holds         bool
}

// checks is pure. Only a leader admits a node, and the nodes that would elect one may not start before this one is ready. So a node that
// waits for a leader is ready, whatever its saved State says: that may be old, and nobody could change it.
func (c condition) checks() []check {
	waits := c.alone && !c.admitted
	roles := check{"roles", "it has not started its roles yet", c.started || waits}
	if c.admitted && c.started && len(c.refusals) > 0 {
		roles = check{"roles", strings.Join(c.refusals, ", "), false}
	}
	cluster := check{"cluster", "it belongs to no cluster yet", c.inCluster || c.expects && waits}
	if c.replaced != nil {
		cluster = check{"cluster", c.replaced.Error(), false}
	}
	return []check{
		cluster,
		{"admitted", "it is not in the roster", c.admitted || waits},
		{"vote", "it is waiting for its vote", !c.awaitsVote},
		roles,
		{"staying", "it drains", !c.draining},
	}
}

// refusals has a sentence for each role that a node was given and refuses, sorted.
func refusals(s *consensus.State, n report.Node) []string {
	var sentences []string
	refused := report.Refused(s, n)
	for _, name := range slices.Sorted(maps.Keys(refused)) {
		sentences = append(sentences, fmt.Sprintf("role %s does not run: %s", name, refused[name]))
	}
	return sentences
}
