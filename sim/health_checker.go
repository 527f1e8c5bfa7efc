package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/node"
	"weir/sim/internal/check"
)

const (
	// maxFormationTime is how long connected nodes may take to become a complete cluster. It allows for an election, and
	// for the eviction and replacement of a dead voter.
	maxFormationTime = 30 * time.Second
	// minStableTime is how long one leader must keep the cluster complete, so that constant elections do not pass.
	minStableTime = 3 * time.Second
	// maxCommitTime is how long all proposals of a node may fail. It allows for an election and a new connection.
	maxCommitTime = 20 * time.Second
	// wantedVoters is the default of --voters, which no scenario changes.
	wantedVoters = 3
)

// healthChecker checks what an election alone does not show. While all running nodes are connected:
//
//   - They become a complete cluster: one leader stays, each node has joined, and enough of them vote (I33).
//   - Each node can commit, whether or not it leads (I34).
//
// Both limits start anew whenever a node starts or stops.
type healthChecker struct {
	forms, commits check.Property
	violations     []check.Violation

	processes       []*incarnation // those that ran in the previous sample
	incompleteSince time.Duration  // the last sample in which the cluster was stable, or did not have to be
	stableTerm      uint64         // the term in which the cluster is complete; 0 if it is not
	stableSince     time.Duration
	isPending       bool                           // the cluster must become stable, and has not yet
	failingSince    map[*incarnation]time.Duration // when each node's current series of failed proposals began
}

func newHealthChecker() *healthChecker {
	return &healthChecker{
		forms:   check.Property{Rule: "I33", Unit: "sample", Promise: "connected nodes form a cluster with all its voters and a leader that stays"},
		commits: check.Property{Rule: "I34", Unit: "sample", Promise: "every connected node can commit changes"},

		failingSince: make(map[*incarnation]time.Duration),
	}
}

// observe takes a sample. isConnected says that all running nodes are connected, and have not lost their quorum.
func (c *healthChecker) observe(s clusterSample, isConnected bool) {
	var processes []*incarnation
	for _, m := range s.running {
		processes = append(processes, m.current)
	}
	if !isConnected || !slices.Equal(processes, c.processes) {
		c.processes, c.incompleteSince = processes, s.at
		clear(c.failingSince)
	}
	if c.isPending = false; isConnected {
		c.checkFormation(s)
		c.checkCommits(s)
	}
}

func (c *healthChecker) checkFormation(s clusterSample) {
	c.forms.Checks++
	term, lack := findLack(s)
	if term != c.stableTerm {
		c.stableTerm, c.stableSince = term, s.at
	}
	if c.isPending = term == 0 || s.at-c.stableSince < minStableTime; !c.isPending {
		c.incompleteSince = s.at
	} else if s.at-c.incompleteSince > s.conditions.Extend(maxFormationTime, check.FormationExchanges) {
		c.report(&c.forms, s.at, "the cluster has not been complete and stable since %v: %s", c.incompleteSince,
			cmp.Or(lack, "its leader or its nodes keep changing"))
		c.incompleteSince = s.at
	}
}

// findLack returns the leader's term if the cluster is complete, or else 0 and what it lacks.
func findLack(s clusterSample) (term uint64, lack string) {
	leaderIndex := slices.IndexFunc(s.views, func(v node.View) bool { return v.Leads })
	if leaderIndex < 0 {
		return 0, "it has no leader"
	}
	leader, candidates, voters := s.views[leaderIndex], 0, 0
	for i, m := range s.running {
		switch id := m.current.id; {
		case m.current.secretRejected.Load(): // The process has exited.
		case !slices.Contains(leader.Roster, id):
			return 0, fmt.Sprintf("%s has not joined", id)
		case s.views[i].Term != leader.Term:
			return 0, fmt.Sprintf("%s does not follow the leader", id)
		case s.views[i].Leads && i != leaderIndex: // After a recovery, two logs may be in the same term.
			return 0, fmt.Sprintf("%s leads too", id)
		case slices.Contains(leader.Voters, id):
			voters++
		case !m.ephemeral:
			candidates++
		}
	}
	if voters < wantedVoters && voters+candidates >= wantedVoters {
		return 0, fmt.Sprintf("it has %d of %d voters", voters, wantedVoters)
	}
	return leader.Term, ""
}

func (c *healthChecker) checkCommits(s clusterSample) {
	for _, inc := range c.processes {
		committed, failed := inc.proposals.committed.Swap(false), inc.proposals.failed.Swap(false)
		if !committed && !failed {
			continue
		}
		c.commits.Checks++
		switch since, isFailing := c.failingSince[inc]; {
		case committed:
			delete(c.failingSince, inc)
		case !isFailing:
			c.failingSince[inc] = s.at
		case s.at-since > s.conditions.Extend(maxCommitTime, check.ElectionExchanges):
			c.report(&c.commits, s.at, "all proposals of %s have failed since %v", inc.id, since)
			delete(c.failingSince, inc)
		}
	}
}

// report counts a violation, and describes it if it is the property's first.
func (c *healthChecker) report(p *check.Property, at time.Duration, format string, args ...any) {
	if p.Violations++; p.Violations == 1 {
		c.violations = append(c.violations, check.Violation{Rule: p.Rule, At: at, Text: fmt.Sprintf(format, args...)})
	}
}

// isWaiting reports whether the run must continue, to show whether the cluster becomes stable in time.
func (c *healthChecker) isWaiting() bool { return c.isPending && c.forms.Violations == 0 }

// finish adds the checker's findings to a result.
func (c *healthChecker) finish(res *Result) {
	res.Violations = append(res.Violations, c.violations...)
	res.Properties = append(res.Properties, c.forms, c.commits)
}

// proposalTracker records the results of a node's own proposals, such as checkpoints, since the last sample.
type proposalTracker struct{ committed, failed atomic.Bool }

// intercept implements consensus.Wraps.Propose.
func (t *proposalTracker) intercept(ctx context.Context, cmd state.Command, next func(context.Context, state.Command) error) error {
	err := next(ctx, cmd)
	if !errors.Is(err, consensus.ErrNoLeader) { // A rejected command is a log entry too.
		t.committed.Store(true)
	} else if !errors.Is(ctx.Err(), context.Canceled) {
		t.failed.Store(true)
	}
	return err
}

// isForming reports whether the process that creates the cluster is running, and no node knows any voters yet.
func (c *simCluster) isForming(views []node.View) bool {
	knowsVoters := func(v node.View) bool { return len(v.Voters) > 0 }
	return c.bootstrap.current != nil && c.bootstrap.startCount == 1 && !slices.ContainsFunc(views, knowsVoters)
}
