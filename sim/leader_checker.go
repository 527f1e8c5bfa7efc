package sim

import (
	"fmt"
	"slices"
	"time"

	"weir/node"
	"weir/sim/internal/check"
	"weir/topology"
)

const (
	// maxLeaderlessTime is how long a connected majority of the voters may be without a leader.
	maxLeaderlessTime = 10 * time.Second
	// maxStarvedLeaderlessTime applies instead if several voters are starved at the same time. Each of the round trips of
	// an election may then take as long as two stalls.
	maxStarvedLeaderlessTime = 20 * time.Second
	// maxToleratedStall is the longest stall with which a starved voter still counts towards that majority.
	maxToleratedStall = 1500 * time.Millisecond
)

// clusterSample is what the running nodes know at one moment.
type clusterSample struct {
	at         time.Duration
	running    []*member
	views      []node.View      // of each running member
	conditions check.Conditions // the worst so far
}

// obstacle is a cut or a gateway, which a relay can bypass.
type obstacle struct {
	hit      []*member // the nodes that do not count as connected unless there is a relay
	involved []*member // the nodes that cannot be that relay
	until    time.Duration
}

// leaderChecker checks that a connected majority of the voters has a leader within maxLeaderlessTime. It samples the
// nodes during the run, because the history does not say which nodes a network fault hits, or when a leader steps down.
type leaderChecker struct {
	property   check.Property
	violations []check.Violation
	excusedTo  map[*member]time.Duration // until when a fault keeps each node from counting towards the majority
	starvedTo  map[*member]time.Duration // when each node's latest "starve" step ends
	lastHeldAt time.Duration             // the latest sample with a leader, or without a connected majority
	limit      time.Duration             // how long after that sample there must be a leader
	longestGap time.Duration             // the longest time that has been observed without a leader

	mayRelay    bool
	obstacles   []obstacle
	hasMajority bool // a majority was connected in the latest sample
}

func newLeaderChecker(mayRelay bool) *leaderChecker {
	return &leaderChecker{
		property:  check.Property{Rule: "I30", Unit: "sample", Promise: "a connected majority of the voters has a leader within 10 s, or longer on slow machines"},
		excusedTo: make(map[*member]time.Duration), starvedTo: make(map[*member]time.Duration), limit: maxLeaderlessTime,
		mayRelay: mayRelay,
	}
}

// observeStep records a step that lasts from now to end. groups holds its targets, and all holds every member.
func (c *leaderChecker) observeStep(a stepAction, groups [][]*member, all []*member, now, end time.Duration) {
	// The nodes of the largest side of a network fault can still reach each other.
	hit := all
	if len(groups) > 0 {
		sides := slices.SortedStableFunc(slices.Values(groups), func(a, b []*member) int { return len(a) - len(b) })
		hit = slices.Concat(sides[:max(1, len(sides)-1)]...)
	}
	if a.verb == verbRecover {
		hit = all
	}
	if a.verb == verbCut || slices.Contains(gatewayVerbs, a.verb) {
		c.obstacles = append(c.obstacles, obstacle{hit, slices.Concat(groups...), end})
	}
	for _, m := range hit {
		overlapsStarvation := a.verb == verbStarve && now < c.starvedTo[m] // Together, two steps may stall a node for good.
		if overlapsStarvation || hindersElection(a) {
			c.excusedTo[m] = max(c.excusedTo[m], end)
		}
		if a.verb == verbStarve {
			c.starvedTo[m] = max(c.starvedTo[m], end)
		}
	}
}

// hindersElection reports whether a step may keep the running nodes that it hits from taking part in an election.
func hindersElection(a stepAction) bool {
	switch a.verb {
	case verbStarve:
		return a.delay > maxToleratedStall
	case verbLoss, verbLag, verbMTU:
		return !isCondition(a)
	case verbFreeze, verbPartition, verbRecover:
		return true
	}
	return false
}

// isConnected reports whether no fault keeps a running node from the others.
func (c *leaderChecker) isConnected(m *member, s clusterSample) bool {
	var hit, involved []*member
	for _, o := range c.obstacles {
		if s.at < o.until {
			hit, involved = append(hit, o.hit...), append(involved, o.involved...)
		}
	}
	canRelay := func(other *member) bool {
		return c.mayRelay && !other.isBehindGateway && s.at >= c.excusedTo[other] && !slices.Contains(involved, other)
	}
	return s.at >= c.excusedTo[m] && (!slices.Contains(hit, m) || slices.ContainsFunc(s.running, canRelay))
}

// areAllConnected reports whether all running nodes are connected, and none is starved.
func (c *leaderChecker) areAllConnected(s clusterSample) bool {
	return !slices.ContainsFunc(s.running, func(m *member) bool { return !c.isConnected(m, s) || s.at < c.starvedTo[m] })
}

func (c *leaderChecker) observe(s clusterSample) {
	now, running, views := s.at, s.running, s.views
	hasLeader := slices.ContainsFunc(views, func(v node.View) bool { return v.Leads })
	if c.hasMajority = c.hasConnectedMajority(s); c.hasMajority {
		c.property.Checks++
	}
	if hasLeader || !c.hasMajority {
		c.lastHeldAt, c.limit = now, maxLeaderlessTime
	}
	starved := 0
	for i, m := range running {
		if views[i].IsVoter && now < c.starvedTo[m] {
			starved++
		}
	}
	if starved > 1 {
		c.limit = maxStarvedLeaderlessTime
	}
	c.longestGap = max(c.longestGap, now-c.lastHeldAt)
	if now-c.lastHeldAt < s.conditions.Extend(c.limit, check.ElectionExchanges) {
		return
	}
	if c.property.Violations++; c.violations == nil {
		text := fmt.Sprintf("a majority of the voters is connected, and has had no leader since %v", c.lastHeldAt)
		c.violations = append(c.violations, check.Violation{Rule: c.property.Rule, At: now, Text: text})
	}
	c.lastHeldAt = now
}

// hasConnectedMajority reports whether the nodes that run Raft and are not excused include a majority of the voters. If
// they disagree about who the voters are, that must hold for each of their lists.
func (c *leaderChecker) hasConnectedMajority(s clusterSample) bool {
	connected := make(map[topology.NodeID]bool)
	var lists [][]topology.NodeID
	for i, m := range s.running {
		if v := s.views[i]; v.IsVoter && len(v.Voters) > 0 && c.isConnected(m, s) {
			connected[m.current.id] = true
			lists = append(lists, v.Voters)
		}
	}
	for _, voters := range lists {
		missing := slices.DeleteFunc(slices.Clone(voters), func(id topology.NodeID) bool { return connected[id] })
		if 2*len(missing) >= len(voters) {
			return false
		}
	}
	return len(lists) > 0
}

// finish adds the checker's findings to a result.
func (c *leaderChecker) finish(res *Result) {
	res.Violations = append(res.Violations, c.violations...)
	res.Properties = append(res.Properties, c.property)
	res.longestLeaderless = c.longestGap
}
