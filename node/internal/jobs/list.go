package jobs

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/gossip"
	"weir/internal/base/jsonl"
	"weir/node/api"
	"weir/node/job"
	"weir/node/peers"
	"weir/topology"
)

const (
	// jobsMax is the most jobs that a list has.
	jobsMax = 1000
	// workWait is how long a node may take to say which jobs its roles work on.
	workWait = 500 * time.Millisecond
)

// List lists jobs without their documents and results.
func (m *Manager) List(ctx context.Context, p api.PickJobs) (api.Jobs, error) {
	s := m.log.State()
	if p.Pipeline != "" {
		if _, err := pipelineOf(s, p.Pipeline); err != nil {
			return api.Jobs{}, err
		}
	}
	found := []api.Job{}
	for _, pipeline := range s.Pipelines {
		if pipeline.Jobs == nil || p.Pipeline != "" && pipeline.Name != p.Pipeline {
			continue
		}
		for _, job := range pipeline.Jobs.All() {
			if matches(pipeline.Name, job.ID, p.ID) {
				found = append(found, jobOf(pipeline.Name, job, false))
			}
		}
	}
	silent := m.addRunning(ctx, found)
	list := listOf(found, p)
	list.Silent = silent
	return list, nil
}

// matches reports whether the id of a job contains a text, in any case. A text with a slash is looked for in PIPELINE/ID.
func matches(pipeline, id, text string) bool {
	if strings.Contains(text, "/") {
		id = pipeline + "/" + id
	}
	return text == "" || strings.Contains(strings.ToLower(id), strings.ToLower(text))
}

// listOf counts jobs by state, and then applies the state and the limit of p. It reuses found.
func listOf(found []api.Job, p api.PickJobs) api.Jobs {
	counts := make(map[string]int)
	for _, job := range found {
		counts[job.State]++
	}
	if p.State != "" {
		found = slices.DeleteFunc(found, func(job api.Job) bool { return job.State != p.State })
	}
	id := p.ID[strings.LastIndex(p.ID, "/")+1:]
	rank := func(job *api.Job) int64 {
		if job.ID == id {
			return math.MaxInt64 // job-1 must not hide behind job-10 to job-1999
		}
		return job.AcceptedMS
	}
	slices.SortStableFunc(found, func(a, b api.Job) int { return cmp.Compare(rank(&b), rank(&a)) })
	n := min(len(found), max(p.Limit, 1), jobsMax)
	return api.Jobs{Jobs: found[:n], More: len(found) - n, Counts: counts}
}

// addRunning asks all nodes which of the jobs their roles work on, and marks those as running. It returns the nodes that did not answer.
func (m *Manager) addRunning(ctx context.Context, jobs []api.Job) (silent []string) {
	open := make(map[string]*api.Job)
	for i := range jobs {
		if !jobs[i].Ended() {
			open[jobs[i].Pipeline+"/"+jobs[i].ID] = &jobs[i]
		}
	}
	if len(open) == 0 {
		return nil
	}
	var ids []topology.NodeID
	for _, peer := range m.members.Members() {
		if peer.State == gossip.StateAlive && peer.ID != m.self {
			ids = append(ids, peer.ID)
		}
	}
	work, _ := peers.AskAll[[]job.Work](ctx, m.peers, ids, "jobs/work", struct{}{}, workWait)
	work[m.self] = m.running()
	for _, node := range slices.Sorted(maps.Keys(work)) {
		for _, w := range work[node] {
			if now := open[w.Pipeline+"/"+w.Job]; now != nil {
				now.State = api.JobRunning
				now.Running = append(now.Running, api.JobStep{
					Role: w.Role, Node: string(node), StartMS: w.Since.UnixMilli(), TookMS: time.Since(w.Since).Milliseconds(),
				})
			}
		}
	}
	for _, id := range m.peers.Roster() {
		if _, answered := work[id]; !answered {
			silent = append(silent, string(id))
		}
	}
	return silent
}

// AnswerWork tells a peer which jobs the roles of this node work on.
func (m *Manager) AnswerWork(context.Context, struct{}) ([]job.Work, error) { return m.running(), nil }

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
		out.Doc, out.Callback, out.Called = jsonl.Strict(j.Doc), j.Callback, j.Called
		for _, s := range j.Steps {
			out.Steps = append(out.Steps, api.JobStep(s))
		}
		if j.State == consensus.JobDone {
			out.Result = jsonl.Strict(resultOf(j.Results))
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

// Events tells which jobs were accepted from one State to a later one, and which have ended. It is pure.
func Events(old, now *consensus.State) (es []api.Event) {
	for _, p := range now.Pipelines {
		was, _ := old.Pipeline(p.Name)
		if p.Jobs == nil || p.Jobs == was.Jobs {
			continue
		}
		add := func(job *consensus.Job, atMS int64, text string) {
			es = append(es, api.Event{Index: now.Index, Time: time.UnixMilli(atMS), Kind: "job", Name: p.Name + "/" + job.ID, Text: text})
		}
		for _, job := range p.Jobs.All() {
			fresh := was.Jobs == nil || job.Number > was.Jobs.Last
			if fresh {
				add(job, job.AcceptedMS, "accepted")
			}
			if job.State != consensus.JobAccepted && (fresh || was.Jobs.OpenAt(job.Number) != nil) {
				add(job, job.EndedMS, fmt.Sprintf("%s after %d ms", job.State, job.EndedMS-job.AcceptedMS))
			}
		}
	}
	return es
}
