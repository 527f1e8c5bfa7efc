package admin

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"
	"unicode/utf8"

	"weir/consensus"
	"weir/internal/jsonl"
	"weir/node/api"
)

const (
	// submitMax is how many jobs one entry of the log has at most.
	submitMax = 256
	// submitBytes is how many bytes of documents and URLs an entry has, if it has several. With one more, in base64, it has less than 1 MiB.
	submitBytes = 512 << 10
)

// submissions are the jobs that wait to be submitted together: an entry of the log costs more than a job.
type submissions struct {
	turn chan struct{} // length 1: held by the call that submits for all

	mu   sync.Mutex
	wait []*submission
}

// submission is a job that somebody submits.
type submission struct {
	pipeline string
	job      consensus.Job
	named    bool       // its caller chose the ID, and may have submitted it before
	done     chan error // length 1: the caller may be gone
}

// Submit has a pipeline work on a document. When it returns, the voters have the job. The error is api.ErrBusy where the pipeline has no
// room. After another error the log may have the job all the same: submit the job again with the same ID.
func (a *Admin) Submit(ctx context.Context, j api.Submit) (api.Job, error) {
	return a.submit(ctx, cmp.Or(j.ID, api.NewJobID()), j)
}

// submit is Submit for a job whose ID is chosen. j.ID is still "" if the ID is a random one.
func (a *Admin) submit(ctx context.Context, id string, j api.Submit) (api.Job, error) {
	j.Doc = jsonl.Trim(j.Doc)
	if err := j.Check(); err != nil {
		return api.Job{}, err
	}
	if !utf8.Valid(j.Doc) {
		return api.Job{}, api.BadData.Errorf("the document is no JSON, since it is not UTF-8%s", jsonl.Hint(j.Doc))
	}
	p, _, err := jobsOf(a.cfg.Consensus.State(), j.Pipeline)
	if err != nil {
		return api.Job{}, err
	}
	if log := a.cfg.Consensus; log.Age() > 0 && !log.Quorum() { // the proposal would look for a leader for seconds
		return api.Job{}, a.leaderless()
	}
	var doc bytes.Buffer // in one line, as a program reads it
	if err := json.Compact(&doc, j.Doc); err != nil {
		return api.Job{}, err
	}
	if p.RecordMax > 0 && doc.Len() > p.RecordMax { // the tap could not read it, and the whole pipeline would fail
		return api.Job{}, api.Errorf(http.StatusRequestEntityTooLarge, 65,
			"the document has %d bytes, and pipeline %s has a record-max of %d", doc.Len(), p.Name, p.RecordMax)
	}
	one := &submission{pipeline: j.Pipeline, named: j.ID != "", done: make(chan error, 1), job: consensus.Job{
		ID: id, Doc: doc.Bytes(), AcceptedMS: time.Now().UnixMilli(), TimeoutMS: j.Timeout.Milliseconds(),
		Callback: j.Callback, AllowPartial: j.AllowPartial,
	}}
	defer a.cfg.Consensus.Await(j.Pipeline, id)()
	if err := a.submitWith(ctx, one); err != nil {
		return api.Job{}, err
	}
	if job := a.awaitedJob(a.cfg.Consensus.State(), j.Pipeline, one.job.ID); job != nil {
		return jobOf(j.Pipeline, job, true), nil
	}
	one.job.State, one.job.Attempt = consensus.JobAccepted, 1 // this node will show it
	return jobOf(j.Pipeline, &one.job, true), nil
}

// submitWith submits a job, and the jobs of others that wait, as soon as no other call does.
func (a *Admin) submitWith(ctx context.Context, one *submission) error {
	s := &a.submissions
	s.mu.Lock()
	s.wait = append(s.wait, one)
	s.mu.Unlock()
	for {
		select {
		case err := <-one.done:
			return err
		case s.turn <- struct{}{}:
			a.submitAll(context.WithoutCancel(ctx), s.next())
			<-s.turn
		case <-ctx.Done():
			if s.drop(one) {
				return context.Cause(ctx)
			}
			return <-one.done // it is on its way to the log, which answers within seconds
		}
	}
}

// drop takes a job back that nobody has submitted yet. It reports false if somebody has.
func (s *submissions) drop(one *submission) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := len(s.wait)
	s.wait = slices.DeleteFunc(s.wait, func(other *submission) bool { return other == one })
	return len(s.wait) < n
}

// next takes jobs of one pipeline that fit into an entry.
func (s *submissions) next() (some []*submission) {
	s.mu.Lock()
	defer s.mu.Unlock()
	rest, size := s.wait[:0], 0
	for _, one := range s.wait {
		if len(some) < submitMax && size < submitBytes && (len(some) == 0 || one.pipeline == some[0].pipeline) {
			some = append(some, one)
			size += len(one.job.Doc) + len(`\u0026`)*len(one.job.Callback)
		} else {
			rest = append(rest, one)
		}
	}
	clear(s.wait[len(rest):])
	s.wait = rest
	return some
}

// submitAll submits jobs of one pipeline, and tells each caller what became of its job.
func (a *Admin) submitAll(ctx context.Context, some []*submission) {
	if len(some) == 0 {
		return
	}
	pipeline, jobs := some[0].pipeline, make([]consensus.Job, len(some))
	for i, one := range some {
		jobs[i] = one.job
	}
	refusals, err := a.cfg.Consensus.State().Accepts(pipeline, jobs) // the log would say so too, and keep an entry for it
	var fit, busy []*submission
	for i, one := range some {
		switch {
		case err != nil:
			one.done <- api.NotYet.Errorf("%v", err)
		case errors.Is(refusals[i], consensus.ErrBusy) && !one.named: // else the log may have it, though this node does not know that yet
			one.done <- api.ErrBusy
		case errors.Is(refusals[i], consensus.ErrBusy):
			busy = append(busy, one)
		case refusals[i] != nil:
			one.done <- api.Errorf(http.StatusConflict, 65, "%v: choose another id", refusals[i])
		default:
			fit = append(fit, one)
		}
	}
	a.proposeJobs(ctx, fit)
	a.refuseJobs(ctx, busy)
}

// proposeJobs proposes jobs of one pipeline together. If the log refuses them, another node was faster, and some may still fit.
func (a *Admin) proposeJobs(ctx context.Context, some []*submission) {
	if len(some) == 0 {
		return
	}
	last := some[len(some)-1]
	c := consensus.Submit(last.pipeline).Fenced(a.cfg.Consensus.State())
	for _, one := range some {
		c.Jobs = append(c.Jobs, one.job)
	}
	err := a.propose(ctx, c, func(s *consensus.State) bool { return a.awaitedJob(s, last.pipeline, last.job.ID) != nil })
	if refused, _ := errors.AsType[*api.Error](err); len(some) > 1 && refused != nil && refused.Status != http.StatusServiceUnavailable {
		a.submitAll(ctx, some[:len(some)/2])
		a.submitAll(ctx, some[len(some)/2:])
		return
	}
	for _, one := range some {
		one.done <- err
	}
}

// refuseJobs refuses named jobs of one pipeline for which this node sees no room, unless the log has them from an earlier call.
func (a *Admin) refuseJobs(ctx context.Context, some []*submission) {
	if len(some) == 0 {
		return
	}
	var ids []string
	for _, one := range some {
		ids = append(ids, one.job.ID)
	}
	probe := consensus.Probe(some[0].pipeline, ids...).Fenced(a.cfg.Consensus.State())
	err := a.propose(ctx, probe, func(*consensus.State) bool { return true })
	if err == nil {
		a.proposeJobs(ctx, some)
		return
	}
	for _, one := range some {
		one.done <- err
	}
}
