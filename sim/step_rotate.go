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

// typicalRotationTime is roughly how long a secret rotation takes without faults. Most of it is spent waiting for the
// leader's next periodic check.
const typicalRotationTime = 600 * time.Millisecond

// parseRotate parses the arguments of the scenario step "rotate [kill NODES]".
func (p *scenarioParser) parseRotate(a *stepAction, words []string) (err error) {
	switch {
	case len(words) == 0:
		return nil
	case words[0] != verbKill:
		return errors.New("want: rotate, or rotate kill NODES")
	}
	// NODES is parsed as a single group of nodes. "|" is what separates groups in other steps.
	a.victims, err = p.parseGroups(words[1:], "|", 1)
	return err
}

// startRotation executes step i, a "rotate" step, which changes the cluster's secret as "weir cluster rotate" does. If
// the step names victims, they are killed at a random moment of the rotation. Early moments are more likely, because
// most messages are sent in the first milliseconds.
func (d *scenarioDriver) startRotation(i int, st scenarioStep) {
	c := d.cluster
	random := draw.Mix(draw.Mix(c.seed, draw.Hash(verbRotate)), uint64(i)) // a hash of the seed and the step, so that the run is reproducible
	secret, isFirstRotation := secretFromSeed(random), c.targetSecret == nil
	c.targetSecret = secret
	d.submitCommand(verbRotate, adminCommand{call: func(n *node.Node) error {
		r, err := n.Rotate(context.Background(), secret)
		// "spread" is the rotation's phase in which the new secret is distributed, and r.Nodes lists the nodes that have it.
		// The error makes the driver retry until a second node has it.
		if err == nil && r.Phase == "spread" && len(r.Nodes) < 2 {
			return errors.New("the secret may die with its only node")
		}
		return err
	}})
	if isFirstRotation {
		d.runAt(st.at, d.updateNodeSecrets)
	}
	if st.action.victims == nil {
		return
	}
	kill := scenarioStep{line: st.line, duration: st.duration, action: stepAction{verb: verbKill, groups: st.action.victims}}
	// draw.Unit maps the hash to [0, 1), and cubing it favors early moments.
	kill.at = st.at + time.Duration(math.Pow(draw.Unit(random), 3)*float64(typicalRotationTime))
	d.runAt(kill.at, func() error {
		kill.text = "kill before the first phase"
		if _, v := c.leader(); v.Rotation != "" {
			kill.text = "kill in phase " + v.Rotation
		}
		return d.startStep(i, kill)
	})
}

// updateNodeSecrets plays the operator's part after a rotation, and repeats until the run is finished. Once the leader
// uses the new secret, new nodes are given it. Nodes that have exited because their secret was rejected are restarted
// with the current one. All other nodes with disks keep the secret of their first start.
func (d *scenarioDriver) updateNodeSecrets() error {
	c := d.cluster
	// A cluster's name is derived from its secret, so the name shows which secret the leader uses.
	if leader, _ := c.leader(); leader != nil && leader.current.node.Cluster() == node.ClusterOf(c.targetSecret) {
		c.secret = c.targetSecret
	}
	for _, m := range c.runningMembers() {
		if m.current.secretRejected.Load() {
			c.kill(m)
			m.secret = nil // the next start takes the cluster's current secret
			d.runAt(d.net.Now()+restartDelay, func() error { return d.restartMember(m) })
		}
	}
	if !d.finished {
		d.runAt(d.net.Now()+requestPollInterval, d.updateNodeSecrets)
	}
	return nil
}

// isSecretRejected reports whether err says that a node has exited because of its secret.
func isSecretRejected(err error) bool {
	_, old := errors.AsType[*node.OldSecretError](err)
	dir, isDirErr := errors.AsType[*node.DirError](err)
	// A DirError with exit code 78 (EX_CONFIG) means that no node has confirmed the new secret in time.
	return old || isDirErr && dir.Code == 78
}

// checkRotationDone returns an error unless all running nodes have completed the latest rotation, if there was one.
func (c *simCluster) checkRotationDone() error {
	if c.targetSecret == nil {
		return nil
	}
	name := node.ClusterOf(c.targetSecret)
	for _, m := range c.runningMembers() {
		if n := m.current.node; n.Cluster() != name || n.View().Rotation != "done" {
			return fmt.Errorf("the rotation has not finished: %s is in phase %q, and of cluster %s, not %s", m.name, n.View().Rotation, n.Cluster(), name)
		}
	}
	return nil
}
