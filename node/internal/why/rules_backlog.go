package why

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// This file has the rules by which "weir why" finds the bottleneck of a pipeline that processes jobs. Each rule examines
// the measured load, and returns a diagnosis (an api.Limit), or nil if the rule does not apply.
//
// Waiting jobs queue in a backlog in the replicated state, and not on the edges. So the usual sign of a bottleneck, a
// blocked role upstream of it, does not appear.

// starvationThreshold is how long jobs of one priority must have been passed over to count as starving.
const starvationThreshold = 10 * time.Second

// hasJobBacklog reports whether jobs are waiting at a tap upstream of the role.
func (r *roleLoad) hasJobBacklog() bool {
	return slices.ContainsFunc(r.upstream(), func(tap *roleLoad) bool { return tap.backlog > 0 })
}

// checkAllProcessesBusy detects that every process of a long-running program is working on a job. It applies to programs
// that exchange records with weir as JSON objects (`mode: frame`). Such a program is sent a job only when it reads one.
// The role's handlers therefore look idle, even though the program has no capacity left.
func checkAllProcessesBusy(r *roleLoad) *api.Limit {
	// Busy is the total time that the handlers spent working, and Blocked the time that they waited for downstream roles.
	// heldRecords estimates how many records the role currently has.
	if r.Kind != topology.KindFrame || !r.hasJobBacklog() || r.Busy <= r.Blocked || r.heldRecords() < int64(r.Handlers) {
		return nil
	}
	// If a lack of CPU does not explain it, report this role as the bottleneck. blame takes the cause, the advice to the
	// user, and the reason.
	return cmp.Or(checkCPU(r), r.blame(api.CauseSlowProgram, "Start more nodes, or raise procs.", "Each process of its program has a job."))
}

// checkJobBacklog detects a backlog that no role explains.
func (p *pipelineLoad) checkJobBacklog() *api.Limit {
	// Consider only the roles whose backpressure reaches the taps, which are those that are not downstream of a lossy edge.
	tap, ok := find(p.blockingRoles, func(r *roleLoad) bool { return r.backlog > 0 })
	if !ok {
		return nil
	}
	perSecond, caveats := p.inputRate() // caveats are remarks on where records are buffered or dropped
	// CauseBehind means that input is waiting although no role is a bottleneck.
	return &api.Limit{
		Cause: api.CauseBehind, Role: tap.Name, Text: fmt.Sprintf("no role limits it at the moment (%s).%s", p.formatRate(perSecond), caveats),
		Advice: "Try again: the jobs may have just arrived. Otherwise they wait for the cluster's log, or for callbacks to make room in it.",
	}
}

// withBacklog appends to a bottleneck diagnosis the number of waiting jobs, and the highest priority that is starving.
func withBacklog(limit api.Limit, jobs *state.Jobs) api.Limit {
	if jobs == nil || jobs.Backlog.Ready() == 0 {
		return limit
	}
	limit.Text += fmt.Sprintf(" The backlog has %s waiting for a worker.", api.Plural(jobs.Backlog.Ready(), "job"))
	if len(jobs.Open) == 0 { // the jobs that have left the backlog and not ended yet
		return limit
	}
	lastStarted := jobs.Open[len(jobs.Open)-1]
	// This package reads no clock, so estimate the current time by a lower bound: when the most recent job ended
	// (jobs.EndedMS), or when the last job to start became due.
	nowMS := max(jobs.EndedMS, dueAtMS(lastStarted))
	for job, ok := nextLowerPriority(jobs, lastStarted.Priority); ok; job, ok = nextLowerPriority(jobs, job.Priority) {
		if waited := time.Duration(nowMS-dueAtMS(&job)) * time.Millisecond; waited >= starvationThreshold && isPassedOver(jobs, &job) {
			limit.Text += fmt.Sprintf(" Priority %d is starved: its next job has waited %s, while jobs of priority %d start.",
				job.Priority, formatDuration(waited), lastStarted.Priority)
			break
		}
	}
	return limit
}

// isPassedOver reports whether all jobs that completed recently had a higher priority than the waiting one. A single
// urgent job in a long queue does not starve the others.
func isPassedOver(jobs *state.Jobs, waiting *state.Job) bool {
	for _, job := range slices.Backward(jobs.Ended) {
		if job.EndedMS < jobs.EndedMS-starvationThreshold.Milliseconds() {
			break
		}
		if job.Priority <= waiting.Priority && (job.State == state.JobDone || job.State == state.JobFailed) {
			return false
		}
	}
	return true
}

// nextLowerPriority returns the first ready job with a priority below the given one.
func nextLowerPriority(jobs *state.Jobs, priority int32) (state.Job, bool) {
	if priority > math.MinInt32 {
		// InReadyOrder yields the ready jobs up to a priority, in the order in which they will start.
		for job := range jobs.Backlog.InReadyOrder(priority - 1) {
			return job, true
		}
	}
	return state.Job{}, false
}

// dueAtMS returns when a job became eligible to start, in Unix milliseconds: when it was accepted or, if that is later,
// at the time for which it was scheduled (AtMS).
func dueAtMS(j *state.Job) int64 { return max(j.AcceptedMS, j.AtMS) }
