package state

import (
	"cmp"
	"fmt"
	"slices"

	"weir/topology"
)

// From rules 4 on, a job waits in the Backlog until the tap has room for it:
//
//	Enqueue ──> scheduled ──> ready ──> Open ──> Ended
//	                 Release: it is due │ Jobs.Window has room
//
// Each of these commands raises the rules, so all nodes must know RulesQueue.

const (
	// rulesQueue is the first version of the rules that has backlogs and schedules.
	rulesQueue = 4

	kindEnqueue Kind = "enqueue"
	kindRequeue Kind = "requeue"
	kindCancel  Kind = "cancel"
	kindRelease Kind = "release"

	// JobsMaxUnset is the Max of a tap whose file sets no limits. Releases before 0.4.0 stored their default, which now means JobsMaxDefault.
	JobsMaxUnset   = 10_000
	JobsMaxDefault = 100_000
	// BacklogBytesDefault is how many bytes a pipeline's unfinished jobs may have by default.
	BacklogBytesDefault = 512 << 20
	// backlogsBytesMax is the limit for all pipelines together.
	backlogsBytesMax = 4 << 30
)

// Enqueue is Submit for the backlog. A job whose AtMS is after its AcceptedMS is scheduled.
func Enqueue(pipeline string, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindEnqueue, Name: pipeline, Jobs: jobs}
}

// Requeue makes scheduled jobs ready, and accepts ended jobs as new attempts. It skips a job whose Attempt or State has changed.
// If one has no room, it changes nothing.
func Requeue(pipeline string, nowMS int64, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindRequeue, Name: pipeline, Jobs: references(jobs), NowMS: nowMS}
}

// Cancel ends jobs that wait or are open. It skips a job whose Attempt has ended. It is refused with ErrBusy while their callbacks have no room.
func Cancel(pipeline string, nowMS int64, jobs ...Job) Command {
	return Command{Version: commandVersion, Kind: kindCancel, Name: pipeline, Jobs: references(jobs), NowMS: nowMS}
}

func references(jobs []Job) []Job {
	short := make([]Job, len(jobs))
	for i, j := range jobs {
		short[i] = Job{ID: j.ID, Attempt: j.Attempt, State: j.State}
	}
	return short
}

// queue is the jobs of a pipeline, while one command changes them.
type queue struct {
	*Jobs
	state    *State
	pipeline *Pipeline
	ends     []News // of the open jobs that the command ends
	unread   []*Job // that it ends in the backlog
}

// editQueue copies what leads to a pipeline's backlog, so that the previous State does not change.
func (s *State) editQueue(name string) (*queue, error) {
	p, err := s.editOpenJobs(name)
	if err != nil {
		return nil, err
	}
	p.Jobs.Backlog = p.Jobs.Backlog.edit()
	return &queue{Jobs: p.Jobs, state: s, pipeline: p}, nil
}

// changeQueue carries out Enqueue, Replace, Requeue, Cancel and Release.
func (s *State) changeQueue(c Command) (jobEnds, error) {
	q, err := s.editQueue(c.Name)
	if err != nil {
		return jobEnds{}, err
	}
	switch c.Kind {
	case kindEnqueue:
		err = q.enqueueFenced(c)
	case kindReplace:
		err = q.replace(c)
	case kindRequeue:
		err = q.requeue(c.Jobs, c.NowMS)
	case kindCancel:
		err = q.cancel(c.Jobs, c.NowMS)
	case kindRelease:
		q.release(c.Window, c.NowMS)
	}
	q.dropEmptyBacklog()
	if err != nil || len(q.ends)+len(q.unread) == 0 {
		return jobEnds{}, err
	}
	q.editEnded(len(q.unread))
	for _, job := range q.unread {
		q.addEnded(job)
	}
	ended, err := s.tell(c.Name, q.ends) // It also trims the history.
	return jobEnds{c.Name, append(q.unread, ended.jobs...)}, err
}

func (q *queue) dropEmptyBacklog() {
	if q.Backlog.Len() == 0 {
		q.Backlog = nil
	}
}

// Enqueues is Accepts for Enqueue.
func (s *State) Enqueues(pipeline string, submitted []Job) ([]error, error) {
	next := *s
	q, err := next.editQueue(pipeline)
	if err != nil {
		return nil, err
	}
	return q.enqueue(submitted)
}

func (q *queue) enqueueFenced(c Command) error {
	if q.state.fenced(c, q.Jobs) {
		return ErrBusy
	}
	refusals, err := q.enqueue(c.Jobs)
	return cmp.Or(err, cmp.Or(refusals...))
}

// enqueue accepts jobs, and returns an error for each.
func (q *queue) enqueue(submitted []Job) ([]error, error) {
	limits, err := q.limits()
	if err != nil {
		return nil, err
	}
	known := q.FindAll(submitted)
	refusals := make([]error, len(submitted))
	for i := range submitted {
		job := &submitted[i]
		old, past := known[job.ID], q.IDs.find(job)
		switch {
		case old != nil:
			refusals[i] = checkSameDoc(old, job)
		case past == nil:
			refusals[i] = q.add(*job, limits)
			if refusals[i] == nil {
				known[job.ID] = job
			}
		case past.docHash != docHash(job.Doc):
			refusals[i] = otherDocument(job.ID)
		}
	}
	return refusals, nil
}

func checkSameDoc(old, job *Job) error {
	if string(old.Doc) != string(job.Doc) {
		return otherDocument(job.ID)
	}
	return nil
}

func otherDocument(id string) error {
	return fmt.Errorf("job %s was submitted before with another document", id)
}

// limits returns the limits with their defaults, or why the pipeline accepts no jobs. Bytes is lowered to what other pipelines leave.
func (q *queue) limits() (topology.Jobs, error) {
	if err := q.pipeline.checkAccepts(); err != nil {
		return topology.Jobs{}, err
	}
	limits := *limitsOf(q.pipeline.Pipeline)
	if limits.Max == JobsMaxUnset && limits.Bytes == 0 {
		limits.Max = JobsMaxDefault
	}
	limits.Bytes = int(min(int64(cmp.Or(limits.Bytes, BacklogBytesDefault)), q.state.backlogRoom(q.Jobs)))
	return limits, nil
}

// add puts the next attempt of a job into the backlog, or returns ErrBusy.
func (q *queue) add(job Job, limits topology.Jobs) error {
	job.Attempt++
	job.Ticket = q.Tickets + 1
	job.TimeoutMS = cmp.Or(job.TimeoutMS, limits.Timeout.Milliseconds())
	job.AllowPartial = job.AllowPartial || limits.Partial
	if !q.state.RemembersIDs() {
		job.Nonce = 0
	}
	w := newWaiting(&job)
	if q.Backlog.Len()+len(q.Open) >= limits.Max || q.Backlog.bytes+int64(q.openBytes+w.bytes()) > int64(limits.Bytes) {
		return ErrBusy
	}
	q.Tickets++
	if job.AtMS <= job.AcceptedMS {
		q.Turns++
		w.turn = q.Turns
	}
	q.Backlog.add(w)
	return nil
}

// requeue carries out Requeue.
func (q *queue) requeue(which []Job, nowMS int64) error {
	limits, err := q.limits()
	if err != nil {
		return err
	}
	known := q.FindAll(which)
	retried := make(map[*Job]bool)
	var before []*Job
	for _, named := range which {
		job := known[named.ID]
		delete(known, named.ID) // it may be named twice
		switch {
		case job == nil || job.Attempt != named.Attempt || job.State != named.State || job.State == JobAccepted:
		case job.State == JobScheduled:
			q.makeReady(q.Backlog.find(job.ID), nowMS)
		default:
			retried[job] = true
			before = append(before, job)
		}
	}
	q.dropEnded(retried)
	for _, job := range before {
		again := *job
		again.AcceptedMS, again.AtMS = nowMS, 0
		err := q.addAfter(*job, again, limits)
		if err != nil {
			return err
		}
	}
	return nil
}

// addAfter adds the attempt after an ended one, which stays for its callback. The caller has dropped that one.
func (q *queue) addAfter(old, next Job, limits topology.Jobs) error {
	old.Retried = true
	q.keepCalling(&old)
	next.Attempt = old.Attempt
	err := q.add(next, limits)
	if err == nil && old.uncalled() && q.openBytes > q.state.openRoom(q.Jobs, openBytesMax) {
		return ErrBusy
	}
	return err
}

// dropEnded takes jobs out of Ended and Calling.
func (q *queue) dropEnded(which map[*Job]bool) {
	q.editEnded(0)
	q.Ended = slices.DeleteFunc(q.Ended, func(job *Job) bool {
		if which[job] {
			q.endedBytes -= job.bytes()
		}
		return which[job]
	})
	q.retag()
	for i := len(q.Calling) - 1; i >= 0; i-- {
		if which[q.Calling[i]] {
			q.dropCalling(i)
		}
	}
}

// cancel carries out Cancel.
func (q *queue) cancel(which []Job, nowMS int64) error {
	attempts := make(map[string]int, len(which))
	for _, named := range which {
		attempts[named.ID] = named.Attempt
	}
	for _, job := range q.Open {
		if attempts[job.ID] == job.Attempt {
			q.ends = append(q.ends, News{Number: job.Number, Ended: JobCancelled, AtMS: nowMS})
		}
	}
	for _, named := range which {
		if w := q.Backlog.find(named.ID); w != nil && int(w.attempt) == named.Attempt && !q.end(w, JobCancelled, nowMS) {
			return ErrBusy
		}
	}
	return nil
}

// end ends a job of the backlog, unless its callback has no room. Only a job with a callback needs a Number, and passes through Open.
// The tap has to step over each such number.
func (q *queue) end(w *waiting, state JobState, nowMS int64) bool {
	if w.callback() == "" {
		q.Backlog.remove(w)
		job := w.job()
		job.State, job.EndedMS = state, nowMS
		q.unread = append(q.unread, job)
		return true
	}
	if q.openBytes+w.bytes() > q.state.openRoom(q.Jobs, acceptBytesMax+EntryBytesMax) {
		return false
	}
	q.open(w)
	q.ends = append(q.ends, News{Number: q.Last, Ended: state, AtMS: nowMS})
	return true
}
