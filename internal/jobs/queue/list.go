package queue

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

const (
	// jobsMax is the most jobs that a page has, and jobsDefault how many it has unless told.
	jobsMax, jobsDefault = 1000, 100
	// workWait is how long a node may take to say which jobs its roles work on.
	workWait = 500 * time.Millisecond
)

// List returns a page of jobs, without their documents and results.
func (m *Manager) List(ctx context.Context, p api.PickJobs) (api.Jobs, error) {
	pipelines, err := withJobs(m.log.State(), p.Pipeline)
	if err != nil {
		return api.Jobs{}, err
	}
	running, silent := m.runningIn(ctx, pipelines)
	if p.ID != "" {
		if err := wait.Acquire(ctx, m.searches); err != nil {
			return api.Jobs{}, err
		}
		defer func() { <-m.searches }()
	}
	list, err := pageOf(ctx, pipelines, running, p)
	list.Silent = silent
	return list, err
}

// withJobs returns the pipelines that have jobs: the one of that name, or all for "".
func withJobs(s *consensus.State, name string) (found []consensus.Pipeline, err error) {
	if name != "" {
		if _, err := pipelineOf(s, name); err != nil {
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

// waitingStates are the states of the jobs in a backlog.
var waitingStates = []state.JobState{state.JobAccepted, state.JobScheduled}

type jobKey struct{ pipeline, id string }

// withRunning marks a job as running if roles work on it.
func withRunning(job api.Job, steps []api.JobStep) api.Job {
	if len(steps) > 0 {
		job.State, job.Running = api.JobRunning, steps
	}
	return job
}

// runningIn is askRunning, but asks nobody if the pipelines have no open job.
func (m *Manager) runningIn(ctx context.Context, pipelines []consensus.Pipeline) (running map[jobKey][]api.JobStep, silent []string) {
	if !slices.ContainsFunc(pipelines, func(p consensus.Pipeline) bool { return len(p.Jobs.Open) > 0 }) {
		return nil, nil
	}
	return m.askRunning(ctx)
}

// askRunning asks all nodes which jobs their roles work on. It also returns the nodes that did not answer.
func (m *Manager) askRunning(ctx context.Context) (running map[jobKey][]api.JobStep, silent []string) {
	running = make(map[jobKey][]api.JobStep)
	var ids []topology.NodeID
	for _, peer := range m.members.Members() {
		if peer.State == gossip.StateAlive && peer.ID != m.self {
			ids = append(ids, peer.ID)
		}
	}
	work, _ := peers.AskAll[[]jobs.Work](ctx, m.peers, ids, "jobs/work", struct{}{}, workWait)
	work[m.self] = m.running()
	for _, node := range slices.Sorted(maps.Keys(work)) {
		for _, w := range work[node] {
			key := jobKey{w.Pipeline, w.Job}
			running[key] = append(running[key], api.JobStep{
				Role: w.Role, Node: string(node), StartMS: w.Since.UnixMilli(), TookMS: time.Since(w.Since).Milliseconds(),
			})
		}
	}
	for _, id := range m.peers.Roster() {
		if _, answered := work[id]; !answered {
			silent = append(silent, string(id))
		}
	}
	return running, silent
}

// HandleWorkQuery tells a peer which jobs the roles of this node work on.
func (m *Manager) HandleWorkQuery(context.Context, struct{}) ([]jobs.Work, error) {
	return m.running(), nil
}

// jobOf is a job as people see it. Unless it is whole, it has only names and figures: a list needs no token.
func jobOf(pipeline string, j *consensus.Job, whole bool) api.Job {
	out := api.Job{
		ID: j.ID, Pipeline: pipeline, State: string(j.State), Attempt: j.Attempt, AcceptedMS: j.AcceptedMS, EndedMS: j.EndedMS,
		Partial: j.State == consensus.JobDone && j.Failure != nil, Skipped: j.Skipped, AtMS: j.AtMS, Priority: int(j.Priority),
	}
	if f := j.Failure; f != nil {
		out.Failure = &api.JobFailure{Role: f.Role, Node: f.Node, Attempts: f.Attempts}
		if whole {
			out.Failure.Reason, out.Failure.Stderr = f.Reason, f.Stderr
		}
	}
	if whole {
		out.Doc, out.Callback, out.Called = jsonl.FixUnicode(j.Doc), j.Callback, j.Called
		for _, s := range j.Steps {
			out.Steps = append(out.Steps, api.JobStep(s))
		}
		if j.State == consensus.JobDone {
			out.Result = jsonl.FixUnicode(resultOf(j.Results))
		}
	}
	return out
}

// resultOf is one result, an array of several, or null.
func resultOf(results []consensus.JobResult) json.RawMessage {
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
