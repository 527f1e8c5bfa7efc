package sim

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"weir/node"
	"weir/node/api"
	"weir/sim/check"
	"weir/sim/fault"
)

// recovery reads "NODE [behind TIME]".
func (p *parser) recovery(a *action, words []string) (err error) {
	if n := len(words); n > 2 && words[n-2] == "behind" {
		if a.delay, err = duration(words[n-1]); err != nil {
			return err
		}
		words = words[:n-2]
	}
	if a.groups, err = p.groups(words, "|", 1); err != nil {
		return err
	}
	if t := a.groups[0][0]; len(a.groups) > 1 || len(a.groups[0]) > 1 || len(p.s.namedBy(t)) > 1 ||
		!t.random && slices.Contains([]string{"voter", "follower", "rest"}, t.word) {
		return errors.New("recover takes one node, as in: recover random follower behind 5s")
	}
	return nil
}

// recover cuts a node off from the voters until its log is behind, ends all of them, and has the node begin a new log. It asks again and
// again, as the node refuses while it has just heard of a leader. undo starts the lost voters, with their old log if they have disks.
func (d *director) recover(st step, here *member) (undo func() error) {
	c := d.cluster
	c.history.Add(check.Event{Kind: check.EventFaultBegin, Text: st.text})
	lift := d.net.Impose(fault.Cut{}, fault.Scope{From: []string{here.name}, To: namesOf(c.mayVote(here)), Both: true})
	var lost []*member
	var over atomic.Bool
	d.plan(st.at+st.act.delay, func() error {
		if over.Load() {
			return nil
		}
		lost = c.mayVote(here)
		d.rewound = d.rewound || c.lacksShards(here)
		for _, m := range lost {
			c.forceStop(m)
			if m.lost++; m.life != nil {
				m.due = true
				c.kill(m)
			}
		}
		d.request(verbRecover, command{at: here, call: func(n *node.Node) error {
			if over.Load() {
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
		over.Store(true)
		lift()
		c.history.Add(check.Event{Kind: check.EventFaultEnd, Text: st.text})
		if st.lasts == 0 {
			return nil
		}
		for _, m := range lost {
			m.lost--
		}
		d.bringAllBack(slices.DeleteFunc(lost, func(m *member) bool { return !m.due }))
		return nil
	}
}

// lacksShards reports whether any node has known a change of a shard that the node of a member has not.
func (c *cluster) lacksShards(here *member) bool {
	newest := func(m *member) (epoch uint64) {
		for _, sh := range m.last.node.View().Shards {
			epoch = max(epoch, sh.Epoch)
		}
		return epoch
	}
	return slices.ContainsFunc(c.members, func(m *member) bool { return m.last != nil && newest(m) > newest(here) })
}

// firstLogEnd is how many indexes a recovery skips at least.
const firstLogEnd = 1 << 32

// hasOldLog reports whether a member follows a log that a recovery has replaced. Then it does not know which votes and copies count.
func (c *cluster) hasOldLog(m *member) bool {
	var own, newest uint64
	for _, e := range c.history.All {
		if e.Kind == check.EventState {
			newest = max(newest, e.State.Index)
			if e.Node == m.last.id {
				own = e.State.Index
			}
		}
	}
	return newest-own >= firstLogEnd
}

// ledTwoLogs reports whether the old log has grown after a recovery. The lost voters have then had a leader of their own.
func (c *cluster) ledTwoLogs() bool {
	recovered, last := false, uint64(0)
	for _, e := range c.history.All {
		switch {
		case e.Kind == check.EventRecovered:
			recovered = true
		case e.Kind != check.EventState || e.State.Index >= firstLogEnd || e.State.Index <= last:
		case recovered:
			return true
		default:
			last = e.State.Index
		}
	}
	return false
}

// mayVote returns the members that any living node takes for voters, but for one. While all nodes are down, their last views count.
func (c *cluster) mayVote(but *member) (voters []*member) {
	witnesses := c.up()
	if len(witnesses) == 0 {
		witnesses = slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.last == nil })
	}
	for _, witness := range witnesses {
		ids := witness.last.node.View().Voters
		for _, m := range c.members {
			if m != but && m.last != nil && slices.Contains(ids, m.last.id) && !slices.Contains(voters, m) {
				voters = append(voters, m)
			}
		}
	}
	return voters
}
