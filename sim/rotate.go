package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"weir/node"
	"weir/sim/draw"
)

// rotationTakes is about how long a rotation takes without faults. Most of that time it waits between two looks of the leader.
const rotationTakes = 600 * time.Millisecond

// rotation reads "[kill NODES]".
func (p *parser) rotation(a *action, words []string) (err error) {
	switch {
	case len(words) == 0:
		return nil
	case words[0] != verbKill:
		return errors.New("want: rotate, or rotate kill NODES")
	}
	a.victims, err = p.groups(words[1:], "|", 1)
	return err
}

// rotate has the cluster change its secret. The victims of step i die at a moment that the seed draws. Early moments are more likely,
// since the first milliseconds have most of the messages.
func (d *director) rotate(i int, st step) {
	c := d.cluster
	chance := draw.Mix(draw.Mix(c.seed, draw.Hash(verbRotate)), uint64(i))
	secret, first := secretOf(chance), c.wanted == nil
	c.wanted = secret
	d.request(verbRotate, command{call: func(n *node.Node) error {
		r, err := n.Rotate(context.Background(), secret)
		if err == nil && r.Phase == "spread" && len(r.Nodes) < 2 {
			return errors.New("the secret may die with its only node")
		}
		return err
	}})
	if first {
		d.plan(st.at, d.operate)
	}
	if st.act.victims == nil {
		return
	}
	kill := step{line: st.line, lasts: st.lasts, act: action{verb: verbKill, groups: st.act.victims}}
	kill.at = st.at + time.Duration(math.Pow(draw.Unit(chance), 3)*float64(rotationTakes))
	d.plan(kill.at, func() error {
		kill.text = "kill before the first phase"
		if _, v := c.leader(); v.Rotation != "" {
			kill.text = "kill in phase " + v.Rotation
		}
		return d.carryOut(i, kill)
	})
}

// operate does what an operator does until the run is over. New nodes get the secret that the cluster has now, and so do nodes that
// have ended because they had another. All other nodes with disks keep the secret of their first start.
func (d *director) operate() error {
	c := d.cluster
	if leader, _ := c.leader(); leader != nil && leader.life.node.Cluster() == node.ClusterOf(c.wanted) {
		c.secret = c.wanted
	}
	for _, m := range c.up() {
		if m.life.lockedOut.Load() {
			c.kill(m)
			m.secret = nil
			d.plan(d.net.Now()+restartPause, func() error { return d.bringBack(m) })
		}
	}
	if !d.over {
		d.plan(d.net.Now()+askEvery, d.operate)
	}
	return nil
}

// lockedOut reports whether a node has ended because of its secret.
func lockedOut(err error) bool {
	_, old := errors.AsType[*node.OldSecretError](err)
	dir, refused := errors.AsType[*node.DirError](err)
	return old || refused && dir.Code == 78 // no node has vouched for the new secret in time
}

// unrotated returns an error unless all living nodes have finished the last rotation.
func (c *cluster) unrotated() error {
	if c.wanted == nil {
		return nil
	}
	name := node.ClusterOf(c.wanted)
	for _, m := range c.up() {
		if n := m.life.node; n.Cluster() != name || n.View().Rotation != "done" {
			return fmt.Errorf("the rotation has not finished: %s is in phase %q, and of cluster %s, not %s", m.name, n.View().Rotation, n.Cluster(), name)
		}
	}
	return nil
}
