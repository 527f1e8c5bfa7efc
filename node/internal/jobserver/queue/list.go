package queue

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

const (
	// maxPageSize is the maximum number of jobs in a page, and defaultPageSize applies if the request sets no limit.
	maxPageSize, defaultPageSize = 1000, 100
	// workQueryTimeout is how long a node may take to report which jobs its roles are processing.
	workQueryTimeout = 500 * time.Millisecond
)

// List returns one page of the jobs that match the filter in query, without their documents and results. The jobs come
// from this node's copy of the replicated State. The State does not record which jobs are running, so List asks the other
// nodes. The result's field Silent names the nodes that did not respond.
func (m *Manager) List(ctx context.Context, query api.PickJobs) (api.Jobs, error) {
	pipelines, err := m.pipelinesWithJobs(m.log.State(), query.Pipeline)
	if err != nil {
		return api.Jobs{}, err
	}
	running, unresponsive := m.runningJobs(ctx, pipelines)
	if query.ID != "" { // a search by ID scans entire backlogs, so only one runs at a time
		if err := wait.Acquire(ctx, m.searchSemaphore); err != nil {
			return api.Jobs{}, err
		}
		defer func() { <-m.searchSemaphore }()
	}
	list, err := listPage(ctx, pipelines, running, query)
	list.Silent = unresponsive
	return list, err
}

// pipelinesWithJobs returns the pipelines that have job state, restricted to the named one unless name is "".
func (m *Manager) pipelinesWithJobs(s *state.State, name string) (found []state.Pipeline, err error) {
	if name != "" {
		if _, err := m.jobPipeline(s, name); err != nil {
			return nil, err
		}
	}
	for _, p := range s.Pipelines {
		if p.Jobs != nil && (name == "" || p.Name == name) {
			found = append(found, p)
		}
	}
	return found, nil
}

// evictedFailures returns the latest failed jobs that have left the history of the named pipeline, or of any pipeline if
// name is "".
func evictedFailures(s *state.State, name string) (failed []api.Job) {
	for _, p := range s.Pipelines {
		if p.Jobs == nil || name != "" && p.Name != name {
			continue
		}
		for _, job := range p.Jobs.EvictedFailures() {
			failed = append(failed, toAPIJob(p.Name, job, false))
		}
	}
	return failed
}

// waitingStates are the states that a job in the backlog can have.
var waitingStates = []state.JobState{state.JobAccepted, state.JobScheduled}

type jobKey struct{ pipeline, id string }

// withRunning marks a job as running if any roles are processing it. An api.JobStep describes the work of one role, of
// any kind, on a job.
func withRunning(job api.Job, activeRoles []api.JobStep) api.Job {
	if len(activeRoles) > 0 {
		job.State, job.Running = api.JobRunning, activeRoles
	}
	return job
}

// runningJobs returns the roles that are processing each job, and the nodes that did not respond. It queries the nodes
// only if a pipeline has an open job: one that has left the backlog and has not ended.
func (m *Manager) runningJobs(ctx context.Context, pipelines []state.Pipeline) (running map[jobKey][]api.JobStep, unresponsive []string) {
	if !slices.ContainsFunc(pipelines, func(p state.Pipeline) bool { return len(p.Jobs.Open) > 0 }) {
		return nil, nil
	}
	return m.queryRunningJobs(ctx)
}

// queryRunningJobs asks all live nodes which jobs their roles are processing. It also returns the nodes of the roster
// that did not respond.
func (m *Manager) queryRunningJobs(ctx context.Context) (running map[jobKey][]api.JobStep, unresponsive []string) {
	running = make(map[jobKey][]api.JobStep)
	var ids []topology.NodeID
	for _, peer := range m.members.Members() {
		if peer.State == gossip.StateAlive && peer.ID != m.self {
			ids = append(ids, peer.ID)
		}
	}
	// AskAll calls the RPC on all these nodes. A node that does not respond is missing from the result.
	workByNode, _ := peers.AskAll[[]jobs.Work](ctx, m.peers, ids, "jobs/work", struct{}{}, workQueryTimeout)
	workByNode[m.self] = m.localWork()
	for _, node := range slices.Sorted(maps.Keys(workByNode)) {
		for _, w := range workByNode[node] {
			key := jobKey{w.Pipeline, w.Job}
			running[key] = append(running[key], api.JobStep{
				Role: w.Role, Node: string(node), StartMS: w.Since.UnixMilli(), TookMS: time.Since(w.Since).Milliseconds(),
			})
		}
	}
	for _, id := range m.peers.Roster() {
		if _, responded := workByNode[id]; !responded {
			unresponsive = append(unresponsive, string(id))
		}
	}
	return running, unresponsive
}

// HandleWorkQuery serves a peer's queryRunningJobs: it returns the jobs that the roles of this node are processing.
func (m *Manager) HandleWorkQuery(context.Context, struct{}) ([]jobs.Work, error) {
	return m.localWork(), nil
}

// toAPIJob converts a job to its API form. Unless withUserData is set, it omits everything that may contain user data,
// such as the document, the result and the failure text, because listing jobs requires no access token.
func toAPIJob(pipeline string, j *state.Job, withUserData bool) api.Job {
	out := api.Job{
		ID: j.ID, Pipeline: pipeline, State: string(j.State), Attempt: j.Attempt, AcceptedMS: j.AcceptedMS, EndedMS: j.EndedMS,
		// Partial means done despite a failure, and Skipped lists the roles that the failure kept the job from reaching. AtMS is
		// the job's scheduled start.
		Partial: j.State == state.JobDone && j.Failure != nil, Skipped: j.Skipped, AtMS: j.AtMS, Priority: int(j.Priority),
	}
	if f := j.Failure; f != nil {
		out.Failure = &api.JobFailure{Role: f.Role, Node: f.Node, Attempts: f.Attempts}
		if withUserData {
			out.Failure.Reason, out.Failure.Stderr = f.Reason, f.Stderr
		}
	}
	if withUserData {
		// FixUnicode replaces invalid UTF-8, which some JSON parsers reject. The field Called holds the outcome of posting the
		// finished job to its callback URL.
		out.Doc, out.Callback, out.Called = jsonl.FixUnicode(j.Doc), j.Callback, j.Called
		for _, s := range j.Steps {
			out.Steps = append(out.Steps, api.JobStep(s))
		}
		if j.State == state.JobDone {
			out.Result = jsonl.FixUnicode(combineResults(j.Results))
		}
	}
	return out
}

// combineResults returns a job's results as one JSON value: null for none, the result itself for one, and otherwise an
// array.
func combineResults(results []state.JobResult) json.RawMessage {
	switch len(results) {
	case 0:
		return json.RawMessage("null")
	case 1:
		return results[0].Body
	}
	var bodies [][]byte
	for _, r := range results {
		bodies = append(bodies, r.Body)
	}
	return slices.Concat([]byte("["), bytes.Join(bodies, []byte(",")), []byte("]"))
}
