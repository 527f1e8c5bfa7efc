package sim

import (
	"slices"
	"time"

	"weir/sim/internal/check"
	"weir/topology"
)

// A step is either a fault or a condition. A fault, such as a partition, may stop the cluster while it lasts. A condition,
// such as a slow disk or a long path, may not: it only extends the time limits of the checks.
//
// A condition without "for" is standing. It outlasts the scenario's length, until the cluster has shown that it recovers
// from the last fault under that condition. It is then lifted, so that a backlog need not crawl to its end.

const (
	maxToleratedLoss = 0.1  // fraction of packets
	minToleratedMTU  = 1228 // bytes: QUIC's smallest packet, with the headers of IPv4 and UDP
	// fatalSyncDelay makes a write to the Raft log, which has two syncs, take so long that the node exits.
	fatalSyncDelay = hungLogTimeout / 2
)

// conditionOf returns what a step adds to the conditions of a run, and whether it is a condition at all.
func conditionOf(a stepAction) (added check.Conditions, isCondition bool) {
	switch a.verb {
	case verbLag:
		return check.Conditions{Sync: a.delay}, a.delay < fatalSyncDelay
	case verbDelay, verbReorder:
		return check.Conditions{RoundTrip: 2 * (a.delay + a.jitter)}, true
	case verbBandwidth: // A packet may find a full queue in each direction.
		queueTime := time.Duration(float64(a.queueBytes) / float64(a.bytes) * float64(time.Second))
		return check.Conditions{RoundTrip: 2 * queueTime, Lossy: true}, true
	case verbLoss: // A burst is counted in packets, so it can cut a quiet path for any length of time.
		return check.Conditions{Lossy: true}, a.fraction <= maxToleratedLoss && a.burst == 0
	case verbMTU:
		return check.Conditions{Lossy: true}, a.bytes >= minToleratedMTU
	}
	return check.Conditions{}, a.verb == verbDuplicate
}

func isCondition(a stepAction) bool {
	_, ok := conditionOf(a)
	return ok
}

// conditionTracker adds up the conditions that a scenario has imposed.
type conditionTracker struct {
	active   []check.Conditions
	worst    check.Conditions // of the run so far, since weir's timeouts adapt to an improvement only slowly
	standing []func() error   // each lifts a standing condition
}

// update starts or ends one step's condition, and returns the sum of those that are then active.
func (t *conditionTracker) update(c check.Conditions, starts bool) (sum check.Conditions) {
	if starts {
		t.active = append(t.active, c)
	} else {
		i := slices.Index(t.active, c)
		t.active = slices.Delete(t.active, i, i+1)
	}
	for _, c := range t.active {
		sum.RoundTrip += c.RoundTrip
		sum.Sync += c.Sync
		sum.Lossy = sum.Lossy || c.Lossy
	}
	t.worst = t.worst.Worst(sum)
	return sum
}

// recordStep adds the start or the end of a step that may be a condition to the history, once for each of the nodes.
// The empty ID stands for the network.
func (d *scenarioDriver) recordStep(kind check.EventKind, st scenarioStep, nodes ...topology.NodeID) {
	e := check.Event{Kind: kind, Text: st.text}
	if added, ok := conditionOf(st.action); ok {
		e.Conditions = new(d.conditions.update(added, kind == check.EventFaultBegin))
	}
	for _, e.Node = range nodes {
		d.cluster.history.Add(e)
	}
}

// liftStandingConditions ends the standing conditions once the cluster is healthy and every partition has moved since the
// last fault, or once that is overdue. It then calls next.
func (d *scenarioDriver) liftStandingConditions(next func() error) error {
	work, now := d.cluster.workload, d.net.Now()
	timeout := d.conditions.worst.Extend(work.Stall(), check.FormationExchanges) + ackDeadlineMargin
	isOverdue := now > max(d.lastFaultEndAt, d.scenario.Length)+timeout
	hasMoved := work.MovedSince(time.Now().Add(d.lastFaultEndAt - now))
	if len(d.conditions.standing) > 0 && (d.health.isWaiting() || !hasMoved && !isOverdue) {
		d.runAt(now+settlePollInterval, func() error { return d.liftStandingConditions(next) })
		return nil
	}
	for _, lift := range d.conditions.standing {
		if err := lift(); err != nil {
			return err
		}
	}
	return next()
}
