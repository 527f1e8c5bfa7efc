// Package admit decides how many jobs of a pipeline may be open, that is, released from the priority backlog into the
// pipeline. The package is pure: the job tap feeds it load samples, and applies the limits that it returns. Here a worker
// is the capacity of any role to handle one record at a time.
//
// A job with a higher priority cannot overtake an open job at the first role. Ideally, then, no open job waits for a worker,
// and no worker waits for a job:
//
//	limit = open jobs + free workers - jobs queued for a worker + lookahead
//
// Opening a job requires the Raft log to commit an entry, and a free worker would be idle meanwhile. The lookahead covers
// that delay: it is the number of jobs that finish during a few commits. The limit without it is called the base limit.
//
// A job that is blocked on anything else, such as a retry backoff, a merge or a dead node, leaves a worker free. That
// raises the limit by itself, so the package does not need to know what the job is waiting for.
package admit

import (
	"slices"
	"time"

	"weir/stream/datapath"
	"weir/topology"
)

// minRateInterval is the shortest period over which the completion rate is measured. Jobs finish in bursts, one for each
// log commit.
const minRateInterval = 100 * time.Millisecond

// maxJobsInTurn is how many jobs are opened although they must share the workers. Each of them makes the others take longer.
const maxJobsInTurn = 32

// Load is the load of one role on one node. Nodes exchange it as JSON.
type Load struct {
	Role               string
	datapath.Occupancy                // the numbers of busy and free workers, and their speed
	Age                time.Duration  // median time for which the handlers have held their current records
	Queued             map[string]int // outputs of this role that wait for a handler, by receiving role
	HasFannedOut       bool           `json:",omitempty"` // several of those belong to one job
}

// Sample is a snapshot of a pipeline's load, as the job tap observes it.
type Sample struct {
	At       time.Time
	Pipeline topology.Pipeline
	Loads    []Load
	Flying   int           // jobs in flight: emitted by the tap and not yet acked
	Waiting  bool          // the backlog has jobs that are ready to start
	Outranks bool          // the next of those has a higher priority than all open jobs
	Ended    uint64        // total number of jobs that the tap has seen acked
	Ahead    time.Duration // the period that the lookahead covers: the duration of a few log commits
}

// Sizer computes the limit on open jobs from a series of samples. The zero value is ready to use.
type Sizer struct {
	prevBaseLimit        int     // base limit that the previous sample called for
	blockedBaseline      int     // number of blocked jobs from which rampUpIncrement measures their increase
	prevCapacityEstimate int     // extra jobs that the roles could have started within Sample.Ahead, at the previous sample
	completionRate       float64 // jobs per second
	rateSampledAt        time.Time
	endedAtRateSample    uint64                  // Sample.Ended at rateSampledAt
	lastActivity         map[string]roleActivity // by role
}

// roleActivity holds a role's counters from the last time that it was seen to start or finish a record.
type roleActivity struct {
	busy               int
	handled, jobsEnded uint64 // records handled by the role, and Sample.Ended at that time
}

// Next consumes a sample, and returns the new limit, which is at least 1. steady means that another sample with the
// same loads would give the same limit.
func (s *Sizer) Next(sample Sample) (limit int, steady bool) {
	isFirst := s.rateSampledAt.IsZero()
	s.updateRate(sample)
	// The load graph adds up the loads of each role over all nodes. Its method spareCapacity(d) estimates how many more jobs
	// the pipeline could start within the time d.
	g := newLoadGraph(sample, s.completionRate)
	s.updateBypassCounts(g, sample.Ended)
	spare := g.spareCapacity(0) // jobs that could start without any wait for a worker
	// There are two estimates of the lookahead, and the smaller one is used, because each can be too high:
	//
	//   - The estimate from the roles' capacity is too high if fast roles are idle, which makes them appear unlimited.
	//   - The estimate from the measured completion rate is too high if slow jobs have just finished together.
	//
	// A single slow record can also make the capacity estimate too low, so the higher of the last two is taken.
	capacityEstimate := g.spareCapacity(sample.Ahead) - spare
	lookaheadJobs := min(max(capacityEstimate, s.prevCapacityEstimate), int(s.completionRate*sample.Ahead.Seconds()))
	s.prevCapacityEstimate = capacityEstimate
	baseLimit := sample.Flying + spare + s.rampUpIncrement(sample, spare)
	confirmedLimit := baseLimit
	// Raise the limit only if two samples in a row call for it. A worker appears free for a moment while the end of its job
	// is being committed. That needs no higher limit, because the ended job leaves room for the next one anyway.
	if sample.Flying > 0 && !isFirst {
		confirmedLimit = min(baseLimit, s.prevBaseLimit)
	}
	s.prevBaseLimit = baseLimit
	return max(confirmedLimit+lookaheadJobs, limitAfterFanOut(sample), 1), confirmedLimit == baseLimit && lookaheadJobs == 0
}

// limitAfterFanOut returns the least limit while the records of one job wait for the workers of a role, and 0 at other times.
// Those workers will not be free for a long time, but they serve the open jobs in turn, and by priority first.
func limitAfterFanOut(sample Sample) int {
	switch {
	case !slices.ContainsFunc(sample.Loads, func(l Load) bool { return l.HasFannedOut }):
		return 0
	case sample.Outranks:
		return sample.Flying + 1
	}
	return min(sample.Flying+1, maxJobsInTurn)
}

// rampUpIncrement returns an amount to add to the limit if newly opened jobs are blocked, that is, occupy no worker. That
// happens when most jobs fail immediately and back off, or when they all wait for the same key. The amount grows with the
// number of jobs that have become blocked, so the limit rises exponentially until the workers are busy.
func (s *Sizer) rampUpIncrement(sample Sample, spare int) int {
	blocked := sample.Flying
	for _, load := range sample.Loads {
		blocked = max(blocked-load.Busy, 0)
	}
	if spare <= 0 || !sample.Waiting || blocked < s.blockedBaseline {
		s.blockedBaseline = blocked
	}
	return max(blocked-s.blockedBaseline-max(spare, 0), 0)
}

// updateRate updates the completion rate, if enough time has passed since the last measurement.
func (s *Sizer) updateRate(sample Sample) {
	elapsed := sample.At.Sub(s.rateSampledAt)
	if elapsed < max(minRateInterval, sample.Ahead) {
		return
	}
	if !s.rateSampledAt.IsZero() {
		s.completionRate = float64(max(sample.Ended, s.endedAtRateSample)-s.endedAtRateSample) / elapsed.Seconds()
	}
	s.rateSampledAt = sample.At
	s.endedAtRateSample = sample.Ended
}

// updateBypassCounts estimates how many jobs have bypassed each role, for example because an upstream filter dropped
// them, and stores that in g. The estimate is the number of jobs that have finished since the role last started or
// finished a record.
func (s *Sizer) updateBypassCounts(g *loadGraph, ended uint64) {
	activity := make(map[string]roleActivity, len(g.roles))
	for name, r := range g.roles {
		last, known := s.lastActivity[name]
		if !known || last.busy != r.busy || last.handled != r.handled || last.jobsEnded > ended {
			last = roleActivity{r.busy, r.handled, ended}
		}
		activity[name] = last
		r.bypassed = int(min(ended-last.jobsEnded, unlimited)) // unlimited is a large constant that keeps the int from overflowing
	}
	s.lastActivity = activity
}
