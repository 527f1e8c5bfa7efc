package state

// This file moves jobs out of the backlog. A waiting job is "scheduled" until its start time, and then "ready". It becomes
// "open" when it is released to the pipeline's job tap, which emits each job as a record. It stays open until it ends.
//
// The tap proposes Release commands to set the limit on open jobs, Jobs.Window. When a log entry ends an open job, that
// same entry opens the next ready one, so opening a job needs no further entry.
//
// A waiting job may have a timer, which fires at its start time or, once it is ready, at its timeout. The state machine
// cannot read a clock, so Release commands also carry the current time, and applying one fires the timers that are due.

const (
	// WindowMax is the maximum number of open jobs in a pipeline.
	WindowMax = 10_000
	// maxTimersPerRelease and maxBytesPerRelease bound the work of one Release, so that it does not delay later entries.
	maxTimersPerRelease = 2048
	maxBytesPerRelease  = 16 << 20
)

// Release returns a command that sets the limit on open jobs, and fires the timers that are due at nowMS, in Unix
// milliseconds. Scheduled jobs then become ready, and jobs that have waited too long time out. One command fires only a
// limited number of timers. If some remain, Backlog.WakeMS, the time of the next timer, stays in the past, and another
// Release is needed.
func Release(pipeline string, maxOpen int, nowMS int64) Command {
	return Command{Version: commandVersion, Kind: kindReleaseJobs, Name: pipeline, Window: maxOpen, NowMS: nowMS}
}

// applyRelease applies a Release command to the jobs of one pipeline.
func (q *queueEditor) applyRelease(maxOpen int, nowMS int64) {
	q.Window = min(max(maxOpen, 0), WindowMax)
	for fired, bytes := 0, 0; fired < maxTimersPerRelease && bytes < maxBytesPerRelease; fired++ {
		w, found := q.Backlog.timers.Min()
		if !found || w.deadlineMS() > nowMS {
			return
		}
		bytes += len(w.data)
		if w.isScheduled() {
			q.makeReady(w, nowMS)
		} else if !q.endWaitingJob(w, JobTimedOut, nowMS) {
			// The job has timed out, but cannot end yet. It has a callback, a notification of its result, and must be among the open
			// jobs until that is sent. The open jobs are at their byte limit, so a later Release has to try again.
			return
		}
	}
}

// makeReady queues a scheduled job after the ready jobs of the same priority.
func (q *queueEditor) makeReady(w *waitingJob, nowMS int64) {
	q.Backlog.remove(w)
	// The count gives each job its position in the queue.
	q.ReadyCount++
	ready := *w
	ready.readySeq = q.ReadyCount
	ready.notBeforeMS = min(w.notBeforeMS, nowMS) // the job's timeout counts from this time
	q.Backlog.add(&ready)
}

// openJob gives a job the next sequence number, and moves it from the backlog to Jobs.Open, where the tap reads it.
func (q *queueEditor) openJob(w *waitingJob) {
	q.Backlog.remove(w)
	q.Last++ // Last is the most recently assigned sequence number.
	job := w.toJob()
	job.Number, job.State = q.Last, JobAccepted
	q.Open = append(q.Open, job)
	q.openBytes += job.accountedBytes()
}

// openReadyJobs opens ready jobs in every pipeline, as far as its limits on their number and size allow.
func (s *State) openReadyJobs() {
	for i := range s.Pipelines {
		if s.nextToOpen(&s.Pipelines[i]) == nil {
			continue
		}
		q, _ := s.editQueue(s.Pipelines[i].Name) // cannot fail: the pipeline exists
		for w := s.nextToOpen(q.pipeline); w != nil; w = s.nextToOpen(q.pipeline) {
			q.openJob(w)
		}
		q.dropEmptyBacklog()
	}
}

// nextToOpen returns the pipeline's first ready job if it may be opened and fits into the byte limit for open jobs.
// Otherwise it returns nil.
func (s *State) nextToOpen(p *Pipeline) *waitingJob {
	w := p.nextReady()
	// accountedBytes estimates the size of the job, and admissionCapacity is the pipeline's byte limit for open jobs.
	if w == nil || p.Jobs.openBytes+w.accountedBytes() > s.admissionCapacity(p.Jobs) {
		return nil
	}
	return w
}

// nextReady returns the pipeline's first ready job. It returns nil if there is none, if the limit on open jobs is
// reached, or if the tap is not reading.
func (p *Pipeline) nextReady() *waitingJob {
	j := p.Jobs
	if j == nil || j.Backlog.Ready() == 0 || len(j.Open) >= j.Window || !p.hasActiveJobTap() {
		return nil
	}
	w, _ := j.Backlog.ready.Min()
	return w
}

// hasActiveJobTap reports whether the pipeline has a job tap that is not paused, and has neither failed nor been removed.
func (p *Pipeline) hasActiveJobTap() bool {
	for i := range p.Roles {
		if p.Roles[i].Jobs != nil {
			return p.Failed == nil && !p.Removed && !p.Pauses(p.Roles[i])
		}
	}
	return false
}
