// Package queue accepts jobs (submit.go, named.go), waits for them, retries and cancels them (this file, bulk.go), lists them (list.go,
// page.go), and posts those that have ended (callback.go). The cluster's log holds the jobs, so any node can do so. Package jobs runs
// their records.
//
// Only Callbacks starts goroutines: one for each job that it posts.
package queue

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/groupcommit"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/internal/proposal"
	"weir/node/api"
	"weir/node/names"
	"weir/node/peers"
	"weir/topology"
)

const (
	// probesMax is how many calls ask the log for an unknown job at once. Each takes a stream to the leader, as a submit does.
	probesMax = 8
	// probeWait is how long such a call waits for its turn.
	probeWait = 5 * time.Second
)

// Manager serves the jobs of the cluster on one node. Its methods may be called concurrently. A method that needs the end of a job awaits
// it in the log before it proposes or waits, since one entry may end a job and drop it from the history.
type Manager struct {
	self        topology.NodeID
	log         *consensus.Consensus
	members     *gossip.Gossip
	peers       *peers.Peers
	running     func() []jobs.Work // the jobs that the roles of this node work on
	proposer    proposal.Proposer
	submissions *groupcommit.Queue[*submission]
	probes      chan struct{} // a semaphore
	searches    chan struct{} // length 1: held by the list that searches the backlogs, which needs no token and takes a core

	waitedInVain atomic.Bool // for the releases of the other nodes
}

// New makes the Manager of a node.
func New(self topology.NodeID, log *consensus.Consensus, members *gossip.Gossip, ps *peers.Peers, running func() []jobs.Work) *Manager {
	return &Manager{
		self: self, log: log, members: members, peers: ps, running: running, proposer: proposal.New(log, members),
		submissions: groupcommit.NewQueue(nextEntry), probes: make(chan struct{}, probesMax), searches: make(chan struct{}, 1),
	}
}

// changeJob proposes a command about a job. It returns the job as this node then has it.
func (m *Manager) changeJob(ctx context.Context, c consensus.Command, id string, shown func(*consensus.Job) bool) (api.Job, error) {
	defer m.log.Await(c.Name, id)()
	var job *consensus.Job
	err := m.proposer.Propose(ctx, c, func(s *consensus.State) bool {
		job = m.awaitedJob(s, c.Name, id)
		return job != nil && shown(job)
	})
	switch {
	case err != nil:
		return api.Job{}, err
	case job == nil || !shown(job):
		return api.Job{}, notShown(id)
	}
	return jobOf(c.Name, job, true), nil
}

// Wait returns a job, named "ID" or "PIPELINE/ID", when it has ended. When ctx is done first, it returns the job as it is, and the cause.
func (m *Manager) Wait(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	defer m.log.Await(pipeline, job.ID)()
	for !job.Ended() {
		changed := m.log.Moved()
		s := m.log.State()
		p, _ := s.Pipeline(pipeline)
		open := p.Jobs.OpenAt(job.Number) // the usual case, and fast: many may wait
		if open == nil && p.Jobs != nil && p.Jobs.Backlog.Has(job.ID) {
			open = job
		}
		switch {
		case open == nil: // it has ended, or has another number now
			if job = m.awaitedJob(s, pipeline, job.ID); job == nil {
				return api.Job{}, noJob(name)
			}
			continue
		case ctx.Err() != nil:
			return jobOf(pipeline, cmp.Or(p.Jobs.Find(job.ID), open), true), context.Cause(ctx)
		case p.Failed != nil:
			return api.Job{}, api.Conflict.Errorf(
				"job %s waits until pipeline %s is applied again: the pipeline has failed: %s", job.ID, pipeline, p.Failed.Reason)
		}
		_ = wait.For(ctx, changed)
	}
	return jobOf(pipeline, job, true), nil
}

// knownJob finds a job by "ID" or "PIPELINE/ID". It waits a moment for an unknown one, which another node may have accepted just now.
func (m *Manager) knownJob(ctx context.Context, name string) (pipeline string, job *consensus.Job, err error) {
	ctx, cancel := context.WithTimeout(ctx, m.proposer.Wait)
	defer cancel()
	of, id := splitJob(name)
	for {
		changed := m.log.Moved()
		if pipeline, job, err = pickJob(m.log.State(), name); job != nil || err != nil {
			return pipeline, job, err
		}
		switch job := m.log.Awaited(of, id); {
		case job != nil:
			return of, job, nil
		case !m.log.Quorum():
			return "", nil, proposal.NoLeaderError(m.log, m.members) // the leader may know the job
		case ctx.Err() != nil:
			return m.probeJob(context.WithoutCancel(ctx), name)
		}
		_ = wait.For(ctx, changed)
	}
}

// probeJob asks the log for a job that this node does not have. A node may lag by seconds after a restart.
func (m *Manager) probeJob(ctx context.Context, name string) (pipeline string, job *consensus.Job, err error) {
	select {
	case m.probes <- struct{}{}:
		defer func() { <-m.probes }()
	case <-time.After(probeWait):
		return "", nil, api.Unavailable.Errorf("too many ask this node for jobs that it does not know: try again")
	}
	of, id := splitJob(name)
	switch refusal := m.proposer.Propose(ctx, consensus.Probe(of, id), func(s *consensus.State) bool {
		pipeline, job, err = pickJob(s, name)
		return job != nil || err != nil
	}); {
	case errors.Is(refusal, api.ErrBusy):
		err = noJob(name)
	case refusal != nil:
		err = refusal
	case job == nil && err == nil:
		err = api.Unavailable.Errorf("this node lags, and does not have job %s yet: try again", name)
	}
	return pipeline, job, err
}

// awaitedJob returns a job, or nil. It also finds an awaited job that the history has dropped.
func (m *Manager) awaitedJob(s *consensus.State, pipeline, id string) *consensus.Job {
	p, _ := s.Pipeline(pipeline)
	return cmp.Or(p.Jobs.Find(id), m.log.Awaited(pipeline, id))
}

// Retry has a pipeline work once more on a job that has ended, named "ID" or "PIPELINE/ID". It makes a scheduled job due now.
func (m *Manager) Retry(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.State == consensus.JobAccepted {
		return api.Job{}, api.Conflict.Errorf("job %s has not ended: weir jobs cancel %s first", job.ID, name)
	}
	nowMS := time.Now().UnixMilli()
	c := consensus.Retry(pipeline, job.ID, job.Number, nowMS)
	if m.hasBacklogs(m.log.State()) {
		c = state.Requeue(pipeline, nowMS, *job)
	}
	return m.changeJob(ctx, c, job.ID, func(now *consensus.Job) bool { return now.Attempt > job.Attempt || now.State != job.State })
}

// Cancel ends a job, named "ID" or "PIPELINE/ID". What comes of the job later is dropped.
func (m *Manager) Cancel(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.knownJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.Ended() {
		return api.Job{}, endedBefore(job.ID, string(job.State))
	}
	news := consensus.News{Number: job.Number, Ended: consensus.JobCancelled, AtMS: time.Now().UnixMilli()}
	c := consensus.Tell(pipeline, news)
	if job.Number == 0 {
		c = state.Cancel(pipeline, news.AtMS, *job)
	}
	now, err := m.changeJob(ctx, c, job.ID, func(now *consensus.Job) bool { return now.Attempt > job.Attempt || now.Ended() })
	if err == nil && now.State != string(consensus.JobCancelled) {
		return api.Job{}, endedBefore(now.ID, now.State)
	}
	return now, err
}

func notShown(id string) error {
	return api.Unavailable.Errorf("the leader has the request, but this node does not know the outcome yet: see weir jobs show %s", id)
}

func endedBefore(id, state string) error {
	return api.Conflict.Errorf("job %s has ended before: %s", id, state)
}

func noJob(name string) error {
	return api.NotFound.Errorf("there is no job %s, or it ended long ago: weir jobs lists those that are kept", name)
}

// splitJob splits "ID" or "PIPELINE/ID".
func splitJob(name string) (pipeline, id string) {
	if pipeline, id, named := strings.Cut(name, "/"); named {
		return pipeline, id
	}
	return "", name
}

// pickJob finds a job by "ID" or "PIPELINE/ID"; nil: the State has none.
func pickJob(s *consensus.State, name string) (pipeline string, job *consensus.Job, err error) {
	of, id := splitJob(name)
	for _, p := range s.Pipelines {
		found := p.Jobs.Find(id)
		switch {
		case found == nil || of != "" && p.Name != of:
		case job != nil:
			return "", nil, api.Misplaced.Errorf("pipelines %s and %s both have a job %s: choose %[1]s/%[3]s or %[2]s/%[3]s",
				pipeline, p.Name, id)
		default:
			pipeline, job = p.Name, found
		}
	}
	return pipeline, job, nil
}

// pipelineOf returns the pipeline of that name, if it takes jobs.
func pipelineOf(s *consensus.State, name string) (p consensus.Pipeline, err error) {
	if err := names.Check(s, name); err != nil {
		return p, err
	}
	if p, _ = s.Pipeline(name); !jobs.HasJobTap(p.Pipeline) {
		err = api.Misplaced.Errorf("pipeline %s takes no jobs: no role of it has tap: jobs", name)
	}
	return p, err
}
