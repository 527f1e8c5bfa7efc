package load

import (
	"time"

	"weir/sim/check"
	"weir/topology"
)

// Under a schedule the inputs grow all the time, and a tap reads what is there when it opens one.

// scheduled reports whether the taps read only during the runs of a schedule.
func (w *Workload) scheduled() bool { return w.pipeline.Schedule.Reads() }

// Undelivered returns a partition with a record that was there before a time, and is not acked; "" = there is none.
func (w *Workload) Undelivered(before time.Time) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.partitions {
		if p.replaced || w.roles[check.TapOf(p.name)].Kind != topology.KindTap {
			continue
		}
		if due := w.dueAt(p, p.acked.firstMissing(), w.gap); due.Before(before) && w.hasLocked(due) {
			return p.name
		}
	}
	return ""
}

func (s *recordSet) firstMissing() (n uint64) {
	for n < uint64(len(s.has)) && s.has[n] {
		n++
	}
	return n
}
