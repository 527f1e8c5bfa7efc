// Package queue implements the client-facing side of jobs. A job is a JSON document that a pipeline processes, and that
// is stored in the cluster's Raft log together with its outcome. Any node can therefore serve any request.
//
//	submit.go, submit_chosen_id.go   accept jobs
//	queue.go, bulk.go                wait for, retry and cancel jobs
//	list.go, list_page.go            list jobs
//	callback.go                      post ended jobs to their callback URLs
//	routes.go                        the HTTP endpoints
//	carbontube.go                    endpoints compatible with carbontube, another job system
//
// A job first waits in the backlog. It is then opened, which means that it is handed to the pipeline's tap, and it stays
// open until it ends. Besides its ID, an open job has a number that identifies the attempt. A retry gets a new number.
//
// Turning open jobs into records is the task of package jobs. In this package, only Callbacks starts goroutines: one for
// each job that it posts to a callback URL.
package queue

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/groupcommit"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
	"weir/node/internal/proposal"
	"weir/topology"
)

const (
	// maxLeaderLookups limits the concurrent calls of lookupOnLeader, which asks the leader whether a job exists. Like a
	// submission, each call occupies a QUIC stream to the leader.
	maxLeaderLookups = 8
	// lookupQueueTimeout is how long lookupOnLeader waits when that limit is reached.
	lookupQueueTimeout = 5 * time.Second
)

// Manager serves requests about the cluster's jobs on one node. It reads from the node's own State, and proposes changes
// to the log. It is safe for concurrent use.
//
// The State keeps only a bounded history of ended jobs, and one log entry can both end a job and push it out of that
// history. A method that needs a job's outcome therefore first registers its interest with log.Await, which does not
// block. When the job ends, the node saves its outcome, and log.Awaited returns it. Await returns a function that
// cancels the registration.
type Manager struct {
	self        topology.NodeID
	log         *consensus.Consensus
	members     *gossip.Gossip
	peers       *peers.Peers
	localWork   func() []jobs.Work // returns the jobs that this node's roles are processing
	proposer    proposal.Proposer
	submissions *groupcommit.Queue[*submission] // groups concurrent submissions into log entries
	lookupSlots chan struct{}                   // a semaphore that limits the concurrent calls of lookupOnLeader
	// searchSemaphore allows only one request at a time to list jobs by ID. Such a search scans entire backlogs, and any
	// client may start one without an access token, so searches could otherwise occupy all CPU cores.
	searchSemaphore chan struct{}
}

// New returns the Manager of a node.
func New(self topology.NodeID, log *consensus.Consensus, members *gossip.Gossip, ps *peers.Peers, localWork func() []jobs.Work) *Manager {
	return &Manager{
		self: self, log: log, members: members, peers: ps, localWork: localWork, proposer: proposal.New(log, members),
		submissions: groupcommit.NewQueue(newBatchFilter), lookupSlots: make(chan struct{}, maxLeaderLookups), searchSemaphore: make(chan struct{}, 1),
	}
}

// proposeJobChange proposes a command that concerns one job, and waits until isApplied is true of the job in this node's
// State. It returns the job as it is then.
func (m *Manager) proposeJobChange(ctx context.Context, c state.Command, id string, isApplied func(*state.Job) bool) (api.Job, error) {
	defer m.log.Await(c.Name, id)()
	var job *state.Job
	err := m.proposer.Propose(ctx, c, func(s *state.State) bool {
		job = m.findAwaitedJob(s, c.Name, id)
		return job != nil && isApplied(job)
	})
	switch {
	case err != nil:
		return api.Job{}, err
	case job == nil || !isApplied(job):
		return api.Job{}, notVisibleError(id)
	}
	return toAPIJob(c.Name, job, true), nil // true: with the document and the result
}

// Wait blocks until a job has ended, and returns it. name is "ID" or "PIPELINE/ID". If ctx is done first, Wait returns
// the job in its current state, together with the context's cause.
func (m *Manager) Wait(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.lookupJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	id := job.ID
	defer m.log.Await(pipeline, id)()
	for !job.Ended() {
		changed := m.log.Moved() // closed on the next change of the State
		s := m.log.State()
		p, _ := s.Pipeline(pipeline)
		// pending is the job if it is still open or in the backlog, and nil otherwise. There may be many waiters, so the usual
		// case comes first and is cheap: OpenAt finds an open job by its number.
		pending := p.Jobs.OpenAt(job.Number)
		if pending == nil && p.Jobs != nil && p.Jobs.Backlog.Has(job.ID) {
			pending = job
		}
		switch {
		case pending == nil: // the job has ended, or was opened again under a new number
			if job = m.findAwaitedJob(s, pipeline, job.ID); job == nil {
				if err := checkEvicted(s, pipeline+"/"+id); err != nil {
					return api.Job{}, err
				}
				return api.Job{}, noSuchJobError(name)
			}
			continue
		case ctx.Err() != nil:
			return toAPIJob(pipeline, cmp.Or(p.Jobs.Find(job.ID), pending), true), context.Cause(ctx)
		case p.Failed != nil:
			return api.Job{}, api.Conflict.Errorf(
				"job %s waits until pipeline %s is applied again: the pipeline has failed: %s", job.ID, pipeline, p.Failed.Reason)
		}
		_ = wait.For(ctx, changed)
	}
	return toAPIJob(pipeline, job, true), nil
}

// lookupJob finds a job by "ID" or "PIPELINE/ID". Another node may have accepted the job just now, so it waits briefly
// for an unknown job to appear, and then checks with the leader.
func (m *Manager) lookupJob(ctx context.Context, name string) (pipeline string, job *state.Job, err error) {
	// proposer.Wait is the time that a committed change may take to reach this node.
	ctx, cancel := m.proposer.WithTimeout(ctx)
	defer cancel()
	wantPipeline, id := splitJobName(name)
	for {
		changed := m.log.Moved()
		s := m.log.State()
		if pipeline, job, err = findJob(s, name); job != nil || err != nil {
			return pipeline, job, err
		}
		evictedErr := checkEvicted(s, name)
		switch job := m.log.Awaited(wantPipeline, id); { // an outcome that Await has captured
		case job != nil:
			return wantPipeline, job, nil
		case evictedErr != nil:
			return "", nil, evictedErr
		case !m.log.Quorum():
			return "", nil, proposal.NoLeaderError(m.log, m.members) // without a leader, the job's absence cannot be confirmed
		case ctx.Err() != nil:
			return m.lookupOnLeader(context.WithoutCancel(ctx), name)
		}
		_ = wait.For(ctx, changed)
	}
}

// lookupOnLeader looks up a job that this node's State lacks, which can lag by seconds after a restart. It proposes a
// state.Probe, a command that changes nothing and succeeds only if the job exists.
func (m *Manager) lookupOnLeader(ctx context.Context, name string) (pipeline string, job *state.Job, err error) {
	select {
	case m.lookupSlots <- struct{}{}:
		defer func() { <-m.lookupSlots }()
	case <-time.After(lookupQueueTimeout):
		return "", nil, api.Unavailable.Errorf("this node has too many requests for unknown jobs: try again")
	}
	wantPipeline, id := splitJobName(name)
	switch proposeErr := m.proposer.Propose(ctx, state.Probe(wantPipeline, id), func(s *state.State) bool {
		pipeline, job, err = findJob(s, name)
		return job != nil || err != nil
	}); {
	case errors.Is(proposeErr, api.ErrBusy): // ErrBusy is how a Probe reports that the job does not exist
		err = noSuchJobError(name)
	case proposeErr != nil:
		err = proposeErr
	case job == nil && err == nil:
		err = api.Unavailable.Errorf("this node lags, and does not have job %s yet: try again", name)
	}
	return pipeline, job, err
}

// findAwaitedJob returns a job, or nil. It also finds a job that has left the history, if Await was called for it.
func (m *Manager) findAwaitedJob(s *state.State, pipeline, id string) *state.Job {
	p, _ := s.Pipeline(pipeline)
	return cmp.Or(p.Jobs.Find(id), m.log.Awaited(pipeline, id))
}

// Retry runs an ended job again, or makes a scheduled job due immediately. name is "ID" or "PIPELINE/ID".
func (m *Manager) Retry(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.lookupJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.State == state.JobAccepted { // the job is ready to be opened, or is open
		return api.Job{}, api.Conflict.Errorf("job %s has not ended: weir jobs cancel %s first", job.ID, name)
	}
	c := state.Requeue(pipeline, time.Now().UnixMilli(), *job)
	return m.proposeJobChange(ctx, c, job.ID, func(cur *state.Job) bool { return cur.Attempt > job.Attempt || cur.State != job.State })
}

// Cancel ends a job as cancelled. name is "ID" or "PIPELINE/ID". Any results that the job produces later are dropped.
func (m *Manager) Cancel(ctx context.Context, name string) (api.Job, error) {
	pipeline, job, err := m.lookupJob(ctx, name)
	if err != nil {
		return api.Job{}, err
	}
	if job.Ended() {
		return api.Job{}, alreadyEndedError(job.ID, string(job.State))
	}
	// To cancel an open job, propose a status update that ends it.
	update := state.JobUpdate{Number: job.Number, Ended: state.JobCancelled, AtMS: time.Now().UnixMilli()}
	c := state.UpdateJobs(pipeline, update)
	if job.Number == 0 { // the job is still in the backlog
		c = state.Cancel(pipeline, update.AtMS, *job)
	}
	result, err := m.proposeJobChange(ctx, c, job.ID, func(cur *state.Job) bool { return cur.Attempt > job.Attempt || cur.Ended() })
	if err == nil && result.State != string(state.JobCancelled) {
		return api.Job{}, alreadyEndedError(result.ID, result.State)
	}
	return result, err
}

// notVisibleError is the error for a committed change that has not reached this node's State in time.
func notVisibleError(id string) error {
	return api.Unavailable.Errorf("the leader has the request, but this node does not know the outcome yet: see weir jobs show %s", id)
}

func alreadyEndedError(id, state string) error {
	return api.Conflict.Errorf("job %s has already finished: %s", id, state)
}

func noSuchJobError(name string) error {
	return api.NotFound.Errorf("there is no job %s, or it ended long ago: weir jobs lists those that are kept", name)
}

// checkEvicted returns an error if s remembers the ID of a job that has left the history. name is "ID" or "PIPELINE/ID",
// and must not be that of a job in s.
func checkEvicted(s *state.State, name string) error {
	wantPipeline, id := splitJobName(name)
	query := state.Job{ID: id, Nonce: 1, AcceptedMS: time.Now().UnixMilli()} // Any nonce marks an ID as chosen.
	for _, p := range s.Pipelines {
		if wantPipeline != "" && p.Name != wantPipeline {
			continue
		}
		if job := p.Jobs.Holder(&query); job != nil {
			// The 2 is the exit code for a command-line client, as for an unknown job.
			return api.Errorf(http.StatusGone, 2, "job %s has ended (%s), but its result has left the history: "+
				"wait for a job when you submit it, or write the results to a sink", id, describeState(job))
		}
	}
	return nil
}

// splitJobName splits "PIPELINE/ID". For a plain "ID", the pipeline is "".
func splitJobName(name string) (pipeline, id string) {
	if pipeline, id, ok := strings.Cut(name, "/"); ok {
		return pipeline, id
	}
	return "", name
}

// findJob finds a job in s by "ID" or "PIPELINE/ID". It returns a nil job if there is none, and an error if the name is
// ambiguous.
func findJob(s *state.State, name string) (pipeline string, job *state.Job, err error) {
	wantPipeline, id := splitJobName(name)
	for _, p := range s.Pipelines {
		found := p.Jobs.Find(id)
		switch {
		case found == nil || wantPipeline != "" && p.Name != wantPipeline:
		case job != nil:
			// api.Misplaced is the kind of error for a request that does not fit the pipelines of this cluster.
			return "", nil, api.Misplaced.Errorf("pipelines %s and %s both have a job %s: choose %[1]s/%[3]s or %[2]s/%[3]s",
				pipeline, p.Name, id)
		default:
			pipeline, job = p.Name, found
		}
	}
	return pipeline, job, nil
}

// jobPipeline returns the named pipeline, or an error if it does not exist or does not accept jobs.
func (m *Manager) jobPipeline(s *state.State, name string) (p state.Pipeline, err error) {
	if err := names.Check(s, name); err != nil { // fails if the cluster has nothing of that name
		if predatesCurrentBoot(s, m.self, m.members.Members()) {
			return p, api.Unavailable.Errorf("this node knows no pipeline %s, but has not caught up with the cluster yet: try again", name)
		}
		return p, err
	}
	if p, _ = s.Pipeline(name); !jobs.HasJobTap(p.Pipeline) {
		err = api.Misplaced.Errorf("pipeline %s does not accept jobs: none of its roles has tap: jobs", name)
	}
	return p, err
}

// predatesCurrentBoot reports whether s dates from before node self last started. A restarted node begins with the state
// that it last saved, which may lack pipelines that the cluster has had all along. The roster of such a state lacks the
// node's current boot number.
func predatesCurrentBoot(s *state.State, self topology.NodeID, members []gossip.Member) bool {
	i := slices.IndexFunc(members, func(m gossip.Member) bool { return m.ID == self })
	if s.LogID == 0 || i < 0 {
		return false
	}
	admitted, _ := s.Node(self)
	return admitted.Boot != members[i].Boot && !s.HasLeft(self, members[i].Boot)
}
