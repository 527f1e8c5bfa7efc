package state

// This file moves jobs out of the backlog. A waiting job is "scheduled" until its start time, and then "ready". It is
// "open" from the time when the tap may read it until it ends.
//
// The tap uses Release commands to set the limit on open jobs, Jobs.Window. Every log entry that ends an open job also
// opens the next ready one, so starting a job takes no entry of its own.

const (
	// WindowMax is the maximum number of open jobs in a pipeline.
	WindowMax = 10_000
	// maxTimersPerRelease and maxBytesPerRelease bound the work of one Release, so that it does not delay later entries.
	maxTimersPerRelease = 2048
	maxBytesPerRelease  = 16 << 20
)

// Release returns a command that sets the limit on open jobs, and advances the backlog's clock to nowMS. Scheduled jobs
// that are due become ready, and jobs that have waited too long time out. One command may not handle all of them, in
// which case the next timer deadline (Backlog.WakeMS) stays in the past.
func Release(pipeline string, maxOpen int, nowMS int64) Command {
	return Command{Version: commandVersion, Kind: kindReleaseJobs, Name: pipeline, Window: maxOpen, NowMS: nowMS}
}

// applyRelease applies a Release command to q, a writable copy of one pipeline's jobs.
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
			// A job with a callback (a notification of its result) must be retained until that is sent, and there is no
			// space for it yet.
			return
		}
	}
}

// makeReady queues a scheduled job after the ready jobs of the same priority.
func (q *queueEditor) makeReady(w *waitingJob, nowMS int64) {
	q.Backlog.remove(w)
	// Turns counts the jobs that have become ready, and so gives each its position in the queue.
	q.Turns++
	ready := *w
	ready.readySeq = q.Turns
	ready.notBeforeMS = min(w.notBeforeMS, nowMS)
	q.Backlog.add(&ready)
}

// openJob assigns a Number to a job, and moves it from the backlog to Jobs.Open, where the tap reads it.
func (q *queueEditor) openJob(w *waitingJob) {
	q.Backlog.remove(w)
	q.Last++ // the most recently assigned job number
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
