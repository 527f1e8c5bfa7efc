package admin

import (
	"context"
	"time"

	"weir/node/api"
)

// targetParams holds the parameters of routes that address a pipeline or one of its roles.
type targetParams struct {
	Pipeline string `path:"pipeline"`
	Role     string `query:"role" doc:"only this role"`
}

// target returns "pipeline" or "pipeline/role". It converts p to api.Place, a struct with the same fields, in order to
// use the formatting of that type.
func (p targetParams) target() string { return api.Place(p).Name() }

// Routes registers the node's administrative HTTP routes in t.
//
// Each route declares the permission, called a right, that a client's token must have. RightLook shows only names and
// stats, and needs no token. RightRead also shows data, RightSubmit allows sending input to a pipeline, and RightAdmin
// allows changes to pipelines and nodes.
//
// api.Add registers a route with one JSON response, whose body the handler returns in an api.Answer. AddText registers
// one that responds with plain text, and AddStream and AddEvents register routes that stream their responses.
func (a *Admin) Routes(t *api.Table) {
	a.addMonitoringRoutes(t)
	a.jobs.Routes(t)
	a.addPipelineRoutes(t)
	a.addRunRoutes(t)
	a.addNodeRoutes(t)
	a.addBackupRoutes(t)
	a.tokens.addRoutes(t)
	// carbontube is another pipeline system. These routes imitate its HTTP API, so that its clients work with weir.
	a.jobs.CarbontubeRoutes(t, a)
	a.cfg.Letters.Routes(t) // dead letters
}

// addMonitoringRoutes adds the read-only routes for readiness checks, metrics, bottlenecks, events, records and logs.
func (a *Admin) addMonitoringRoutes(t *api.Table) {
	// whyParams are the parameters of "weir why", which explains why a pipeline is not faster.
	type whyParams struct {
		Pipeline string `query:"pipeline" doc:"only this pipeline"`
	}
	p := &readinessProbe{monitor: a.monitor, createdAt: time.Now()}
	api.AddText(t, "GET /readyz", "Check that the node is ready", p.serveReady)
	api.AddText(t, "GET /metrics", "Show metrics for Prometheus", a.monitor.serveMetrics)
	api.Add(t, api.RightLook, "GET /v1/why", "Find the bottleneck of each pipeline",
		func(ctx context.Context, in *whyParams) (*api.Answer[api.Why], error) {
			return api.Reply(a.Why(ctx, in.Pipeline))
		})
	api.AddEvents(t, api.RightLook, "GET /v1/events", "Show what has changed in the cluster", a.events.serveEvents)
	// a.tailer streams records and log lines to the client as they occur, like "tail -f".
	api.AddStream(t, api.RightRead, "GET /v1/peek", "Show records that go from one role to another", a.tailer.servePeek)
	api.AddStream(t, api.RightRead, "GET /v1/logs", "Show the log of a role, with the stderr of its programs", a.tailer.serveLogs)
}

// revisionRequest is the request of the routes that take a revision.
type revisionRequest struct {
	Pipeline string `path:"pipeline"`
	Body     api.Revision
}

// addPipelineRoutes adds the routes that feed, change, pause and remove pipelines.
func (a *Admin) addPipelineRoutes(t *api.Table) {
	api.AddStream(t, api.RightSubmit, "POST /v1/pipelines/{pipeline}/records", "Put records into a pipeline", a.Put)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/plan", "Show what a revision of a pipeline would change",
		func(ctx context.Context, in *revisionRequest) (*api.Answer[api.Plan], error) {
			in.Body.Pipeline.Name = in.Pipeline
			return api.Reply(a.Plan(ctx, in.Body))
		})
	api.AddStream(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/load", "Check that the shipped roles of a revision load", a.serveLoad)
	api.Add(t, api.RightAdmin, "PUT /v1/pipelines/{pipeline}", "Create or update a pipeline",
		func(ctx context.Context, in *revisionRequest) (*api.Answer[api.Plan], error) {
			in.Body.Pipeline.Name = in.Pipeline
			return api.Reply(a.Apply(ctx, in.Body))
		})
	api.Add(t, api.RightAdmin, "DELETE /v1/pipelines/{pipeline}", "Remove a pipeline", asHandler(a.Remove))
	// resetRoles makes the pipeline's sinks delete their files, and its taps their consumer group offsets.
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/forget", "Remove the files and the group offsets of a removed pipeline", a.resetRoles)
	api.AddStream(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/flush", "Pause a pipeline, and emit its open windows", a.serveFlush)
	api.Add(t, api.RightAdmin, "DELETE /v1/pipelines/{pipeline}/answers", "Delete the stored responses of a role", a.clearResponseCache)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/pause", "Pause a pipeline or a role",
		func(ctx context.Context, in *targetParams) (*struct{}, error) {
			return nil, a.Pause(ctx, in.target(), true) // true pauses
		})
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/quiesce", "Wait until a paused pipeline or role has nothing in flight", a.serveQuiesce)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/audit", "End the processes in mode line, and count their responses", a.serveAudit)
	api.Add(t, api.RightAdmin, "POST /v1/pipelines/{pipeline}/resume", "Resume a pipeline or a role",
		func(ctx context.Context, in *targetParams) (*struct{}, error) {
			return nil, a.Pause(ctx, in.target(), false) // false resumes
		})
}

// addNodeRoutes adds the routes that inspect and remove nodes, and that bootstrap and recover the cluster.
func (a *Admin) addNodeRoutes(t *api.Table) {
	api.Add(t, api.RightLook, "GET /v1/nodes/{node}", "Show a node with its machine and its processes", a.monitor.showNode)
	api.AddStream(t, api.RightRead, "GET /v1/nodes/{node}/end", "Wait until a node has exited", a.awaitExit)
	api.Add(t, api.RightAdmin, "POST /v1/nodes/{node}/drain", "Drain a node, which finishes its records in flight and leaves", asHandler(a.Drain))
	api.Add(t, api.RightAdmin, "DELETE /v1/nodes/{node}", "Evict a dead node permanently", asHandler(a.Evict))
	api.Add(t, api.RightAdmin, "POST /v1/cluster", "Initialise a cluster from nodes that were all started with --join",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Cluster], error) {
			return api.Reply(a.Init(ctx))
		})
	api.Add(t, api.RightLook, "GET /v1/cluster/recovery", "Show what is left of a cluster without a quorum",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Recovery], error) {
			return api.Reply(a.Recover(ctx, api.Recover{})) // an empty request is a dry run
		})
	api.Add(t, api.RightAdmin, "POST /v1/cluster/recovery", "Recover a cluster that has lost its quorum permanently", asHandler(a.Recover))
}

// asHandler adapts a method that takes a request value and returns a response body to the signature that api.Add needs.
func asHandler[In, Out any](f func(context.Context, In) (Out, error)) func(context.Context, *In) (*api.Answer[Out], error) {
	return func(ctx context.Context, in *In) (*api.Answer[Out], error) { return api.Reply(f(ctx, *in)) }
}
