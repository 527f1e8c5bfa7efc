package queue

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math"
	"math/rand/v2"
	"net/http"
	"slices"
	"time"
	"unicode/utf8"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/proposal"
	"weir/node/api"
	"weir/node/orchestrator"
)

const (
	// submitMax is how many jobs one entry of the log has at most.
	submitMax = 1024
	// fieldsBytes stands for the other fields of a job in submitBytes.
	fieldsBytes = 200
	// submitBytes is how many bytes of documents and URLs an entry has, if it has several. With one more, in base64, it has less than 1 MiB.
	submitBytes = 512 << 10
)

// submission is a job that somebody submits.
type submission struct {
	pipeline string
	job      consensus.Job
	named    bool          // its caller chose the ID, and may have submitted it before
	done     chan struct{} // closed when err is set
	err      error

	previous *submission // It must not overtake this one; nil: none.
	busy     bool        // It found no room.

	replace  bool           // It takes the place of a job with its ID.
	replaced *consensus.Job // It has taken the place of this one; nil: none.
}

// chosen reports whether the ID is to be remembered.
func (one *submission) chosen() bool { return one.job.Nonce != 0 }

// answer tells the callers what became of their jobs.
func answer(err error, some ...*submission) {
	for _, one := range some {
		one.err, one.busy = err, errors.Is(err, api.ErrBusy)
		close(one.done)
	}
}

// Submit accepts a job: it checks the document, and proposes it with the jobs of other callers. It returns when the log has the job.
func (m *Manager) Submit(ctx context.Context, j api.Submit) (api.Job, error) {
	return m.submit(ctx, cmp.Or(j.ID, api.NewJobID()), j)
}

// submit is Submit for a job whose ID is chosen. j.ID is still "" if the ID is a random one.
func (m *Manager) submit(ctx context.Context, id string, j api.Submit) (api.Job, error) {
	one, err := m.prepare(id, j)
	if err != nil {
		return api.Job{}, err
	}
	defer m.log.Await(j.Pipeline, id)()
	if !m.submissions.Do(ctx, one, one.done, func(some []*submission) { m.submitAll(context.WithoutCancel(ctx), some) }) {
		return api.Job{}, context.Cause(ctx)
	}
	<-one.done // if ctx has ended, the job is on its way to the log, which answers within seconds
	job, err := m.outcome(one)
	if job.Existed != nil && !job.Existed.Replaced && holderOf(m.log.State(), one).Version().Open {
		running, _ := m.askRunning(ctx)
		job.Existed.State = withRunning(job, running[jobKey{job.Pipeline, job.ID}]).State
	}
	return job, err
}

// SubmitAll accepts jobs in their order, and returns a job or an error for each. Once the log is full or unavailable, it tries no
// further ones, so that a caller can keep their order.
func (m *Manager) SubmitAll(ctx context.Context, all []api.Submit) ([]api.Job, []error) {
	jobs, errs := make([]api.Job, len(all)), make([]error, len(all))
	prepared := make([]*submission, len(all))
	var left []*submission
	var last *submission
	for i, j := range all {
		id := cmp.Or(j.ID, api.NewJobID())
		if prepared[i], errs[i] = m.prepare(id, j); errs[i] == nil {
			defer m.log.Await(j.Pipeline, id)()
			prepared[i].previous, last = last, prepared[i]
			left = append(left, last)
		}
	}
	var stop error
	for len(left) > 0 && stop == nil {
		n := 0
		for admit := nextEntry(); n < len(left) && admit(left[n]); {
			n++
		}
		m.submitAll(context.WithoutCancel(ctx), left[:n])
		stop = context.Cause(ctx)
		for _, one := range left[:n] {
			if one.err != nil && (errors.Is(one.err, api.ErrBusy) || !isRefusal(one.err)) {
				stop = one.err
			}
		}
		left = left[n:]
	}
	answer(stop, left...)
	for i, one := range prepared {
		if one != nil {
			jobs[i], errs[i] = m.outcome(one)
		}
	}
	return jobs, errs
}

// isRefusal reports whether an error says for certain that the log does not have the job.
func isRefusal(err error) bool {
	refused, ok := errors.AsType[*api.Error](err)
	return ok && refused.Status != http.StatusServiceUnavailable
}

// prepare checks a job.
func (m *Manager) prepare(id string, j api.Submit) (*submission, error) {
	j.Doc = jsonl.Trim(j.Doc)
	if err := j.Check(); err != nil {
		return nil, err
	}
	if !utf8.Valid(j.Doc) {
		return nil, api.BadData.Errorf("the document is no JSON, since it is not UTF-8%s", jsonl.ErrorHint(j.Doc))
	}
	p, err := pipelineOf(m.log.State(), j.Pipeline)
	if err != nil {
		return nil, err
	}
	if log := m.log; log.Age() > 0 && !log.Quorum() { // the proposal would look for a leader for seconds
		return nil, proposal.NoLeaderError(m.log, m.members)
	}
	var doc bytes.Buffer // in one line, as a program reads it
	if err := json.Compact(&doc, j.Doc); err != nil {
		return nil, err
	}
	if p.RecordMax > 0 && doc.Len() > p.RecordMax { // the tap could not read it, and the whole pipeline would fail
		return nil, api.Errorf(http.StatusRequestEntityTooLarge, 65,
			"the document has %d bytes, and pipeline %s has a record-max of %d", doc.Len(), p.Name, p.RecordMax)
	}
	now := time.Now()
	one := &submission{pipeline: j.Pipeline, named: j.ID != "", replace: j.Replace, done: make(chan struct{}), job: consensus.Job{
		ID: id, Doc: doc.Bytes(), AcceptedMS: now.UnixMilli(), TimeoutMS: j.Timeout.Milliseconds(),
		Callback: j.Callback, AllowPartial: j.AllowPartial, AtMS: dueMS(j, now), Priority: int32(j.Priority),
	}}
	if one.named && !j.RandomID {
		one.job.Nonce = 1 + rand.Uint32N(math.MaxUint32)
	}
	return one, nil
}

// outcome returns what became of an awaited job that was answered.
func (m *Manager) outcome(one *submission) (api.Job, error) {
	if one.err != nil {
		return api.Job{}, one.err
	}
	job := m.jobFor(m.log.State(), one)
	if job == nil { // this node will show it
		job = &one.job
		job.State, job.Attempt = consensus.JobAccepted, 1
		if job.AtMS > 0 {
			job.State = consensus.JobScheduled
		}
	}
	gone := job.Doc == nil
	out := jobOf(one.pipeline, job, !gone)
	out.Gone = gone
	switch {
	case one.replaced != nil:
		out.Existed = existingOf(one.replaced)
		out.Existed.Replaced = true
	case one.chosen() && !one.replace && !one.made(job):
		out.Existed = existingOf(job)
	}
	return out, nil
}

// dueMS returns the first millisecond in which a job may start; 0: at once.
func dueMS(j api.Submit, now time.Time) int64 {
	at := j.At
	if at.IsZero() {
		at = now.Add(j.Delay)
	}
	if !at.After(now) {
		return 0
	}
	return at.Add(time.Millisecond - 1).UnixMilli()
}

// nextEntry admits jobs of one pipeline that fit into one entry of the log. They are proposed together, since an entry costs more than a job.
// A job that replaces another has an entry of its own.
func nextEntry() func(*submission) bool {
	pipeline, count, size := "", 0, 0
	return func(one *submission) bool {
		if pipeline = cmp.Or(pipeline, one.pipeline); one.pipeline != pipeline || count == submitMax || size >= submitBytes {
			return false
		}
		if one.replace {
			first := count == 0
			count = submitMax
			return first
		}
		count++
		size += fieldsBytes + len(one.job.Doc) + len(`\u0026`)*len(one.job.Callback)
		return true
	}
}

// submitAll submits jobs of one pipeline, and tells each caller what became of its job.
func (m *Manager) submitAll(ctx context.Context, some []*submission) {
	if some[0].replace {
		answer(m.replace(ctx, some[0]), some[0])
		return
	}
	if slices.ContainsFunc(some, (*submission).chosen) {
		_, err := m.rememberIDs(ctx) // With older nodes, an ID lasts as long as its job.
		if err != nil {
			answer(err, some...)
			return
		}
	}
	pipeline, jobs := some[0].pipeline, make([]consensus.Job, len(some))
	for i, one := range some {
		jobs[i] = one.job
	}
	if slices.ContainsFunc(jobs, needsBacklog) {
		m.awaitBacklogs(ctx)
	}
	s := m.log.State()
	queued := m.hasBacklogs(s)
	accepts, command := s.Accepts, consensus.Submit(pipeline)
	if queued {
		accepts, command = s.Enqueues, state.Enqueue(pipeline)
	}
	refusals, err := accepts(pipeline, jobs) // the log would say so too, and keep an entry for it
	var fit, busy []*submission
	for i, one := range some {
		one.busy = err == nil && (errors.Is(refusals[i], consensus.ErrBusy) || one.previous != nil && one.previous.busy)
		switch {
		case err != nil:
			answer(api.NotYet.Errorf("%v", err), one)
		case !queued && needsBacklog(one.job):
			answer(api.NotYet.Errorf("delays and priorities need release 0.4.0 on all nodes: upgrade them first"), one)
		case one.busy && !one.named: // else the log may have it, though this node does not know that yet
			answer(api.ErrBusy, one)
		case one.busy:
			busy = append(busy, one)
		case refusals[i] != nil:
			answer(otherDocument(refusals[i], holderOf(s, one)), one)
		default:
			fit = append(fit, one)
		}
	}
	m.proposeJobs(ctx, command, fit)
	m.refuseJobs(ctx, command, busy)
}

// proposeJobs proposes jobs of one pipeline together. If the log refuses them, another node was faster, and some may still fit.
func (m *Manager) proposeJobs(ctx context.Context, command consensus.Command, some []*submission) {
	if len(some) == 0 {
		return
	}
	c := command.Fenced(m.log.State())
	var unseen []*submission // The last job stands for those with random IDs.
	for i, one := range some {
		c.Jobs = append(c.Jobs, one.job)
		if one.chosen() || i == len(some)-1 {
			unseen = append(unseen, one)
		}
	}
	err := m.proposer.Propose(ctx, c, func(s *consensus.State) bool {
		for len(unseen) > 0 && m.jobFor(s, unseen[0]) != nil {
			unseen = unseen[1:]
		}
		return len(unseen) == 0
	})
	if len(some) > 1 && isRefusal(err) {
		m.submitAll(ctx, some[:len(some)/2])
		m.submitAll(ctx, some[len(some)/2:])
		return
	}
	answer(err, some...)
}

// refuseJobs refuses named jobs of one pipeline for which this node sees no room, unless the log has them from an earlier call.
func (m *Manager) refuseJobs(ctx context.Context, command consensus.Command, some []*submission) {
	if len(some) == 0 {
		return
	}
	var ids []string
	for _, one := range some {
		ids = append(ids, one.job.ID)
	}
	probe := consensus.Probe(some[0].pipeline, ids...).Fenced(m.log.State())
	err := m.proposer.Propose(ctx, probe, func(*consensus.State) bool { return true })
	if err == nil {
		m.proposeJobs(ctx, command, some)
		return
	}
	answer(err, some...)
}

// releasesWait is how long a job waits for this node to learn the releases of the others.
const releasesWait = 3 * time.Second

// hasBacklogs reports whether all nodes know backlogs. Until then jobs go straight to the tap, as older releases expect.
func (m *Manager) hasBacklogs(s *consensus.State) bool {
	return s.Rules >= consensus.RulesQueue || orchestrator.AllKnow(consensus.RulesQueue, s, m.members.Members(), false)
}

// needsBacklog reports whether older releases would ignore a part of a job.
func needsBacklog(j consensus.Job) bool { return j.AtMS != 0 || j.Priority != 0 }

// awaitBacklogs gives the leader time to raise the rules, unless an older node lives. A node that has just started may not have heard of
// all others yet.
func (m *Manager) awaitBacklogs(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, releasesWait)
	defer cancel()
	older := func(n gossip.Member) bool { return n.State == gossip.StateAlive && n.Rules < consensus.RulesQueue }
	_ = wait.Until(ctx, m.log.Changed, func() bool { // the caller looks at the State
		return m.hasBacklogs(m.log.State()) || slices.ContainsFunc(m.members.Members(), older)
	})
}
