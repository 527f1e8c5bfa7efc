package sim

import (
	"slices"
	"time"

	"weir/sim/internal/check"
	"weir/topology"
)

// The step "lag NODES 700ms" delays each sync of the nodes' disks. A write to the Raft log needs two syncs, and a real
// node exits if it takes 5 s. The suffix "except log" spares that log, so that a node survives a hung sink or state.

// hungLogTimeout is how long a write to the Raft log may take before the simulator kills the node. It must do so before
// the store fails at 5 s: a real process exits at that moment, but here Raft would run on, and panic.
const hungLogTimeout = 4800 * time.Millisecond

// parseLag parses the arguments of "lag NODES TIME [except log]".
func (p *scenarioParser) parseLag(a *stepAction, words []string) error {
	if n := len(words) - 2; n >= 0 && slices.Equal(words[n:], []string{"except", "log"}) {
		a.sparesLog, words = true, words[:n]
	}
	return p.parseNodesAndTime(a, words)
}

// startLag executes a "lag" step.
func (d *scenarioDriver) startLag(st scenarioStep, members []*member) (undo func() error) {
	ids := make([]topology.NodeID, len(members))
	for i, m := range members {
		if ids[i] = topology.NodeID(m.name); m.latest != nil {
			ids[i] = m.latest.id
		}
	}
	changeLag := func(sign int64, kind check.EventKind) {
		d.recordStep(kind, st, ids...)
		for _, m := range members {
			if delta := time.Duration(sign) * st.action.delay; st.action.sparesLog {
				m.disk.LagExceptLog(delta)
			} else {
				m.disk.Lag(delta)
			}
		}
	}
	changeLag(1, check.EventFaultBegin)
	return func() error {
		changeLag(-1, check.EventFaultEnd)
		return nil
	}
}

// superviseNodes kills the nodes whose Raft log has hung, and restarts them as a process supervisor would. It queues
// itself again until the run is finished.
func (d *scenarioDriver) superviseNodes() error {
	for _, m := range d.cluster.members {
		if m.draining != nil && m.draining.logHung.Load() {
			d.cluster.forceStop(m)
		}
		if m.current != nil && m.current.logHung.Load() {
			d.cluster.kill(m)
			d.runAt(d.net.Now()+restartDelay, func() error { return d.restartMember(m) })
		}
	}
	if !d.finished {
		d.runAt(d.net.Now()+settlePollInterval, d.superviseNodes)
	}
	return nil
}
