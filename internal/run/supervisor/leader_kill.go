package supervisor

import (
	"slices"
	"time"

	"weir/internal/plan"
	"weir/internal/run/runmonitor"
	"weir/node/api"
)

// LeaderKill records which Raft leader was killed by --kill-orchestrator, in which term, and when. The zero value means
// that none was killed.
type LeaderKill struct {
	Node string
	Term uint64
	At   time.Time
}

// leaderKiller implements --kill-orchestrator, which demonstrates failover by killing the Raft leader during a run. The
// kill is due a fixed delay after the first record reaches a sink. The zero value never kills.
type leaderKiller struct {
	delay      time.Duration
	timer      <-chan time.Time // nil until a record has reached a sink
	timerFired bool             // set by the supervisor, which receives from timer
}

// selectProcess returns the process to kill now, or nil. The supervisor calls it repeatedly with the leader's node ID.
// reachedSink says whether any record has reached a sink yet, and the first call in which it is true starts the timer.
func (k *leaderKiller) selectProcess(procs processList, leader string, reachedSink bool) *nodeProcess {
	if k.delay > 0 && k.timer == nil && reachedSink {
		k.timer = time.After(k.delay)
	}
	for _, proc := range procs.running(nil) { // nil applies no filter
		// Spare a leader that is the only node of its role, because the run could not continue without it. A process with an
		// empty Role is only a voter, and can always be killed.
		if k.timerFired && proc.ID == leader && (proc.Role == "" || len(procs.runningWithRole(proc.Role)) > 1) {
			return proc
		}
	}
	return nil
}

// hasReachedSink reports whether a record has arrived at a sink. A role that waits for its entire input counts as one,
// because the sinks after it get nothing until the run is almost over.
func hasReachedSink(p *plan.Plan, st api.Status) bool {
	name := p.File().Pipeline.Name
	return runmonitor.PipelineOf(st, name).RecordsOut > 0 || slices.ContainsFunc(st.Edges, func(e api.Edge) bool {
		waitsForInput := p.Kind(e.To) == plan.KindWhole || p.Kind(e.To) == plan.KindTotal
		return e.Pipeline == name && waitsForInput && e.RecordsTotal > 0
	})
}
