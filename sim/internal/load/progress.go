package load

import (
	"context"
	"time"

	"weir/sim/internal/check"
	"weir/topology"
)

// Stall returns how long a partition may wait for its next ack while no fault is active, on quick machines.
func (w *Workload) Stall() time.Duration { return w.Settle() + w.recordInterval }

// Readers returns, for each partition of a tap, the names of the nodes that can read it. nodes lists the nodes of each
// role. Partitions that wait for a schedule, or for their first node, are left out.
func (w *Workload) Readers(nodes map[string][]string) map[string][]string {
	readers := make(map[string][]string)
	for _, r := range w.roles {
		if r.Kind != topology.KindTap || w.isScheduled() || r.Takeover == topology.TakeoverNever {
			continue
		}
		for _, node := range nodes[r.Name] {
			t := generatorTap{id: topology.NodeID(node), role: r}
			names, _ := t.Partitions(context.Background()) // it never fails
			for _, name := range names {
				readers[name] = append(readers[name], node)
			}
		}
	}
	return readers
}

// MovedSince reports whether each partition of each tap is finished, or has received an ack after t.
func (w *Workload) MovedSince(t time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.partitions {
		if w.roles[check.TapOf(p.name)].Kind == topology.KindTap && !p.isFinished() && !p.lastAckAt.After(t) {
			return false
		}
	}
	return w.areAllOpenedLocked()
}

// areAllOpenedLocked reports whether the taps have opened all their partitions, or need not because of a schedule.
func (w *Workload) areAllOpenedLocked() bool {
	opened := make(map[string]int)
	for name := range w.partitions {
		opened[check.TapOf(name)]++
	}
	for _, r := range w.roles {
		if opened[r.Name] < r.partitionCount() && !w.isScheduled() {
			return false
		}
	}
	return true
}
