package supervisor

import (
	"time"
)

// LeaderKill says which orchestrator was killed, in which term, and when. The zero value is no kill.
type LeaderKill struct {
	Node string
	Term uint64
	At   time.Time
}

// killer decides when --kill-orchestrator strikes. The zero value never does.
type killer struct {
	after time.Duration
	due   <-chan time.Time // nil until a record has reached a sink
	ripe  bool             // due has fired
}

// victim returns the process to kill now, or nil. It spares a leader that is the only node of its role, since the run could not go on.
func (k *killer) victim(all children, leader string, delivered bool) *child {
	if k.after > 0 && k.due == nil && delivered {
		k.due = time.After(k.after)
	}
	for _, c := range all.running(nil) {
		if k.ripe && c.ID == leader && (c.Role == "" || len(all.serving(c.Role)) > 1) {
			return c
		}
	}
	return nil
}
