package check

import (
	"time"

	"weir/topology"
)

// faultTracker tracks which injected faults are active and when the last one ended. Many guarantees apply only after
// the cluster has run without faults for a while, and their checkers consult the tracker for that. Frozen nodes and
// paused roles count as active faults, but nodes that are dead or stopped do not. The tracker must observe each event
// before those checkers do, unless they say otherwise.
type faultTracker struct {
	changedAt    time.Duration            // time of the last event about a fault, a pause, or a node's start or stop
	activeFaults int                      // number of faults that have begun and not ended
	started      map[topology.NodeID]bool // nodes that have started at least once
	down         map[topology.NodeID]bool // nodes that are killed, stopped or frozen
	frozen       map[topology.NodeID]bool
	paused       map[string]bool // by role; "" stands for a pause of the entire pipeline, which pauses all its taps
	conditions   Conditions      // the current ones
	worst        Conditions      // of the run so far, since weir's timeouts adapt to an improvement only slowly
	hadFault     bool            // a fault has begun, the conditions have changed, or a node was frozen
	newestState  StateSeen       // the one with the highest log index
}

func newFaultTracker() *faultTracker {
	return &faultTracker{
		down: make(map[topology.NodeID]bool), started: make(map[topology.NodeID]bool), frozen: make(map[topology.NodeID]bool),
		paused: make(map[string]bool),
	}
}

func (t *faultTracker) observe(e *Event) {
	switch e.Kind {
	case EventFaultBegin, EventFaultEnd:
		t.trackFault(e)
	case EventState:
		if e.State.Index > t.newestState.Index {
			t.newestState = *e.State
		}
		return
	case EventFrozen:
		t.hadFault = true
		t.down[e.Node], t.frozen[e.Node] = true, true
	case EventThawed: // the frozen node runs again
		delete(t.down, e.Node)
		delete(t.frozen, e.Node)
	case EventKilled, EventStopped:
		t.down[e.Node] = true
		delete(t.frozen, e.Node)
	case EventStarted:
		t.started[e.Node] = true
		delete(t.down, e.Node)
	case EventPauseAsked: // an operator has requested a pause of the role in Text
		t.paused[e.Text] = true
	case EventResumed:
		delete(t.paused, e.Text)
	case EventPaused: // the requested pause has taken effect, which only updates changedAt
	default:
		return
	}
	t.changedAt = e.At
}

func (t *faultTracker) trackFault(e *Event) {
	t.hadFault = true
	switch {
	case e.Conditions != nil:
		t.conditions, t.worst = *e.Conditions, t.worst.Worst(*e.Conditions)
	case e.Kind == EventFaultBegin:
		t.activeFaults++
	default:
		t.activeFaults--
	}
}

// isDisturbed reports whether a fault is active, a node is frozen or a role is paused.
func (t *faultTracker) isDisturbed() bool {
	return t.activeFaults > 0 || len(t.frozen) > 0 || len(t.paused) > 0
}

// undisturbedFor reports whether the run has been free of faults for at least d at time now.
func (t *faultTracker) undisturbedFor(d, now time.Duration) bool {
	return !t.isDisturbed() && now-t.changedAt >= d
}

// hasLiveNode reports whether a running node serves the role. expect describes the simulated pipeline and its nodes, which
// are numbered from 1 within each role. A role may require its nodes to have a tag. Only the first expect.Tagged[role]
// nodes then have that tag, so only they count.
func (t *faultTracker) hasLiveNode(role string, expect *Expect) bool {
	tagged := expect.Tagged[role]
	for id := range t.started {
		if n := expect.nodeNumber(role, id); !t.down[id] && n > 0 && (tagged == 0 || n <= tagged) { // n is 0 for a node of another role
			return true
		}
	}
	return false
}

// hasLiveRoles reports whether each role that the records of a tap must pass has a running node.
func (t *faultTracker) hasLiveRoles(tap string, expect *Expect) bool {
	for role := range expect.Capacity { // Capacity has an entry for every role but the taps.
		needed, isKnown := expect.Downstream[tap]
		if (!isKnown || needed[role]) && !t.hasLiveNode(role, expect) {
			return false
		}
	}
	return true
}

// isRunning reports whether the node with this name is running, under any ID.
func (t *faultTracker) isRunning(name string) bool {
	for id := range t.started {
		if NameOf(id) == name && !t.down[id] {
			return true
		}
	}
	return false
}

// hasLostQuorum reports whether half of the voters or more are down.
func (t *faultTracker) hasLostQuorum() bool {
	down := 0
	for _, id := range t.newestState.Voters {
		if t.down[id] {
			down++
		}
	}
	return down > 0 && 2*down >= len(t.newestState.Voters)
}
