package state

// How jobs leave the backlog. The tap sets a window, and every entry that makes room in it also fills that room. So a job needs no entry
// of its own to start.

const (
	// WindowMax is the most jobs of a pipeline that are open at once.
	WindowMax = 10_000
	// wakesMax and wakeBytesMax bound the work of one Release, so that it does not hold up other entries.
	wakesMax     = 2048
	wakeBytesMax = 16 << 20
)

// Release sets Jobs.Window, and tells the backlog the time: jobs that are due become ready, and those that have waited too long time out.
// Some may be left, as Backlog.WakeMS then shows.
func Release(pipeline string, window int, nowMS int64) Command {
	return Command{Version: commandVersion, Kind: kindRelease, Name: pipeline, Window: window, NowMS: nowMS}
}

// release carries out Release.
func (q *queue) release(window int, nowMS int64) {
	q.Window = min(max(window, 0), WindowMax)
	for wakes, bytes := 0, 0; wakes < wakesMax && bytes < wakeBytesMax; wakes++ {
		w, found := q.Backlog.timers.Min()
		if !found || w.wakeMS() > nowMS {
			return
		}
		bytes += len(w.text)
		if w.scheduled() {
			q.makeReady(w, nowMS)
		} else if !q.end(w, JobTimedOut, nowMS) {
			return
		}
	}
}

// makeReady puts a scheduled job behind the ready ones of its priority.
func (q *queue) makeReady(w *waiting, nowMS int64) {
	q.Backlog.remove(w)
	q.Turns++
	ready := *w
	ready.turn = q.Turns
	ready.atMS = min(w.atMS, nowMS)
	q.Backlog.add(&ready)
}

// open moves a job from the backlog to Open, where the tap reads it.
func (q *queue) open(w *waiting) {
	q.Backlog.remove(w)
	q.Last++
	job := w.job()
	job.Number, job.State = q.Last, JobAccepted
	q.Open = append(q.Open, job)
	q.openBytes += job.bytes()
}

// fillWindows opens ready jobs in all pipelines that have room.
func (s *State) fillWindows() {
	for i := range s.Pipelines {
		if s.nextToOpen(&s.Pipelines[i]) == nil {
			continue
		}
		q, _ := s.editQueue(s.Pipelines[i].Name) // it is there
		for w := s.nextToOpen(q.pipeline); w != nil; w = s.nextToOpen(q.pipeline) {
			q.open(w)
		}
		q.dropEmptyBacklog()
	}
}

// nextToOpen returns the first ready job of a pipeline, if there is room for it.
func (s *State) nextToOpen(p *Pipeline) *waiting {
	w := p.nextReady()
	if w == nil || p.Jobs.openBytes+w.bytes() > s.startRoom(p.Jobs) {
		return nil
	}
	return w
}

// nextReady returns the first ready job of a pipeline, if its tap wants one.
func (p *Pipeline) nextReady() *waiting {
	j := p.Jobs
	if j == nil || j.Backlog.Ready() == 0 || len(j.Open) >= j.Window || !p.readsJobs() {
		return nil
	}
	w, _ := j.Backlog.ready.Min()
	return w
}

// readsJobs reports whether the pipeline has a tap of jobs that may read.
func (p *Pipeline) readsJobs() bool {
	for i := range p.Roles {
		if p.Roles[i].Jobs != nil {
			return p.Failed == nil && !p.Removed && !p.Pauses(p.Roles[i])
		}
	}
	return false
}
