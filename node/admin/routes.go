package admin

import (
	"context"
	"time"

	"weir/node/api"
)

// of names a pipeline, or a role of it.
type of struct {
	Pipeline string `path:"pipeline"`
	Role     string `query:"role" doc:"only this role"`
}

func (o of) name() string { return api.Place(o).Name() }

// Routes adds what people and programs may ask of this node to the table.
func (a *Admin) Routes(t *api.Table) {
	a.lookRoutes(t)
	a.jobs.Routes(t)
	a.pipelineRoutes(t)
	a.runRoutes(t)
	a.nodeRoutes(t)
	a.backupRoutes(t)
	a.tokens.routes(t)
	a.jobs.CarbontubeRoutes(t, a)
	a.cfg.Letters.Routes(t)
	a.deprecatedRoutes(t)
}

// lookRoutes change nothing.
func (a *Admin) lookRoutes(t *api.Table) {
	type only struct {
		Pipeline string `query:"pipeline" doc:"only this pipeline"`
	}
	p := &probe{monitor: a.monitor, began: time.Now()}
	api.AddText(t, "GET /readyz", "Check that the node is ready", p.ready)
	api.AddText(t, "GET /metrics", "Show metrics for Prometheus", a.monitor.metrics)
	api.Add(t, api.RightLook, "GET /v1/why", "Find the bottleneck of each pipeline",
		func(ctx context.Context, in *only) (*api.Answer[api.Why], error) {
			return api.Reply(a.Why(ctx, in.Pipeline))
		})
	api.AddEvents(t, api.RightLook, "GET /v1/events", "Show what has changed in the cluster", a.events.serve)
	api.AddStream(t, api.RightRead, "GET /v1/peek", "Show records that go from one role to another", a.follower.peek)
	api.AddStream(t, api.RightRead, "GET /v1/logs", "Show the log of a role, with the stderr of its programs", a.follower.logs)
}

func (a *Admin) pipelineRoutes(t *api.Table) {
	type revision struct {
		Pipeline string `path:"pipeline"`
		Body     api.Revision
	}
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/records", "Put records into a pipeline", a.Put)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/plan", "Say what a revision of a pipeline would change",
		func(ctx context.Context, in *revision) (*api.Answer[api.Plan], error) {
			in.Body.Pipeline.Name = in.Pipeline
			return api.Reply(a.Plan(ctx, in.Body))
		})
	api.Add(t, api.RightAdmin, "PUT /v1/pipelines/{pipeline}", "Make or change a pipeline",
		func(ctx context.Context, in *revision) (*api.Answer[api.Plan], error) {
			in.Body.Pipeline.Name = in.Pipeline
			return api.Reply(a.Apply(ctx, in.Body))
		})
	api.Add(t, api.RightAdmin, "DELETE /v1/pipelines/{pipeline}", "Remove a pipeline", handler(a.Remove))
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/forget", "Remove the files and the group offsets of a removed pipeline", a.forget)
	api.Add(t, api.RightAdmin, "DELETE /v1/pipelines/{pipeline}/answers", "Drop the answers that a role has remembered", a.forgetAnswers)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/pause", "Pause a pipeline or a role",
		func(ctx context.Context, in *of) (*struct{}, error) { return nil, a.Pause(ctx, in.name(), true) })
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/quiesce", "Wait until a paused pipeline or role has nothing in flight", a.postQuiesce)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/resume", "Resume a pipeline or a role",
		func(ctx context.Context, in *of) (*struct{}, error) { return nil, a.Pause(ctx, in.name(), false) })
}

func (a *Admin) nodeRoutes(t *api.Table) {
	api.Add(t, api.RightLook, "GET /v1/nodes/{node}", "Show a node with its machine and its processes", a.monitor.showNode)
	api.AddStream(t, api.RightRead, "GET /v1/nodes/{node}/end", "Wait until a node has exited", a.awaitEnd)
	api.Add(t, api.RightAdmin, "POST /v1/nodes/{node}/drain", "Drain a node, which finishes its records in flight and leaves", handler(a.Drain))
	api.Add(t, api.RightAdmin, "DELETE /v1/nodes/{node}", "Evict a dead node for good", handler(a.Evict))
	api.Add(t, api.RightAdmin, "POST /v1/cluster", "Initialise a cluster from nodes that were all started with --join",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Cluster], error) {
			return api.Reply(a.Init(ctx))
		})
	api.Add(t, api.RightLook, "GET /v1/cluster/recovery", "Show what is left of a cluster without a quorum",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Recovery], error) {
			return api.Reply(a.Recover(ctx, api.Recover{}))
		})
	api.Add(t, api.RightAdmin, "POST /v1/cluster/recovery", "Recover a cluster that has lost its quorum for good", handler(a.Recover))
}

// handler makes the handler of a route from a method that takes the request and returns the body of the answer.
func handler[In, Out any](f func(context.Context, In) (Out, error)) func(context.Context, *In) (*api.Answer[Out], error) {
	return func(ctx context.Context, in *In) (*api.Answer[Out], error) { return api.Reply(f(ctx, *in)) }
}
