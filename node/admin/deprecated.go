//lint:file-ignore SA1019 This file serves the deprecated routes.

package admin

import (
	"context"
	"net/url"
	"strconv"

	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

// deprecatedRoutes adds the routes POST /v1/NAME. Each forwards to the function of its successor.
func (a *Admin) deprecatedRoutes(t *api.Table) {
	t.AddCalls(api.Calls{
		"cluster/init": api.Typed(func(ctx context.Context, _ struct{}) (api.Cluster, error) { return a.Init(ctx) }),
		"plan":         revisionCall(a.Plan),
		"apply":        revisionCall(a.Apply),
		"pause":        api.Typed(func(ctx context.Context, p api.Pause) (api.Pause, error) { return p, a.Pause(ctx, p.Name, true) }),
		"resume":       api.Typed(func(ctx context.Context, p api.Pause) (api.Pause, error) { return p, a.Pause(ctx, p.Name, false) }),
		"drain": api.Typed(func(ctx context.Context, d api.Drained) (api.Drained, error) {
			return a.Drain(ctx, api.Drain{Node: d.Node})
		}),
		"dead/list": api.Typed(a.cfg.Letters.List),
		"dead/show": api.Typed(a.cfg.Letters.Show),
		"dead/drop": api.Typed(a.cfg.Letters.Drop),
	}, api.Flows{
		"dead/replay": func(ctx context.Context, q url.Values, _ api.Body, tell func(any) error) error {
			return a.cfg.Letters.Replay(ctx, api.Pick{IDs: q["id"], Name: q.Get("name")}, oneByOne[api.Replayed](tell))
		},
		"put": func(ctx context.Context, q url.Values, body api.Body, tell func(any) error) error {
			return a.Put(ctx, &api.PutTo{Pipeline: q.Get("to"), Feed: body}, oneByOne[api.Put](tell))
		},
		"peek": a.follower.peekFlow, "logs": a.follower.logsFlow, "events": a.events.eventsFlow,
	})
}

// revisionWithBy is a Revision whose edges may have the field by. Its one value, any, is how every edge without a key works.
type revisionWithBy struct {
	api.Revision
	Pipeline struct {
		topology.Pipeline
		Graph struct {
			Edges []struct {
				topology.Edge
				By string `json:"by"`
			} `json:"edges"`
		} `json:"graph"`
	} `json:"pipeline"`
}

func revisionCall(f func(context.Context, api.Revision) (api.Plan, error)) api.Call {
	return api.Typed(func(ctx context.Context, in revisionWithBy) (api.Plan, error) {
		r := in.Revision
		r.Pipeline = in.Pipeline.Pipeline
		for _, e := range in.Pipeline.Graph.Edges {
			if e.By != "" && e.By != "any" {
				return api.Plan{}, api.BadConfig.Errorf("by of an edge must be any, not %.20q", e.By)
			}
			r.Pipeline.Graph.Edges = append(r.Pipeline.Graph.Edges, e.Edge)
		}
		return f(ctx, r)
	})
}

func (f follower) peekFlow(ctx context.Context, q url.Values, _ api.Body, tell func(any) error) error {
	return f.peek(ctx, &edgeName{From: q.Get("from"), To: q.Get("to")}, asList[api.Peeked](tell))
}

func (f follower) logsFlow(ctx context.Context, q url.Values, _ api.Body, tell func(any) error) error {
	last, err := strconv.Atoi(q.Get("last"))
	if err != nil || last < 0 {
		return api.BadRequest.Errorf("last must be a number of lines")
	}
	return f.logs(ctx, &logsOf{Role: q.Get("role"), Last: last, Follow: q.Get("follow") == "true"}, asList[api.LogLine](tell))
}

func (l *eventLog) eventsFlow(ctx context.Context, q url.Values, _ api.Body, tell func(any) error) error {
	events, _, next, more := l.events.After(0)
	for {
		if err := asList[api.Event](tell)(events...); err != nil || q.Get("follow") != "true" {
			return err
		}
		if err := peers.Await(ctx, more, tell); err != nil {
			return err
		}
		events, _, next, more = l.events.After(next)
	}
}

// oneByOne tells each value as a line.
func oneByOne[T any](tell func(any) error) func(...T) error {
	return func(values ...T) error {
		for _, v := range values {
			if err := tell(v); err != nil {
				return err
			}
		}
		return nil
	}
}

// asList tells values as one line with a JSON array. An empty one is a sign of life.
func asList[T any](tell func(any) error) func(...T) error {
	return func(values ...T) error { return tell(append([]T{}, values...)) }
}
