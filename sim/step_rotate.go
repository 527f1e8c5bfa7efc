package sim

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"weir/internal/base/draw"
	"weir/node"
)

// typicalRotationTime is roughly how long a rotation of the cluster's secret takes without faults. Most of it is spent
// waiting for the leader, which checks only periodically whether the rotation can enter its next phase.
const typicalRotationTime = 600 * time.Millisecond

// parseRotate parses the arguments of the scenario step "rotate [kill NODES]".
func (p *scenarioParser) parseRotate(a *stepAction, words []string) (err error) {
	switch {
	case len(words) == 0:
		return nil
	case words[0] != verbKill:
		return errors.New("expected: rotate, or rotate kill NODES")
	}
	// parseGroups parses lists of nodes that are separated by "|". This step needs only one list.
	a.victims, err = p.parseGroups(words[1:], "|", 1)
	return err
}

// startRotation executes step i, a "rotate" step, which changes the cluster's secret as "weir cluster rotate" does. If
// the step names victims, they are killed at a random moment of the rotation. Early moments are more likely, because
// most messages are sent in the first milliseconds.
func (d *scenarioDriver) startRotation(i int, st scenarioStep) {
	c := d.cluster
	stepHash := st.randomBits(c.seed)
	secret, isFirstRotation := secretFromSeed(stepHash), c.targetSecret == nil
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
	kill.at = st.at + time.Duration(math.Pow(draw.Unit(stepHash), 3)*float64(typicalRotationTime))
	d.runAt(kill.at, func() error {
		kill.text = "kill before the first phase"
		if _, view := c.leader(); view.Rotation != "" {
			kill.text = "kill in phase " + view.Rotation
		}
		return d.startStep(i, kill)
	})
}

// updateNodeSecrets does what an administrator would do after a rotation, and repeats until the run is finished. Once
// the leader uses the new secret, new nodes are given it. Nodes that have exited because their secret was rejected are
// restarted with the current one. Any other node with a data directory is always restarted with its original secret.
func (d *scenarioDriver) updateNodeSecrets() error {
	c := d.cluster
	// A cluster's name is derived from its secret, so the name shows which secret the leader uses. The field current is
	// the running incarnation of a simulated node.
	if leader, _ := c.leader(); leader != nil && leader.current.node.Cluster() == node.ClusterOf(c.targetSecret) {
		c.secret = c.targetSecret
	}
	for _, simNode := range c.runningMembers() {
		if simNode.current.secretRejected.Load() {
			c.kill(simNode)
			simNode.secret = nil // the next start takes the cluster's current secret
			d.runAt(d.net.Now()+restartDelay, func() error { return d.restartMember(simNode) })
		}
	}
	if !d.finished {
		d.runAt(d.net.Now()+requestPollInterval, d.updateNodeSecrets)
	}
	return nil
}

// isSecretRejected reports whether err says that a node has exited because of its secret.
func isSecretRejected(err error) bool {
	_, isOldSecret := errors.AsType[*node.OldSecretError](err)
	dirErr, isDirErr := errors.AsType[*node.DirError](err)
	// A node that is started with a secret that its data directory does not know asks its peers whether the secret is the
	// cluster's. If none responds in time, it rejects the directory with a DirError and exit code 78 (EX_CONFIG).
	return isOldSecret || isDirErr && dirErr.Code == 78
}

// checkRotationDone returns an error unless all running nodes have completed the latest rotation, if there was one.
func (c *simCluster) checkRotationDone() error {
	if c.targetSecret == nil {
		return nil
	}
	name := node.ClusterOf(c.targetSecret)
	for _, simNode := range c.runningMembers() {
		if n := simNode.current.node; n.Cluster() != name || n.View().Rotation != "done" {
			return fmt.Errorf("the rotation has not finished: %s is in phase %q, and of cluster %s, not %s", simNode.name, n.View().Rotation, n.Cluster(), name)
		}
	}
	return nil
}
