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
	// ndjsonContentType is the content type of a streamed response, which has one JSON value per line.
	ndjsonContentType = "application/x-ndjson"
	// sseContentType is the content type of server-sent events.
	sseContentType = "text/event-stream"
	// TellEvery is the interval between the progress updates of a long request, such as one that puts records into a
	// pipeline or replays dead letters.
	TellEvery = 250 * time.Millisecond
)

// Feed is a streamed request body, which the handler reads as it arrives, possibly while it writes the response. A route
// that is registered with AddStream receives one by embedding Feed in the struct of its request parameters. huma, the
// HTTP framework, then calls Resolve before the handler.
type Feed struct {
	io.Reader
	rc *http.ResponseController
}

// Resolve implements huma.Resolver. It connects f to the request, and lifts the server's read timeout.
func (f *Feed) Resolve(ctx huma.Context) []error {
	r, w := humago.Unwrap(ctx)
	w.Header().Set("Connection", "close") // the handler may leave the body unread
	f.Reader, f.rc = r.Body, http.NewResponseController(w)
	if err := errors.Join(f.rc.EnableFullDuplex(), f.rc.SetReadDeadline(time.Time{})); err != nil {
		return []error{err}
	}
	return nil
}

// Stop makes a blocked Read fail, and all later ones too. It may be called from any goroutine.
func (f *Feed) Stop() {
	if f.rc != nil {
		_ = f.rc.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is already closed
	}
}

var feedType = reflect.TypeFor[Feed]()

// AddStream registers a route with a streamed response in the route table t. A client needs the given permission level,
// and the struct In holds the request's parameters. handler calls send with values, and each value becomes one line of
// JSON. Calling send without values writes an empty line as a keepalive. The response ends when handler returns, and
// ctx is cancelled if the client disconnects.
//
// If handler returns an error before it has sent anything, the client gets a normal error response. Later, the status
// code has already been written, so the error becomes the last line of the stream.
func AddStream[In, Out any](
	t *Table, permission Right, route, summary string, handler func(ctx context.Context, in *In, send func(...Out) error) error,
) {
	op := t.newOperation(permission, route, summary)
	op.Responses["200"] = t.newResponse("a stream of JSON values, one per line; if the last one is an error, it explains why the stream ended",
		ndjsonContentType, reflect.TypeFor[Out]())
	if field, has := reflect.TypeFor[In]().FieldByName("Feed"); has && field.Type == feedType {
		op.MaxBodyBytes = -1 // no limit, because the body is never held in memory
		op.RequestBody = &huma.RequestBody{Content: map[string]*huma.MediaType{
			"application/octet-stream": {Schema: &huma.Schema{Type: huma.TypeString, Format: "binary"}},
		}}
	}
	huma.Register(t.api, op, func(_ context.Context, in *In) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", ndjsonContentType) // an error response overrides this
			started := false
			send := func(values ...Out) error {
				started = true
				if len(values) == 0 {
					if _, err := w.Write([]byte("\n")); err != nil {
						return err
					}
				}
				for _, v := range values {
					if err := writeJSON(w, withholdText(ctx.Context(), v)); err != nil {
						return err
					}
				}
				return http.NewResponseController(w).Flush()
			}
			err := handler(ctx.Context(), in, send)
			// If the client's token expires or is revoked during the request, the server cancels the context with an *Error.
			if authErr, ok := errors.AsType[*Error](context.Cause(ctx.Context())); ok {
				err = authErr
			}
			switch {
			case err != nil && started:
				_ = writeJSON(w, withholdText(ctx.Context(), asError(err))) // an RFC 9457 error object; a write error means that the client has disconnected
			case err != nil:
				Refuse(w, err) // writes a normal error response
			}
		}}, nil
	})
}

// SendWhenDone is for a handler of AddStream with one slow result. It sends keepalives until work returns, and then the result.
func SendWhenDone[Out any](send func(...Out) error, work func() (Out, error)) (err error) {
	var result Out
	done := make(chan struct{})
	go func() {
		defer close(done)
		result, err = work()
	}()
	for {
		select {
		case <-done:
			if err != nil {
				return err
			}
			return send(result)
		case <-time.After(TellEvery):
			_ = send() // If the client has disconnected, the handler's context is canceled.
		}
	}
}

// SendEvent sends one server-sent event. A client that reconnects resumes after the last event that had an id. A nil
// event sends only a keepalive.
type SendEvent[E any] func(id string, e *E) error

// AddEvents is like AddStream, but the route responds with server-sent events. handler sends events until it returns.
// Its context is cancelled if the client disconnects.
func AddEvents[In, E any](t *Table, permission Right, route, summary string, handler func(context.Context, *In, SendEvent[E]) error) {
	op := t.newOperation(permission, route, summary)
	op.Responses["200"] = t.newResponse("events as they come, each with this JSON as its data", sseContentType, reflect.TypeFor[E]())
	huma.Register(t.api, op, func(_ context.Context, in *In) (*huma.StreamResponse, error) {
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			_, w := humago.Unwrap(ctx)
			w.Header().Set("Content-Type", sseContentType)
			flush := http.NewResponseController(w).Flush
			_ = flush() // if the client has disconnected, handler will notice
			_ = handler(ctx.Context(), in, func(id string, e *E) error {
				text := ": nothing new\n\n"
				if e != nil {
					b, err := json.Marshal(withholdText(ctx.Context(), e))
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

// writeJSON writes v as one line of JSON. It does not escape < and >, so that job documents appear as they were
// submitted.
func writeJSON(w io.Writer, v any) error {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return enc.Encode(v)
}
