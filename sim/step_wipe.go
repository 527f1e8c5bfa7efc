package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/draw"
	"weir/sim/internal/check"
	"weir/topology"
)

// This file implements the scenario steps "wipe" and "reinstall", which destroy a node together with its disk and start
// a fresh one: under a new name for a wipe, and under the old name for a reinstall.
//
// A step selects its nodes by targets, such as "work-1" or "random worker". A word like "worker", "sink" or "all", which
// stands for a set of nodes, is called a class. This file also implements the classes "owner" and "backup".
//
// The type member has nothing to do with gossip. It is a simulated node across all its restarts. Its field current is the
// running incarnation, or nil, and latest is the one that was started last.

const (
	// defaultReplaceDelay is the default time from a wipe until the fresh node starts.
	defaultReplaceDelay = time.Second
	// wipeRetryInterval is how often a random wipe tries again to find a node that the cluster can afford to lose.
	wipeRetryInterval = 250 * time.Millisecond
	// maxVoterRemovalDelay is how long after the end of a drain the leader may still remove that node from the voters. It
	// determines member.drainEffectsEndAt.
	maxVoterRemovalDelay = 3 * time.Second
)

// These classes select the nodes that hold the primary or the backup replica of a shard. A role or a node with the same
// name takes precedence.
const (
	classOwner  = "owner"
	classBackup = "backup"
)

// parseWipe parses the arguments of "wipe NODES" and "reinstall NODES".
//
// A scenario runs either the roles of a user's pipeline file, in which case Scenario.Real is set, or synthetic roles. The
// checks for synthetic roles cannot tell which records are legitimately lost with a disk. With them, the target must be
// random, so that the run can choose a node whose loss is harmless.
func (p *scenarioParser) parseWipe(a *stepAction, words []string) (err error) {
	a.groups, err = p.parseGroups(words, "|", 1) // Some steps take several groups of targets. A wipe acts on the first.
	isFixed := func(t stepTarget) bool { return !t.random }
	switch {
	case err != nil:
		return err
	case p.s.Real == nil && slices.ContainsFunc(a.groups[0], isFixed):
		return fmt.Errorf("%s needs real roles, or a random node: name a pipeline file with input, or write %s random worker", a.verb, a.verb)
	case a.verb == verbReinstall && !p.s.Disks:
		return errors.New("reinstall needs nodes that keep their names: add a line \"disks\"")
	}
	return nil
}

// startWipe kills the members for good. The caller must call replace at replaceAt, which starts a fresh node with an
// empty disk and the same roles for each of them.
func (d *scenarioDriver) startWipe(st scenarioStep, members []*member) (replace func() error, replaceAt time.Duration) {
	for _, m := range members {
		d.cluster.kill(m)
		m.wiped = true
		m.startBlockers++ // keeps other steps from restarting it
	}
	return func() error {
		for _, m := range members {
			name := m.name
			if st.action.verb == verbWipe {
				name = d.scenario.registerReplacement(m)
			}
			fresh := d.cluster.addMember(name, m.roles)
			fresh.ephemeral = m.ephemeral
			if name == m.name {
				fresh.dirName = m.dirName + "+" // a new, empty data directory
			}
			// A hash of the seed and the directory name acts as a coin toss. Half of the time, the fresh node gets the old one's machine
			// and address, as if only the disk had been replaced.
			if draw.Mix(d.cluster.seed, draw.Hash(fresh.dirName))%2 == 0 {
				fresh.addr = m.addr
				fresh.machine = m.machine
			}
			if err := d.cluster.startNode(fresh); err != nil {
				return err
			}
		}
		return nil
	}, min(d.scenario.Length, d.net.Now()+cmp.Or(st.duration, defaultReplaceDelay))
}

// postponeWipe is called when step i has found no node. If the step is a random wipe or reinstall, and the scenario has
// time left, it queues the step again and returns true.
func (d *scenarioDriver) postponeWipe(i int, st scenarioStep) bool {
	next := d.net.Now() + wipeRetryInterval
	if !slices.Contains(diskLossVerbs, st.action.verb) || !st.action.groups[0][0].random || next >= d.scenario.Length {
		return false
	}
	d.runAt(next, func() error { return d.startStep(i, st) })
	return true
}

// registerReplacement adds a node with the roles of m to the scenario, and returns its new name. Modifying the scenario
// is safe because each run has its own copy.
func (s *Scenario) registerReplacement(m *member) string {
	prefix := "new"
	for slices.ContainsFunc(s.allNames(), func(name string) bool { return check.RoleOf(name) == prefix }) {
		prefix += "-new"
	}
	name := nodeName(prefix, len(s.replacements)+1)
	s.replacements = append(s.replacements, nodeSpec{name: name, roles: m.roles})
	return name
}

// isReplacementInClass reports whether m has replaced a wiped node, and belongs to a class such as "all" or "sink". It
// returns false if class is also the name of a role, which takes precedence.
func (s *Scenario) isReplacementInClass(m *member, class string) bool {
	if !slices.ContainsFunc(s.replacements, func(n nodeSpec) bool { return n.name == m.name }) || slices.Contains(s.Graph.Roles(), class) {
		return false
	}
	return class == "all" || slices.ContainsFunc(m.roles, func(role string) bool { return classOf(findRole(s.Roles, role).Kind) == class })
}

// canWipe reports whether the pipeline survives the loss of m and its disk. That requires that m has no input that only
// it can read, no last replica of any state, and no vote that the quorum needs.
func (d *scenarioDriver) canWipe(m *member) bool {
	c := d.cluster
	if slices.ContainsFunc(m.roles, func(role string) bool { return !d.scenario.canMoveToEmptyNode(role) }) || d.hasPendingRecovery() {
		return false
	}
	leader, view := c.leader() // view is the cluster's state as that leader sees it
	// The leader's view is unreliable if it lacks a quorum, or follows a log that "weir cluster recover" has replaced.
	if leader == nil || !view.Quorum || c.hasOldLog(leader) {
		return false
	}
	// survives reports whether the node with this ID can be counted on after the wipe. A node that is down counts if the nodes
	// have data directories (dataRoot), since it then returns with its state. Two kinds of nodes do not count, because the
	// leader's view of them may be outdated: a reinstalled node no longer has what its old disk had, and a draining node is
	// giving up its vote.
	survives := func(id topology.NodeID) bool {
		return slices.ContainsFunc(c.members, func(other *member) bool {
			hasOriginalDisk := !other.wiped && other.dirName == other.name // A reinstall changes dirName.
			isDraining := other.draining != nil || d.net.Now() < other.drainEffectsEndAt
			return other != m && other.latest != nil && other.latest.id == id && hasOriginalDisk && !isDraining && (other.current != nil || c.dataRoot != "")
		})
	}
	lostVoters := slices.DeleteFunc(slices.Clone(view.Voters), survives)
	// Keep a majority of the voters, and spare a node that is about to become a voter.
	if 2*len(lostVoters) >= len(view.Voters) || m.current.node.View().IsVoter && !slices.Contains(view.Voters, m.current.id) {
		return false
	}
	// A replica on an evicted node does not count, because the leader is about to remove it.
	isSafe := func(r state.Replica) bool { return survives(r.Node) && slices.Contains(view.Roster, r.Node) }
	return !slices.ContainsFunc(view.Shards, func(sh state.Shard) bool { return !isSafe(sh.Owner) && !isSafe(sh.Backup) })
}

// canMoveToEmptyNode reports whether a node with an empty disk can take over the work of a role.
func (s *Scenario) canMoveToEmptyNode(role string) bool {
	if s.Real != nil {
		return s.Real.Portable(role)
	}
	r := findRole(s.Roles, role)
	return r.Kind == topology.KindGo && r.Tagged == 0 // a stateless Go handler whose role requires no node tag
}

// hasPendingRecovery reports whether the scenario has a "recover" step that has not ended yet. Such a step kills voters,
// and relies on restarting them later, which a wipe would make impossible.
func (d *scenarioDriver) hasPendingRecovery() bool {
	return slices.ContainsFunc(d.scenario.steps, func(st scenarioStep) bool {
		return st.action.verb == verbRecover && d.net.Now() <= st.at+cmp.Or(st.duration, d.scenario.Length)
	})
}

// shards returns the shards as the leader sees them. Without a leader, it uses the node with the most recent state.
func (c *simCluster) shards() []state.Shard {
	leader, best := c.leader()
	for _, m := range c.members {
		if leader != nil || m.latest == nil {
			continue
		}
		if v := m.latest.node.View(); cmp.Or(cmp.Compare(v.Term, best.Term), cmp.Compare(v.Epoch, best.Epoch)) > 0 {
			best = v
		}
	}
	return best.Shards
}

// isReplica reports whether m is the owner (for classOwner) or the backup (for classBackup) of any shard.
func (c *simCluster) isReplica(m *member, class string) bool {
	return m.latest != nil && slices.ContainsFunc(c.shards(), func(sh state.Shard) bool {
		return class == classOwner && sh.Owner.Node == m.latest.id || class == classBackup && sh.Backup.Node == m.latest.id
	})
}
