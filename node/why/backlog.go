package why

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/topology"
)

// Jobs wait in the backlog and not on the edges, so no role before their limit is blocked.

// starvesAfter is how long a priority must have been passed over.
const starvesAfter = 10 * time.Second

// backlogged reports whether jobs wait before the role.
func (r *role) backlogged() bool {
	return slices.ContainsFunc(r.upstream(), func(tap *role) bool { return tap.backlog > 0 })
}

// fullOfJobs finds a program of mode frame whose processes all have jobs. It gets only what it reads, so its handlers seem to rest.
func fullOfJobs(r *role) *api.Limit {
	if r.Kind != topology.KindFrame || !r.backlogged() || r.Busy <= r.Blocked || r.holds() < int64(r.Handlers) {
		return nil
	}
	return cmp.Or(noCPU(r), r.limits(api.CauseSlowProgram, "Start more nodes, or raise procs.", "Each process of its program has a job."))
}

// jobsWait finds a backlog for which no role is to blame.
func (p *pipeline) jobsWait() *api.Limit {
	tap, ok := find(p.roles, func(r *role) bool { return r.backlog > 0 })
	if !ok {
		return nil
	}
	read, but := p.intake()
	return &api.Limit{
		Cause: api.CauseBehind, Role: tap.Name, Text: fmt.Sprintf("no role limits it at the moment (%s).%s", rate(read), but),
		Advice: "Ask again: the jobs may just have come. Otherwise they wait for the cluster's log, or for callbacks to make room in it.",
	}
}

// withBacklog adds to a verdict how many jobs wait, and the highest priority that starves.
func withBacklog(limit api.Limit, jobs *consensus.Jobs) api.Limit {
	if jobs == nil || jobs.Backlog.Ready() == 0 {
		return limit
	}
	limit.Text += fmt.Sprintf(" The backlog has %s waiting for a worker.", api.Plural(jobs.Backlog.Ready(), "job"))
	if len(jobs.Open) == 0 {
		return limit
	}
	started := jobs.Open[len(jobs.Open)-1]
	nowMS := max(jobs.EndedMS, dueMS(started)) // at least
	for next, ok := nextBelow(jobs, started.Priority); ok; next, ok = nextBelow(jobs, next.Priority) {
		if waited := time.Duration(nowMS-dueMS(&next)) * time.Millisecond; waited >= starvesAfter && overtaken(jobs, &next) {
			limit.Text += fmt.Sprintf(" Priority %d starves: its next job has waited %s, while jobs of priority %d start.",
				next.Priority, short(waited), started.Priority)
			break
		}
	}
	return limit
}

// overtaken reports whether only higher priorities have ended lately. One urgent job in a long queue starves nobody.
func overtaken(jobs *consensus.Jobs, waiting *consensus.Job) bool {
	for _, job := range slices.Backward(jobs.Ended) {
		if job.EndedMS < jobs.EndedMS-starvesAfter.Milliseconds() {
			break
		}
		if job.Priority <= waiting.Priority && (job.State == consensus.JobDone || job.State == consensus.JobFailed) {
			return false
		}
	}
	return true
}

// nextBelow returns the first ready job of a lower priority.
func nextBelow(jobs *consensus.Jobs, priority int32) (consensus.Job, bool) {
	if priority > math.MinInt32 {
		for job := range jobs.Backlog.InTurn(priority - 1) {
			return job, true
		}
	}
	return consensus.Job{}, false
}

func dueMS(j *consensus.Job) int64 { return max(j.AcceptedMS, j.AtMS) }
