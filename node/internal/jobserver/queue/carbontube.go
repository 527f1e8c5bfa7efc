package queue

import (
	"context"
	"slices"

	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/report"
	"weir/topology"
)

// Monitor collects status reports from the nodes of the cluster.
type Monitor interface {
	Status(context.Context) (api.Status, error)
	Reports(context.Context, []topology.NodeID) map[topology.NodeID]report.Node
}

// carbontubeAPI serves the four read-only JSON endpoints of carbontube, another job pipeline system, for users who
// migrate from it. What carbontube calls a phase or a job type is a role in weir, and a worker is a role on one node.
//
// The types whose names begin with "tube", short for carbontube, are the response bodies. Their fields have carbontube's
// names. Renaming a type would change the OpenAPI document. A handler returns a body wrapped in an api.Answer.
type carbontubeAPI struct {
	*Manager
	monitor Monitor
}

// CarbontubeRoutes adds the carbontube-compatible endpoints to the API's routing table. They require only RightLook, the
// permission to read status, which needs no access token.
func (m *Manager) CarbontubeRoutes(t *api.Table, monitor Monitor) {
	c := carbontubeAPI{m, monitor}
	api.Add(t, api.RightLook, "GET /api/pipelines", "List the pipelines that take jobs, as carbontube does", c.listPipelines)
	api.Add(t, api.RightLook, "GET /api/queues", "Count the records queued for each role, as carbontube does", c.listQueues)
	api.Add(t, api.RightLook, "GET /api/workers/available", "List the roles of the live nodes, as carbontube does", c.listWorkers)
	api.Add(t, api.RightLook, "GET /api/jobs", "List the newest jobs by state and role, as carbontube does", c.listJobs)
}

type tubePipeline struct {
	Name   string   `json:"name"`
	Phases []string `json:"phases"`
}

func (c carbontubeAPI) listPipelines(context.Context, *struct{}) (*api.Answer[[]tubePipeline], error) {
	all := []tubePipeline{}
	for _, p := range c.log.State().Pipelines {
		if jobs.HasJobTap(p.Pipeline) {
			phases := slices.DeleteFunc(p.Graph.Roles(), func(name string) bool { r, _ := p.Role(name); return !isPhase(r.Kind) })
			all = append(all, tubePipeline{p.Name, phases})
		}
	}
	return api.Reply(all, nil)
}

// isPhase reports whether carbontube would call a role of this kind a phase: any role but a tap or a sink.
func isPhase(k topology.Kind) bool { return k != topology.KindTap && k != topology.KindSink }

type tubeQueue struct {
	Pipeline string `json:"pipeline"`
	From     string `json:"from"`
	JobType  string `json:"job_type"`
	Enqueued int64  `json:"enqueued" doc:"records that were sent, and that no handler has taken"`
}

func (c carbontubeAPI) listQueues(ctx context.Context, _ *struct{}) (*api.Answer[[]tubeQueue], error) {
	st, err := c.monitor.Status(ctx)
	all := []tubeQueue{}
	for _, e := range st.Edges {
		all = append(all, tubeQueue{e.Pipeline, e.From, e.To, e.CreditUsed}) // CreditUsed: sent, but not yet dequeued
	}
	return api.Reply(all, err)
}

type tubeWorker struct {
	ID       string `json:"id"`
	Address  string `json:"address"`
	Pipeline string `json:"pipeline"`
	JobType  string `json:"job_type"`
	Success  uint64 `json:"success_count"`
	Failed   uint64 `json:"failed_count"`
}

func (c carbontubeAPI) listWorkers(ctx context.Context, _ *struct{}) (*api.Answer[[]tubeWorker], error) {
	s, reports, all := c.log.State(), c.monitor.Reports(ctx, c.peers.Roster()), []tubeWorker{}
	for _, node := range s.Roster {
		for _, r := range reports[node.ID].Roles {
			p, _ := s.Pipeline(r.Pipeline)
			if role, _ := p.Role(r.Role); isPhase(role.Kind) {
				all = append(all, tubeWorker{string(node.ID), node.Addr, r.Pipeline, r.Role, r.Handled, r.Dead}) // Dead counts dead letters
			}
		}
	}
	return api.Reply(all, ctx.Err())
}

// tubeJobs groups jobs by state, and then by job type. A job's type is the role that is processing it or that it failed
// in, and otherwise the name of its pipeline. Each job is also in one of two flat lists, for which carbontube's names
// are "mainstream" (unfinished) and "sink" (finished).
type tubeJobs struct {
	Enqueued   map[string][]api.Job `json:"enqueued"`
	Running    map[string][]api.Job `json:"running"`
	Success    map[string][]api.Job `json:"success"`
	Failed     map[string][]api.Job `json:"failed"`
	Mainstream []api.Job            `json:"mainstream" doc:"the jobs that have not ended"`
	Sink       []api.Job            `json:"sink" doc:"the jobs that have ended"`
}

// listJobs handles GET /api/jobs. It accepts the same filters as weir's own listing of jobs.
func (c carbontubeAPI) listJobs(ctx context.Context, filter *api.PickJobs) (*api.Answer[tubeJobs], error) {
	type byType = map[string][]api.Job
	out := tubeJobs{byType{}, byType{}, byType{}, byType{}, []api.Job{}, []api.Job{}}
	list, err := c.List(ctx, *filter)
	for _, job := range list.Jobs {
		group, jobType := out.Failed, job.Pipeline
		switch {
		case len(job.Running) > 0:
			group, jobType = out.Running, job.Running[0].Role
		case !job.Ended():
			group = out.Enqueued
		case job.Err() == nil:
			group = out.Success
		case job.Failure != nil && job.Failure.Role != "":
			jobType = job.Failure.Role
		}
		group[jobType] = append(group[jobType], job)
		if job.Ended() {
			out.Sink = append(out.Sink, job)
		} else {
			out.Mainstream = append(out.Mainstream, job)
		}
	}
	return api.Reply(out, err)
}
