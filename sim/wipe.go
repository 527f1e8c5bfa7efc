package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"weir/consensus"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/topology"
)

// This file has the steps wipe and reinstall, and the targets that name the replicas of keyed state.

const (
	// replaceAfter is the default time from a wipe until the fresh node starts.
	replaceAfter = time.Second
	// wipeRetry is how often a random wipe looks for a node that the cluster can spare.
	wipeRetry = 250 * time.Millisecond
	// drainSettles is how long after the end of a drain the leader may still take that node's vote.
	drainSettles = 3 * time.Second
)

// These targets name the nodes that have the state of a role. A role or a node with such a name takes precedence.
const (
	classOwner  = "owner"
	classBackup = "backup"
)

// wiping reads "NODES". The checks of synthetic work cannot tell what is rightly lost with a disk, so there the run must pick the node.
func (p *parser) wiping(a *action, words []string) (err error) {
	a.groups, err = p.groups(words, "|", 1)
	named := func(t target) bool { return !t.random }
	switch {
	case err != nil:
		return err
	case p.s.Real == nil && slices.ContainsFunc(a.groups[0], named):
		return fmt.Errorf("%s needs real roles, or a random node: name a pipeline file with input, or write %s random worker", a.verb, a.verb)
	case a.verb == verbReinstall && !p.s.Disks:
		return errors.New("reinstall needs nodes that keep their names: add a line \"disks\"")
	}
	return nil
}

// wipe loses members for good with their disks. At the time back, replace starts a fresh node with the roles of each.
func (d *director) wipe(st step, members []*member) (replace func() error, back time.Duration) {
	for _, m := range members {
		d.cluster.kill(m)
		m.wiped = true
		m.lost++
	}
	return func() error {
		for _, m := range members {
			name := m.name
			if st.act.verb == verbWipe {
				name = d.scenario.nameAfter(m)
			}
			fresh := d.cluster.place(name, m.roles)
			fresh.ephemeral = m.ephemeral
			if name == m.name {
				fresh.dir = m.dir + "+"
			}
			if draw.Mix(d.cluster.seed, draw.Hash(fresh.dir))%2 == 0 { // Only the disk was replaced.
				fresh.addr = m.addr
				fresh.machine = m.machine
			}
			if err := d.cluster.start(fresh); err != nil {
				return err
			}
		}
		return nil
	}, min(d.scenario.Length, d.net.Now()+cmp.Or(st.lasts, replaceAfter))
}

// postponed plans step i again if it is a random wipe that has found no node, and there is time left.
func (d *director) postponed(i int, st step) bool {
	next := d.net.Now() + wipeRetry
	if !slices.Contains(wipingVerbs, st.act.verb) || !st.act.groups[0][0].random || next >= d.scenario.Length {
		return false
	}
	d.plan(next, func() error { return d.carryOut(i, st) })
	return true
}

// nameAfter adds a node with the roles of m, and returns its name. Each run has its own copy of the scenario.
func (s *Scenario) nameAfter(m *member) string {
	prefix := "new"
	for slices.ContainsFunc(s.allNames(), func(name string) bool { return check.RoleOf(name) == prefix }) {
		prefix += "-new"
	}
	name := nodeName(prefix, len(s.fresh)+1)
	s.fresh = append(s.fresh, placed{name: name, roles: m.roles})
	return name
}

// inClass reports whether a word such as all or sink names a node that has replaced a wiped one.
func (s *Scenario) inClass(m *member, word string) bool {
	if !slices.ContainsFunc(s.fresh, func(n placed) bool { return n.name == m.name }) || slices.Contains(s.Graph.Roles(), word) {
		return false
	}
	return word == "all" || slices.ContainsFunc(m.roles, func(role string) bool { return classOf(roleIn(s.Roles, role).Kind) == word })
}

// maySpare reports whether the pipeline survives the loss of a member with its disk: it has neither input of its own, nor the last copy
// of any state, nor a vote that the quorum needs.
func (d *director) maySpare(m *member) bool {
	c := d.cluster
	if slices.ContainsFunc(m.roles, func(role string) bool { return !d.scenario.portable(role) }) || d.awaitsRecovery() {
		return false
	}
	leader, view := c.leader()
	if leader == nil || !view.Quorum || c.hasOldLog(leader) {
		return false
	}
	// A node that is down returns if it has a disk. The view may still credit a reinstalled one with what its old disk had,
	// and one that drains with the vote that it is giving up.
	stays := func(id topology.NodeID) bool {
		return slices.ContainsFunc(c.members, func(other *member) bool {
			sameDisk := !other.wiped && other.dir == other.name
			drains := other.leaving != nil || d.net.Now() < other.settled
			return other != m && other.last != nil && other.last.id == id && sameDisk && !drains && (other.life != nil || c.disks != "")
		})
	}
	gone := slices.DeleteFunc(slices.Clone(view.Voters), stays)
	if 2*len(gone) >= len(view.Voters) || m.life.node.View().Stands && !slices.Contains(view.Voters, m.life.id) {
		return false
	}
	// The leader is about to take its replicas from a node that it has evicted.
	keeps := func(r consensus.Replica) bool { return stays(r.Node) && slices.Contains(view.Roster, r.Node) }
	return !slices.ContainsFunc(view.Shards, func(sh consensus.Shard) bool { return !keeps(sh.Owner) && !keeps(sh.Backup) })
}

// portable reports whether a node with an empty disk can continue the work of a role.
func (s *Scenario) portable(role string) bool {
	if s.Real != nil {
		return s.Real.Portable(role)
	}
	r := roleIn(s.Roles, role)
	return r.Kind == topology.KindGo && r.Tagged == 0
}

// awaitsRecovery reports whether a step recover is not over yet. It needs the voters that it loses to return.
func (d *director) awaitsRecovery() bool {
	return slices.ContainsFunc(d.scenario.steps, func(st step) bool {
		return st.act.verb == verbRecover && d.net.Now() <= st.at+cmp.Or(st.lasts, d.scenario.Length)
	})
}

// shards returns the shards as the leader knows them, or else the node that has come furthest.
func (c *cluster) shards() []consensus.Shard {
	leader, best := c.leader()
	for _, m := range c.members {
		if leader != nil || m.last == nil {
			continue
		}
		if v := m.last.node.View(); cmp.Or(cmp.Compare(v.Term, best.Term), cmp.Compare(v.Epoch, best.Epoch)) > 0 {
			best = v
		}
	}
	return best.Shards
}

// isReplica reports whether a member is the owner, or the backup, of any shard.
func (c *cluster) isReplica(m *member, class string) bool {
	return m.last != nil && slices.ContainsFunc(c.shards(), func(sh consensus.Shard) bool {
		return class == classOwner && sh.Owner.Node == m.last.id || class == classBackup && sh.Backup.Node == m.last.id
	})
}
