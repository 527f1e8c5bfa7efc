package state

// This file moves jobs out of the backlog. A job is open from the time when the tap may read it until it ends.
//
// The tap uses Release commands to set a window: the number of jobs that may be open. Every log entry that frees a
// slot in the window also fills it with the next ready job, so starting a job takes no entry of its own.

const (
	// WindowMax is the maximum number of open jobs in a pipeline.
	WindowMax = 10_000
	// maxTimersPerRelease and maxBytesPerRelease bound the work of one Release, so that it does not delay later entries.
	maxTimersPerRelease = 2048
	maxBytesPerRelease  = 16 << 20
)

// Release returns a command that sets Jobs.Window and advances the backlog's clock to nowMS. Scheduled jobs that are
// due become ready, and jobs that have waited too long time out. One command may not handle all of them, in which case
// Backlog.WakeMS stays in the past.
func Release(pipeline string, window int, nowMS int64) Command {
	return Command{Version: commandVersion, Kind: kindRelease, Name: pipeline, Window: window, NowMS: nowMS}
}

func (q *queueEditor) applyRelease(window int, nowMS int64) {
	q.Window = min(max(window, 0), WindowMax)
	for fired, bytes := 0, 0; fired < maxTimersPerRelease && bytes < maxBytesPerRelease; fired++ {
		w, found := q.Backlog.timers.Min()
		if !found || w.deadlineMS() > nowMS {
			return
		}
		bytes += len(w.data)
		if w.isScheduled() {
			q.makeReady(w, nowMS)
		} else if !q.endWaitingJob(w, JobTimedOut, nowMS) {
			return
		}
	}
}

// makeReady queues a scheduled job after the ready jobs of the same priority.
func (q *queueEditor) makeReady(w *waitingJob, nowMS int64) {
	q.Backlog.remove(w)
	q.Turns++
	ready := *w
	ready.readySeq = q.Turns
	ready.notBeforeMS = min(w.notBeforeMS, nowMS)
	q.Backlog.add(&ready)
}

// openJob assigns a Number to a job, and moves it from the backlog to Jobs.Open, where the tap reads it.
func (q *queueEditor) openJob(w *waitingJob) {
	q.Backlog.remove(w)
	q.Last++
	job := w.toJob()
	job.Number, job.State = q.Last, JobAccepted
	q.Open = append(q.Open, job)
	q.openBytes += job.accountedBytes()
}

// fillWindows opens ready jobs in every pipeline, as far as its window and the byte limits allow.
func (s *State) fillWindows() {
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

// nextToOpen returns the result of p.nextReady if that job fits into the space for open jobs, and nil otherwise.
func (s *State) nextToOpen(p *Pipeline) *waitingJob {
	w := p.nextReady()
	if w == nil || p.Jobs.openBytes+w.accountedBytes() > s.startCapacity(p.Jobs) {
		return nil
	}
	return w
}

// nextReady returns the pipeline's first ready job. It returns nil if there is none, if the window is full, or if the
// tap is not reading.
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
