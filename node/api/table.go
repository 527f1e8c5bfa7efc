package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"reflect"
	"strings"
	"sync"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
	"github.com/danielgtaylor/huma/v2/casing"

	"weir/internal/base/jsonl"
)

// Table is the route table of a node's HTTP API. It is built on the huma framework, which decodes and validates
// requests and generates the OpenAPI document from the handlers' Go types. All routes must be added before the Table is
// served.
//
// Every route declares the Right, or permission level, that a client's token must grant. RightLook is the lowest: it
// allows viewing names and statistics, and needs no token. RightAdmin is the highest.
type Table struct {
	mux    *http.ServeMux
	api    huma.API
	auth   *authorizer
	status *statusServer
}

// maxBodyBytes limits the body of a request. A body may become a Raft log entry, which can hold 1 MiB.
const maxBodyBytes = 1 << 20

// Config holds the parts of a node that a Table depends on.
type Config struct {
	Version string
	Source  Source                            // provides the cluster's status
	TokenOf func(secret string) (Token, bool) // looks up a token by its secret; called concurrently
	Log     *slog.Logger
}

// NewTable returns a Table with the routes that every node has: the OpenAPI document, liveness, status and pprof
// profiles. ctx must be done when the node stops.
func NewTable(ctx context.Context, deps Config) *Table {
	cfg := huma.DefaultConfig("weir", deps.Version)
	cfg.OpenAPIPath, cfg.DocsPath, cfg.SchemasPath, cfg.CreateHooks = "", "", "", nil
	cfg.Components.Schemas = huma.NewMapRegistry("#/components/schemas/", schemaName)
	cfg.Components.SecuritySchemes = map[string]*huma.SecurityScheme{
		"token": {Type: "http", Scheme: "bearer", Description: "made by weir token create; the Unix socket needs none"},
	}
	cfg.Servers = []*huma.Server{{URL: ".", Description: "the node that serves this document, also below the path of a proxy"}}
	format := huma.Format{Marshal: huma.DefaultJSONFormat.Marshal, Unmarshal: decodeBody}
	cfg.Formats = map[string]huma.Format{"application/json": format, "json": format}
	cfg.RejectUnknownQueryParameters = true
	// Convert each error to a "problem", the standard JSON body of an error response (RFC 9457), and remove the text
	// that the client may not read.
	cfg.Transformers = []huma.Transformer{func(ctx huma.Context, _ string, v any) (any, error) { return withholdText(ctx.Context(), v), nil }}
	t := &Table{mux: http.NewServeMux(), auth: newAuthorizer(deps)}
	t.api = humago.New(t.mux, cfg)
	// Plain registers an ordinary http.Handler. This one catches all paths that no other route matches.
	t.Plain("/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Refuse writes an error as the response, here with status 404.
		Refuse(w, NotFound.Errorf("there is no %.10s %.100s: GET /openapi.json lists the routes", r.Method, r.URL.Path))
	}))
	document := sync.OnceValues(t.api.OpenAPI().MarshalJSON)
	t.Plain("GET /openapi.json", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		b, err := document()
		if err != nil {
			Refuse(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/openapi+json")
		_, _ = w.Write(b) // a write error means that the client has disconnected
	}))
	AddText(t, "GET /livez", "Check that the process is alive", func(context.Context, *struct{}) ([]byte, error) { return []byte("ok\n"), nil })
	t.addStatusRoutes(ctx, deps.Source)
	t.addProfileRoutes()
	return t
}

// decodeBody decodes a JSON request body, which may start with a byte order mark.
func decodeBody(body []byte, v any) error {
	if err := json.Unmarshal(jsonl.Trim(body), v); err != nil {
		return fmt.Errorf("%w%s", jsonl.DescribeDecodeError(err), jsonl.ErrorHint(body))
	}
	return nil
}

// schemaName returns the name of a type's schema in the OpenAPI document. Types from other packages are prefixed with
// their package's name. Renaming the Go type of a request or response body, even an unexported one, therefore changes
// the document.
func schemaName(t reflect.Type, hint string) string {
	if t == reflect.TypeFor[struct{}]() {
		return "Empty"
	}
	name := huma.DefaultSchemaNamer(t, hint)
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if pkg := path.Base(t.PkgPath()); t.Name() != "" && pkg != "api" && pkg != "." {
		name = casing.Camel(pkg) + name
	}
	return name
}

// Plain registers a plain http.Handler, for a route that is not part of the OpenAPI document, such as a file of the web
// UI. A GET or HEAD without a body needs no token, but other requests do. The pattern has the syntax of http.ServeMux.
func (t *Table) Plain(pattern string, h http.Handler) {
	auth := t.auth.forRoute(RightLook)
	t.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		auth.authorize(w, r, "", func(context.Context) { h.ServeHTTP(w, r) }) // "": not scoped to a pipeline
	})
}

// Answer is the response type for a handler that returns a body and sets no headers.
type Answer[T any] struct{ Body T }

// Reply converts the results of an ordinary function call, a value and an error, into the results of a handler.
func Reply[T any](body T, err error) (*Answer[T], error) {
	if err != nil {
		return nil, err
	}
	return &Answer[T]{body}, nil
}

// Add registers an operation with a JSON response. The route is "METHOD /path/{name}". The summary is a short sentence,
// from which the operation's ID is derived.
//
// In and Out follow the conventions of package huma. The fields of In are the parameters, with a path or query tag, and
// Body. The fields of Out are the headers and Body, plus Status if the response may be a 202. The error should be an
// *Error.
//
// If an operation has a parameter named "pipeline", then tokens that are scoped to that pipeline may call it. f must
// therefore not touch any other pipeline.
func Add[In, Out any](t *Table, right Right, route, summary string, f func(context.Context, *In) (*Out, error)) {
	op := t.newOperation(right, route, summary)
	if body, _ := reflect.TypeFor[In]().FieldByName("Body"); body.Type == reflect.TypeFor[JobBatch]() {
		// A JobBatch validates itself. huma would decode every document, and reject the entire batch if one of them has
		// a number that does not fit a float.
		op.SkipValidateBody = true
	}
	huma.Register(t.api, op, func(ctx context.Context, in *In) (*Out, error) {
		out, err := f(ctx, in)
		if _, isAPIErr := errors.AsType[*Error](err); !isAPIErr && ctx.Err() != nil && errors.Is(err, context.Cause(ctx)) {
			// The request was canceled. If the client is still connected, the cause is that the node is stopping, so respond with
			// ErrLeft, a 503 which says that the node has left the cluster.
			err = ErrLeft
		}
		return out, err
	})
	if _, has := reflect.TypeFor[Out]().FieldByName("Status"); has {
		accepted := *op.Responses["200"]
		accepted.Description = "the work is accepted, and has not ended"
		op.Responses["202"] = &accepted
	}
}

// AddText is like Add, but registers an operation that needs no token and responds with plain text.
func AddText[In any](t *Table, route, summary string, f func(context.Context, *In) ([]byte, error)) {
	op := t.newOperation(RightLook, route, summary)
	op.Responses["200"] = t.newResponse("OK", "text/plain", reflect.TypeFor[string]())
	huma.Register(t.api, op, func(ctx context.Context, in *In) (*huma.StreamResponse, error) {
		text, err := f(ctx, in)
		if err != nil {
			return nil, err
		}
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			ctx.SetHeader("Content-Type", "text/plain; charset=utf-8")
			_, _ = ctx.BodyWriter().Write(text) // a write error means that the client has disconnected
		}}, nil
	})
}

// newOperation returns the OpenAPI operation for a route, with its body size limit and a middleware that authorizes
// each request.
func (t *Table) newOperation(right Right, route, summary string) huma.Operation {
	method, pattern, _ := strings.Cut(route, " ")
	op := huma.Operation{Method: method, Path: pattern, Summary: summary, OperationID: casing.Kebab(summary), MaxBodyBytes: maxBodyBytes}
	op.Responses = map[string]*huma.Response{"default": t.newResponse("the reason for the failure", problemContentType, reflect.TypeFor[Problem]())}
	op.Security = []map[string][]string{{}, {"token": {}}} // a token is optional
	if right != RightLook {
		op.Security = []map[string][]string{{"token": {string(right)}}}
	}
	if right != RightAdmin {
		// A body is decoded before it is validated, which can take 50 times its size in memory, so only admins get the full
		// limit. The limit for other routes still leaves ample room to submit a job whose document has the maximum size.
		op.MaxBodyBytes = 2 * DocBytesMax
	}
	auth := t.auth.forRoute(right)
	op.Middlewares = huma.Middlewares{func(ctx huma.Context, next func(huma.Context)) {
		r, w := humago.Unwrap(ctx)
		auth.authorize(w, r, pipelineParam(ctx), func(authorizedCtx context.Context) {
			// A client that is still writing its body may miss an early response. A body that is only somewhat too large is
			// therefore left to huma, which reads up to the limit before it rejects it. Only far larger ones are rejected here.
			if limit := ctx.Operation().MaxBodyBytes; limit > 0 && r.ContentLength > 2*maxBodyBytes {
				// The 2 is the exit code with which a weir command reports this error.
				auth.reject(w, r, Errorf(http.StatusRequestEntityTooLarge, 2, "request body is too large: at most %s are allowed", Size(limit)))
				return
			}
			next(huma.WithContext(ctx, authorizedCtx))
		})
	}}
	return op
}

// pipelineParam returns the value of the operation's "pipeline" parameter, or "" if it declares none.
func pipelineParam(ctx huma.Context) string {
	for _, p := range ctx.Operation().Parameters {
		switch {
		case p.Name != "pipeline":
		case p.In == "path":
			return ctx.Param(p.Name)
		default:
			return ctx.Query(p.Name)
		}
	}
	return ""
}

// newResponse returns the OpenAPI description of a response with the given body type.
func (t *Table) newResponse(description, contentType string, body reflect.Type) *huma.Response {
	schema := t.api.OpenAPI().Components.Schemas.Schema(body, true, "") // true: refer to named schemas with $ref
	return &huma.Response{Description: description, Content: map[string]*huma.MediaType{contentType: {Schema: schema}}}
}
