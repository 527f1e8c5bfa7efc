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

// addDeprecatedRoutes adds the RPC-style routes POST /v1/NAME, which clients of older releases use. Each one forwards
// to the method behind the route that replaced it. There are two kinds of handlers: a "call" returns a single JSON
// response, and a "flow" streams one JSON value per line.
func (a *Admin) addDeprecatedRoutes(t *api.Table) {
	t.AddCalls(api.Calls{
		// api.Typed wraps a function so that it receives the decoded JSON body.
		"cluster/init": api.Typed(func(ctx context.Context, _ struct{}) (api.Cluster, error) { return a.Init(ctx) }),
		"plan":         revisionCall(a.Plan),
		"apply":        revisionCall(a.Apply),
		"pause":        api.Typed(func(ctx context.Context, p api.Pause) (api.Pause, error) { return p, a.Pause(ctx, p.Name, true) }),
		"resume":       api.Typed(func(ctx context.Context, p api.Pause) (api.Pause, error) { return p, a.Pause(ctx, p.Name, false) }),
		"drain": api.Typed(func(ctx context.Context, d api.Drained) (api.Drained, error) {
			return a.Drain(ctx, api.Drain{Node: d.Node})
		}),
		// Letters is the service for dead letters.
		"dead/list": api.Typed(a.cfg.Letters.List),
		"dead/show": api.Typed(a.cfg.Letters.Show),
		"dead/drop": api.Typed(a.cfg.Letters.Drop),
	}, api.Flows{
		"dead/replay": func(ctx context.Context, q url.Values, _ api.Body, send func(any) error) error {
			// A Pick selects the dead letters.
			return a.cfg.Letters.Replay(ctx, api.Pick{IDs: q["id"], Name: q.Get("name")}, sendEach[api.Replayed](send))
		},
		"put": func(ctx context.Context, q url.Values, body api.Body, send func(any) error) error {
			// Put sends records into a pipeline, and reads them from the request body, which it takes in the field Feed.
			return a.Put(ctx, &api.PutTo{Pipeline: q.Get("to"), Feed: body}, sendEach[api.Put](send))
		},
		// a.tailer streams samples of the records on an edge for "peek", and the log lines of roles for "logs".
		"peek": a.tailer.peekFlow, "logs": a.tailer.logsFlow, "events": a.events.eventsFlow,
	})
}

// revisionWithBy is the request body of the deprecated plan and apply calls. It extends api.Revision, a pipeline as its
// file defines it, with the JSON field "by" that older clients may send for each edge. The only valid value of that
// field is "any", which is how every edge without a key behaves anyway.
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

// revisionCall adapts Plan or Apply to a deprecated call. It validates the "by" field of each edge and then drops it.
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

// peekFlow is the deprecated form of GET /v1/peek.
func (t tailer) peekFlow(ctx context.Context, q url.Values, _ api.Body, send func(any) error) error {
	return t.servePeek(ctx, &peekParams{From: q.Get("from"), To: q.Get("to")}, sendAsArray[api.Peeked](send))
}

// logsFlow is the deprecated form of GET /v1/logs.
func (t tailer) logsFlow(ctx context.Context, q url.Values, _ api.Body, send func(any) error) error {
	last, err := strconv.Atoi(q.Get("last"))
	if err != nil || last < 0 {
		return api.BadRequest.Errorf("last must be a number of lines")
	}
	return t.serveLogs(ctx, &logsParams{Role: q.Get("role"), Last: last, Follow: q.Get("follow") == "true"}, sendAsArray[api.LogLine](send))
}

// eventsFlow is the deprecated form of GET /v1/events.
func (l *eventLog) eventsFlow(ctx context.Context, q url.Values, _ api.Body, send func(any) error) error {
	// Fetch all retained events. The next fetch continues at cursor, and eventAdded is closed when there is a new event.
	events, _, cursor, eventAdded := l.events.After(0)
	for {
		if err := sendAsArray[api.Event](send)(events...); err != nil || q.Get("follow") != "true" {
			return err
		}
		if err := peers.Await(ctx, eventAdded, send); err != nil { // waits for eventAdded, and sends keepalives meanwhile
			return err
		}
		events, _, cursor, eventAdded = l.events.After(cursor)
	}
}

// sendEach returns a function that sends each value on a line of its own.
func sendEach[T any](send func(any) error) func(...T) error {
	return func(values ...T) error {
		for _, v := range values {
			if err := send(v); err != nil {
				return err
			}
		}
		return nil
	}
}

// sendAsArray returns a function that sends its values as one line with a JSON array. An empty array is a keepalive.
func sendAsArray[T any](send func(any) error) func(...T) error {
	return func(values ...T) error { return send(append([]T{}, values...)) }
}
