package queue

import (
	"context"
	"slices"

	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/report"
	"weir/topology"
)

// Monitor asks the nodes of the cluster how they are.
type Monitor interface {
	Status(context.Context) (api.Status, error)
	Reports(context.Context, []topology.NodeID) map[topology.NodeID]report.Node
}

// carbontube serves the four pages of JSON of carbontube's web server. There a phase or job type is a role, and a worker is a role on a node.
type carbontube struct {
	*Manager
	monitor Monitor
}

// CarbontubeRoutes adds the pages of carbontube to the table.
func (m *Manager) CarbontubeRoutes(t *api.Table, monitor Monitor) {
	c := carbontube{m, monitor}
	api.Add(t, api.RightLook, "GET /api/pipelines", "List the pipelines that take jobs, as carbontube does", c.listPipelines)
	api.Add(t, api.RightLook, "GET /api/queues", "Count the records queued for each role, as carbontube does", c.listQueues)
	api.Add(t, api.RightLook, "GET /api/workers/available", "List the roles of the live nodes, as carbontube does", c.listWorkers)
	api.Add(t, api.RightLook, "GET /api/jobs", "List the newest jobs by state and role, as carbontube does", c.listJobs)
}

type tubePipeline struct {
	Name   string   `json:"name"`
	Phases []string `json:"phases"`
}

func (c carbontube) listPipelines(context.Context, *struct{}) (*api.Answer[[]tubePipeline], error) {
	all := []tubePipeline{}
	for _, p := range c.log.State().Pipelines {
		if jobs.HasJobTap(p.Pipeline) {
			phases := slices.DeleteFunc(p.Graph.Roles(), func(name string) bool { r, _ := p.Role(name); return !isPhase(r.Kind) })
			all = append(all, tubePipeline{p.Name, phases})
		}
	}
	return api.Reply(all, nil)
}

func isPhase(k topology.Kind) bool { return k != topology.KindTap && k != topology.KindSink }

type tubeQueue struct {
	Pipeline string `json:"pipeline"`
	From     string `json:"from"`
	JobType  string `json:"job_type"`
	Enqueued int64  `json:"enqueued" doc:"records that were sent, and that no handler has taken"`
}

func (c carbontube) listQueues(ctx context.Context, _ *struct{}) (*api.Answer[[]tubeQueue], error) {
	st, err := c.monitor.Status(ctx)
	all := []tubeQueue{}
	for _, e := range st.Edges {
		all = append(all, tubeQueue{e.Pipeline, e.From, e.To, e.CreditUsed})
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

func (c carbontube) listWorkers(ctx context.Context, _ *struct{}) (*api.Answer[[]tubeWorker], error) {
	s, reports, all := c.log.State(), c.monitor.Reports(ctx, c.peers.Roster()), []tubeWorker{}
	for _, node := range s.Roster {
		for _, r := range reports[node.ID].Roles {
			p, _ := s.Pipeline(r.Pipeline)
			if role, _ := p.Role(r.Role); isPhase(role.Kind) {
				all = append(all, tubeWorker{string(node.ID), node.Addr, r.Pipeline, r.Role, r.Handled, r.Dead})
			}
		}
	}
	return api.Reply(all, ctx.Err())
}

// tubeJobs has the jobs of each state by job type: the role that works on a job or has failed on it, else its pipeline.
type tubeJobs struct {
	Enqueued   map[string][]api.Job `json:"enqueued"`
	Running    map[string][]api.Job `json:"running"`
	Success    map[string][]api.Job `json:"success"`
	Failed     map[string][]api.Job `json:"failed"`
	Mainstream []api.Job            `json:"mainstream" doc:"the jobs that have not ended"`
	Sink       []api.Job            `json:"sink" doc:"the jobs that have ended"`
}

func (c carbontube) listJobs(ctx context.Context, in *api.PickJobs) (*api.Answer[tubeJobs], error) {
	type byType = map[string][]api.Job
	out := tubeJobs{byType{}, byType{}, byType{}, byType{}, []api.Job{}, []api.Job{}}
	list, err := c.List(ctx, *in)
	for _, job := range list.Jobs {
		state, kind := out.Failed, job.Pipeline
		switch {
		case len(job.Running) > 0:
			state, kind = out.Running, job.Running[0].Role
		case !job.Ended():
			state = out.Enqueued
		case job.Err() == nil:
			state = out.Success
		case job.Failure != nil && job.Failure.Role != "":
			kind = job.Failure.Role
		}
		state[kind] = append(state[kind], job)
		if job.Ended() {
			out.Sink = append(out.Sink, job)
		} else {
			out.Mainstream = append(out.Mainstream, job)
		}
	}
	return api.Reply(out, err)
}
