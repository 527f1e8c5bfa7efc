package sim

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"weir/consensus/state"
	"weir/internal/fault"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
)

// parseRecover parses the arguments of the scenario step "recover NODE [behind TIME]". A step is one action in a
// scenario's script. NODE is the survivor that starts the new log, and TIME is how long it is cut off beforehand.
func (p *scenarioParser) parseRecover(a *stepAction, words []string) (err error) {
	if n := len(words); n > 2 && words[n-2] == "behind" {
		if a.delay, err = parseDuration(words[n-1]); err != nil {
			return err
		}
		words = words[:n-2]
	}
	if a.groups, err = p.parseGroups(words, "|", 1); err != nil {
		return err
	}
	// The target must be a single node. Reject lists of targets, and words that stand for several nodes, unless "random"
	// picks one of them. staticNodes expands a word such as a role's name. The nodes of "voter", "follower" and "rest" are
	// known only at run time.
	if t := a.groups[0][0]; len(a.groups) > 1 || len(a.groups[0]) > 1 || len(p.s.knownTargetNodes(t)) > 1 ||
		!t.random && slices.Contains([]string{"voter", "follower", "rest"}, t.selector) {
		return errors.New("recover takes one node, as in: recover random follower behind 5s")
	}
	return nil
}

// startRecovery executes a "recover" step, which simulates the loss of the quorum and its repair by "weir cluster
// recover":
//
//  1. survivor is partitioned from the voters for the step's "behind" time, so that its Raft log falls behind.
//  2. All other voters are killed.
//  3. survivor is asked to start a new log. The request is retried, because a node rejects it if it has recently heard
//     from a leader.
//
// undo heals the partition and, if the step has a duration, restarts the killed voters. Those that have a data directory
// return with their old log.
//
// In the simulator, a member is a node across all its restarts. Its field current is its running process, if any, and
// latest is its most recently started one, which may have stopped.
func (d *scenarioDriver) startRecovery(st scenarioStep, survivor *member) (undo func() error) {
	c := d.cluster
	c.history.Add(check.Event{Kind: check.EventFaultBegin, Text: st.text})
	// Drop all packets between survivor and the voters, in both directions.
	healPartition := d.net.Impose(fault.Cut{}, fault.Scope{From: []string{survivor.name}, To: memberNames(c.possibleVoters(survivor)), Both: true})
	var lostVoters []*member
	var stepEnded atomic.Bool
	d.runAt(st.at+st.action.delay, func() error {
		if stepEnded.Load() {
			return nil
		}
		lostVoters = c.possibleVoters(survivor)
		// Record whether the recovery will roll back a change of a shard's replicas.
		d.rolledBackShardChange = d.rolledBackShardChange || c.missesShardChange(survivor)
		for _, m := range lostVoters {
			c.forceStop(m) // kills an earlier process of the member that is still draining
			// No other step may restart the voter while startBlockers is positive. undo restarts it if startPending is set.
			if m.startBlockers++; m.current != nil {
				m.startPending = true
				c.kill(m)
			}
		}
		d.submitCommand(verbRecover, adminCommand{target: survivor, call: func(n *node.Node) error {
			if stepEnded.Load() {
				return nil
			}
			_, err := n.Recover(context.Background(), api.Recover{Cluster: n.Cluster()})
			if err == nil {
				c.history.Add(check.Event{Kind: check.EventRecovered, Node: n.ID()})
			}
			return err
		}})
		return nil
	})
	return func() error {
		stepEnded.Store(true)
		healPartition()
		c.history.Add(check.Event{Kind: check.EventFaultEnd, Text: st.text})
		if st.duration == 0 {
			return nil
		}
		for _, m := range lostVoters {
			m.startBlockers--
		}
		d.restartMembers(slices.DeleteFunc(lostVoters, func(m *member) bool { return !m.startPending }))
		return nil
	}
}

// missesShardChange reports whether any node has seen a newer change of a shard's replicas than survivor has. Each change
// raises the shard's epoch.
func (c *simCluster) missesShardChange(survivor *member) bool {
	newestEpoch := func(m *member) (epoch uint64) {
		for _, sh := range m.latest.node.View().Shards {
			epoch = max(epoch, sh.Epoch)
		}
		return epoch
	}
	return slices.ContainsFunc(c.members, func(m *member) bool { return m.latest != nil && newestEpoch(m) > newestEpoch(survivor) })
}

// branchOutdatedState identifies the rare branch in which a node fails a pipeline because of an outdated replica.
const branchOutdatedState = "a recovered log names outdated state"

// hasUnusableState reports whether a shard has lost its last replica, or a node has found a replica to be outdated.
func (c *simCluster) hasUnusableState() bool {
	isLost := func(sh state.Shard) bool { return sh.Lost }
	return slices.ContainsFunc(c.shards(), isLost) || c.history.Reached()[branchOutdatedState] > 0
}

// recoveryIndexGap separates the indexes of the original log from those of a recovered one. A recovery skips at least
// this many indexes, so that it never reuses the index of a lost entry. All indexes of the original log are below it.
const recoveryIndexGap = 1 << 32

// hasOldLog reports whether m still follows a log that a recovery has replaced. Its view of the voters and of the shard
// replicas is then unreliable.
func (c *simCluster) hasOldLog(m *member) bool {
	var ownIndex, newestIndex uint64
	for _, e := range c.history.All {
		if e.Kind == check.EventState { // a node has applied the log up to State.Index
			newestIndex = max(newestIndex, e.State.Index)
			if e.Node == m.latest.id {
				ownIndex = e.State.Index
			}
		}
	}
	return newestIndex-ownIndex >= recoveryIndexGap
}

// hadSplitBrain reports whether the original log has grown after a recovery, which means that the returning voters have
// elected a leader of their own.
func (c *simCluster) hadSplitBrain() bool {
	recovered, lastOldIndex := false, uint64(0)
	for _, e := range c.history.All {
		switch {
		case e.Kind == check.EventRecovered, e.Kind == check.EventState && e.State.Index >= recoveryIndexGap:
			recovered = true
		case e.Kind != check.EventState || e.State.Index <= lastOldIndex: // not a new entry of the original log
		case recovered:
			return true
		default:
			lastOldIndex = e.State.Index
		}
	}
	return false
}

// possibleVoters returns the members, other than except, that any running node considers to be voters. If all nodes are
// down, it uses the last cluster state that each of them has seen.
func (c *simCluster) possibleVoters(except *member) (voters []*member) {
	sources := c.runningMembers()
	if len(sources) == 0 {
		sources = slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.latest == nil })
	}
	for _, source := range sources {
		ids := source.latest.node.View().Voters
		for _, m := range c.members {
			if m != except && m.latest != nil && slices.Contains(ids, m.latest.id) && !slices.Contains(voters, m) {
				voters = append(voters, m)
			}
		}
	}
	return voters
}
