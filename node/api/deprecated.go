package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

const (
	// statusAtEndRoute is the deprecated form of GET /v1/status/end.
	statusAtEndRoute = "GET /v1/status?at=end"
	// replayRoute replays dead letters. A deprecated streaming handler and a current one share this route.
	replayRoute = "POST /v1/dead/replay"
)

// deprecatedRoutes maps "METHOD /path" to the handlers of the RPC-style API, which clients of older releases still use.
// These routes are not part of the OpenAPI document.
type deprecatedRoutes map[string]http.HandlerFunc

// Call handles POST /v1/NAME. It receives the request body, and its result is sent as JSON. The error should be an
// *Error.
//
// Deprecated: Use [Add].
type Call func(ctx context.Context, body []byte) (any, error)

// Calls maps names to their handlers.
//
// Deprecated: Use a [Table].
type Calls map[string]Call

// Flow is a deprecated kind of streaming handler for POST /v1/NAME. It reads the body as it arrives, and each call of
// send writes one line of JSON. The response ends when the Flow returns. ctx is cancelled if the client disconnects.
//
// Deprecated: Use [AddStream].
type Flow func(ctx context.Context, q url.Values, body Body, send func(any) error) error

// Flows maps names to their streaming handlers.
//
// Deprecated: Use a [Table].
type Flows map[string]Flow

// Body is a request body that is read as it arrives. Feed is the current name of the type.
//
// Deprecated: Use [Feed].
type Body = Feed

// Pause is the request body of the pause and resume calls. Name is "pipeline" or "pipeline/role".
//
// Deprecated: Use POST /v1/pipelines/{pipeline}/pause and /resume, which take no body.
type Pause struct {
	Name string `json:"name"`
}

// Typed adapts a function with typed input and output to a Call. The Call rejects a body that is not exactly one JSON
// value of type In.
//
// Deprecated: Use [Add].
func Typed[In, Out any](f func(context.Context, In) (Out, error)) Call {
	return func(ctx context.Context, body []byte) (any, error) {
		var in In
		dec := json.NewDecoder(bytes.NewReader(body))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&in); err != nil {
			return nil, BadRequest.Errorf("the body is invalid for this request: %v", err)
		}
		if _, err := dec.Token(); !errors.Is(err, io.EOF) {
			return nil, BadRequest.Errorf("the body has extra data after its JSON value")
		}
		return f(ctx, in)
	}
}

// AddCalls registers calls and flows. They are served only on the Unix socket. To be served over the network, a route
// must declare which permission a client needs for it, and these handlers declare none.
//
// Deprecated: Use [Add] and [AddStream].
func (t *Table) AddCalls(calls Calls, flows Flows) {
	for name, call := range calls {
		(*t.deprecated)[callRoute(name)] = call.serve
	}
	for name, flow := range flows {
		(*t.deprecated)[callRoute(name)] = flow.serve
	}
}

// callRoute converts the name of a call to its route. If name already is a route ("METHOD /path"), it is returned as
// is.
func callRoute(name string) string {
	if strings.Contains(name, " ") {
		return name
	}
	return "POST /v1/" + name
}

// handlerFor returns the deprecated handler for r if there is one, and otherwise the mux with the current routes.
func (t *Table) handlerFor(r *http.Request) http.Handler {
	route := r.Method + " " + r.URL.Path
	switch h := (*t.deprecated)[route]; {
	case route == "GET /v1/status" && r.URL.Query().Get("at") == "end":
		return (*t.deprecated)[statusAtEndRoute]
	case h == nil || localAddr(r).Network() != "unix":
		return t.mux
	case route == replayRoute && !isFlowRequest(r):
		return t.mux
	default:
		return h
	}
}

// isFlowRequest reports whether a request for replayRoute comes from an old client that expects the Flow. Only the Flow
// has the parameter "name". Old clients also send an empty chunked body, whereas current clients send no body.
func isFlowRequest(r *http.Request) bool {
	q := r.URL.Query()
	named := q.Has("name")
	q.Del("name")
	q.Del("id")
	// The Flow knows only these two filters. It would ignore any other, and replay dead letters that were not selected.
	return len(q) == 0 && (named || r.ContentLength < 0)
}

// serve handles one request. Old clients expect an error in the field "error", and current ones expect a Problem, the
// error body of the current API. An error response has both, so that clients of every release can decode it.
func (c Call) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	body, err := io.ReadAll(io.LimitReader(r.Body, maxBodyBytes+1))
	if len(body) > maxBodyBytes {
		// An API error also carries the exit code for the command that sent the request. Code 2 is a usage error.
		err = Errorf(http.StatusRequestEntityTooLarge, 2, "request body is too large: at most %s are allowed", Size(maxBodyBytes))
	}
	var out any
	if err == nil {
		out, err = c(r.Context(), body)
	}
	if err != nil {
		e := asError(err)
		w.WriteHeader(e.Status)
		out = struct {
			Problem
			Text string `json:"error"`
		}{e.asProblem(), e.Text}
	}
	_ = writeJSON(w, out) // a write error means that the client has disconnected
}

// flowEnd is the last line of a Flow's response. If it is missing, an old client assumes that the node has died. It
// repeats the error as a Problem and includes the final counts of a replay, so that it is also a valid last line for a
// current client of replayRoute.
type flowEnd struct {
	End     bool   `json:"end"`
	Failure *Error `json:"failure,omitempty"`
	*Problem
	*Replayed
}

// serve handles one request in full duplex, and terminates the response with a flowEnd.
func (f Flow) serve(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	if err := errors.Join(rc.EnableFullDuplex(), rc.SetReadDeadline(time.Time{})); err != nil {
		Refuse(w, err) // sends err as the response
		return
	}
	w.Header().Set("Connection", "close") // the handler may leave the body unread
	w.Header().Set("Content-Type", ndjsonContentType)
	end := flowEnd{End: true}
	send := func(v any) error {
		if counts, ok := v.(Replayed); ok { // a progress update of a dead letter replay
			end.Replayed = &counts
		}
		if err := writeJSON(w, v); err != nil {
			return err
		}
		return rc.Flush()
	}
	if err := f(r.Context(), r.URL.Query(), Body{r.Body, rc}, send); err != nil {
		end.Failure = asError(err)
		end.Problem = new(end.Failure.asProblem())
	}
	_ = send(end) // a write error means that the client has disconnected
}

// addStatusAtEndRoute registers statusAtEndRoute, which waits until the node stops and then returns its final status.
// right is the permission that the route requires.
//
// finalStatus is the handler of the current route, GET /v1/status/end. It calls its callback twice. The first call has
// no status, and only flushes the response headers. The second has the status, which becomes the entire body.
func (t *Table) addStatusAtEndRoute(right Right, finalStatus func(context.Context, *struct{}, func(...Status) error) error) {
	auth := t.auth.forRoute(right)
	(*t.deprecated)[statusAtEndRoute] = func(w http.ResponseWriter, r *http.Request) {
		r.Pattern = statusAtEndRoute                         // rejected requests are logged with this pattern
		auth.authorize(w, r, "", func(ctx context.Context) { // "": the route is not scoped to a pipeline
			started := false
			err := finalStatus(ctx, nil, func(st ...Status) error {
				if started {
					return writeJSON(w, st[0])
				}
				started = true
				w.Header().Set("Content-Type", "application/json")
				return http.NewResponseController(w).Flush()
			})
			switch {
			case err != nil && started:
				_, _ = io.WriteString(w, "no status: "+err.Error()+"\n") // plain text, since JSON would decode as an empty status
			case err != nil:
				Refuse(w, err)
			}
		})
	}
}
