package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
)

const (
	// linesType is the content type of an answer that comes bit by bit: a JSON value a line.
	linesType = "application/x-ndjson"
	// eventsType is the content type of server-sent events.
	eventsType = "text/event-stream"
	// TellEvery is how often an operation that moves records says how far it is.
	TellEvery = 250 * time.Millisecond
)

// Feed is the body of a request, read while it comes. It is embedded in the In of AddStream.
type Feed struct {
	io.Reader
	rc *http.ResponseController
}

// Resolve is part of huma.Resolver.
func (f *Feed) Resolve(ctx huma.Context) []error {
	r, w := humago.Unwrap(ctx)
	w.Header().Set("Connection", "close") // the body may stay unread
	f.Reader, f.rc = r.Body, http.NewResponseController(w)
	if err := errors.Join(f.rc.EnableFullDuplex(), f.rc.SetReadDeadline(time.Time{})); err != nil {
		return []error{err}
	}
	return nil
}

// Stop lets a Read that waits, and all after it, fail. It may be called by any goroutine.
func (f *Feed) Stop() {
	if f.rc != nil {
		_ = f.rc.SetReadDeadline(time.Unix(1, 0)) // where the connection has gone: as good
	}
}

var feedType = reflect.TypeFor[Feed]()

// AddStream adds an operation that answers bit by bit. It is like Add, but f tells values: each is a line of JSON. Without a value
// tell sends an empty line, which shows that the node is still there. f ends when it returns, or when ctx does because the client has
// gone. Its error is the answer, or the last line of the answer if something was told before.
func AddStream[In, Out any](
	t *Table, right Right, route, summary string, f func(ctx context.Context, in *In, tell func(...Out) error) error,
) {
	op := t.operation(right, route, summary)
	op.Responses["200"] = t.response("a JSON value a line, as they come; if the last one has the type of an error, it is why there are no more",
		linesType, reflect.TypeFor[Out]())
	if field, has := reflect.TypeFor[In]().FieldByName("Feed"); has && field.Type == feedType {
		op.MaxBodyBytes = -1 // nobody holds the body
		op.RequestBody = &huma.RequestBody{Content: map[string]*huma.MediaType{
			"application/octet-stream": {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}},
		}}
	}
	huma.Register(t.api, op, func(_ context.Context, in *In) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", linesType) // Refuse replaces it
			begun := false
			tell := func(values ...Out) error {
				begun = true
				if len(values) == 0 {
					if _, err := w.Write([]byte("\n")); err != nil {
						return err
					}
				}
				for _, v := range values {
					if err := encode(w, v); err != nil {
						return err
					}
				}
				return http.NewResponseController(w).Flush()
			}
			err := f(ctx.Context(), in, tell)
			if denied, ok := errors.AsType[*Error](context.Cause(ctx.Context())); ok {
				err = denied // the token has ended
			}
			switch {
			case err != nil && begun:
				_ = encode(w, asError(err).problem()) // the client has gone: there is nobody to tell
			case err != nil:
				Refuse(w, err)
			}
		}}, nil
	})
}

// SendEvent sends an event. The client resumes after the last event that had an id. nil sends only a sign of life.
type SendEvent[E any] func(id string, e *E) error

// AddEvents adds an operation that answers with server-sent events. It is like Add, but f sends events until it returns, or until ctx
// is done because the client has gone.
func AddEvents[In, E any](t *Table, right Right, route, summary string, f func(context.Context, *In, SendEvent[E]) error) {
	op := t.operation(right, route, summary)
	op.Responses["200"] = t.response("events as they come, each with this JSON as its data", eventsType, reflect.TypeFor[E]())
	huma.Register(t.api, op, func(_ context.Context, in *In) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", eventsType)
			flush := http.NewResponseController(w).Flush
			_ = flush() // f sees that the client has gone
			_ = f(ctx.Context(), in, func(id string, e *E) error {
				text := ": nothing new\n\n"
				if e != nil {
					b, err := json.Marshal(e)
					if err != nil {
						return err
					}
					text = fmt.Sprintf("data: %s\n\n", b)
				}
				if id != "" {
					text = fmt.Sprintf("id: %s\n%s", id, text)
				}
				if _, err := io.WriteString(w, text); err != nil {
					return err
				}
				return flush()
			})
		}}, nil
	})
}

// encode writes v as JSON, with < and > as they are: the documents of jobs are shown as they came.
func encode(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}
