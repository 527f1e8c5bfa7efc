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
	// statusAtEnd is the deprecated form of GET /v1/status/end.
	statusAtEnd = "GET /v1/status?at=end"
	// replayRoute is both a Flow and an operation of the document.
	replayRoute = "POST /v1/dead/replay"
)

// deprecatedRoutes are handlers by route. They are not in the document.
type deprecatedRoutes map[string]http.HandlerFunc

// Call answers POST /v1/NAME. It gets the request's body, and what it returns is sent as JSON. The error should be an *Error.
//
// Deprecated: Use [Add].
type Call func(ctx context.Context, body []byte) (any, error)

// Calls are calls by name.
//
// Deprecated: Use a [Table].
type Calls map[string]Call

// Flow answers POST /v1/NAME with a JSON value a line, and reads the body as it comes. It ends when it returns, or when ctx does
// because the client has gone.
//
// Deprecated: Use [AddStream].
type Flow func(ctx context.Context, q url.Values, body Body, tell func(any) error) error

// Flows are flows by name.
//
// Deprecated: Use a [Table].
type Flows map[string]Flow

// Body is the body of a request, read while it comes.
//
// Deprecated: Use [Feed].
type Body = Feed

// Pause is the body of the calls pause and resume. Name is "pipeline" or "pipeline/role".
//
// Deprecated: Use POST /v1/pipelines/{pipeline}/pause and /resume, which take no body.
type Pause struct {
	Name string `json:"name"`
}

// Typed makes a Call of a function of values. It refuses a body that is not exactly one In.
//
// Deprecated: Use [Add].
func Typed[In, Out any](f func(context.Context, In) (Out, error)) Call {
	return func(ctx context.Context, body []byte) (any, error) {
		var in In
		dec := json.NewDecoder(bytes.NewReader(body))
		dec.DisallowUnknownFields()
		if err := dec.Decode(&in); err != nil {
			return nil, BadRequest.Errorf("the body is not what this call takes: %v", err)
		}
		if _, err := dec.Token(); !errors.Is(err, io.EOF) {
			return nil, BadRequest.Errorf("the body goes on after its one JSON value")
		}
		return f(ctx, in)
	}
}

// AddCalls adds calls and flows. Only the Unix socket serves them, since they do not say which token they would need.
//
// Deprecated: Use [Add] and [AddStream].
func (t *Table) AddCalls(calls Calls, flows Flows) {
	for name, call := range calls {
		(*t.deprecated)[routeOfCall(name)] = call.serve
	}
	for name, flow := range flows {
		(*t.deprecated)[routeOfCall(name)] = flow.serve
	}
}

// routeOfCall turns the name of a call into its route. A route stays as it is.
func routeOfCall(name string) string {
	if strings.Contains(name, " ") {
		return name
	}
	return "POST /v1/" + name
}

// handlerOf returns the deprecated route that a request asks for, or else the handler of all others.
func (t *Table) handlerOf(r *http.Request) http.Handler {
	route := r.Method + " " + r.URL.Path
	switch h := (*t.deprecated)[route]; {
	case route == "GET /v1/status" && r.URL.Query().Get("at") == "end":
		return (*t.deprecated)[statusAtEnd]
	case h == nil || localAddr(r).Network() != "unix":
		return t.mux
	case route == replayRoute && !asksForFlow(r):
		return t.mux
	default:
		return h
	}
}

// asksForFlow tells the two kinds of request for replayRoute apart. Only the flow has the parameter name. The client of flows
// sends an empty body in chunks, and Stream sends none.
func asksForFlow(r *http.Request) bool {
	q := r.URL.Query()
	named := q.Has("name")
	q.Del("name")
	q.Del("id")
	return len(q) == 0 && (named || r.ContentLength < 0) // a flow would ignore other parameters, and so replay too much
}

// serve answers one request. A refusal is both an Error and a Problem, so that the clients of every release can read it.
func (c Call) serve(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	body, err := io.ReadAll(io.LimitReader(r.Body, bodyBytesMax+1))
	if len(body) > bodyBytesMax {
		err = Errorf(http.StatusRequestEntityTooLarge, 2, "request body is too large: at most %s are allowed", Size(bodyBytesMax))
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
		}{e.problem(), e.Text}
	}
	_ = encode(w, out) // the client has gone: there is nobody to tell
}

// flowEnd is the last line of a flow. Without it the client takes the node for gone. It repeats the error as a Problem, and the
// final counts of a replay, so that it is also a right last line for a client of the operation at replayRoute.
type flowEnd struct {
	End     bool   `json:"end"`
	Failure *Error `json:"failure,omitempty"`
	*Problem
	*Replayed
}

// serve answers one request.
func (f Flow) serve(w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	if err := errors.Join(rc.EnableFullDuplex(), rc.SetReadDeadline(time.Time{})); err != nil {
		Refuse(w, err)
		return
	}
	w.Header().Set("Connection", "close") // the body may stay unread
	w.Header().Set("Content-Type", linesType)
	end := flowEnd{End: true}
	tell := func(v any) error {
		if counts, ok := v.(Replayed); ok {
			end.Replayed = &counts
		}
		if err := encode(w, v); err != nil {
			return err
		}
		return rc.Flush()
	}
	if err := f(r.Context(), r.URL.Query(), Body{r.Body, rc}, tell); err != nil {
		end.Failure = asError(err)
		end.Problem = new(end.Failure.problem())
	}
	_ = tell(end) // the client has gone: there is nobody to tell
}

// addStatusAtEnd adds statusAtEnd, with the function of its successor. The answer is one JSON value, and its head is
// sent at once.
func (t *Table) addStatusAtEnd(right Right, atEnd func(context.Context, *struct{}, func(...Status) error) error) {
	g := t.guard.route(right)
	(*t.deprecated)[statusAtEnd] = func(w http.ResponseWriter, r *http.Request) {
		r.Pattern = statusAtEnd // for the log of refusals
		g.serve(w, r, "", func(ctx context.Context) {
			begun := false
			err := atEnd(ctx, nil, func(st ...Status) error {
				if begun {
					return encode(w, st[0])
				}
				begun = true
				w.Header().Set("Content-Type", "application/json")
				return http.NewResponseController(w).Flush()
			})
			switch {
			case err != nil && begun:
				_, _ = io.WriteString(w, "no status: "+err.Error()+"\n") // not as JSON, which would pass for an empty status
			case err != nil:
				Refuse(w, err)
			}
		})
	}
}
