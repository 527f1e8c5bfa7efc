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

// Table is what a node can be asked over HTTP, and the OpenAPI document of it. It is filled before it is served.
type Table struct {
	mux   *http.ServeMux
	api   huma.API
	guard *guard

	deprecated *deprecatedRoutes // a pointer, so that a Table stays comparable
}

// bodyBytesMax is the most that a request may bring, in bytes: what becomes an entry of the log may hold 1 MiB.
const bodyBytesMax = 1 << 20

// Config is what a Table uses of its node.
type Config struct {
	Version string
	Source  Source
	TokenOf func(secret string) (Token, bool) // finds a token; it is called concurrently
	Log     *slog.Logger
}

// NewTable makes a table that has the routes of every node. The node ends with ctx.
func NewTable(ctx context.Context, of Config) *Table {
	cfg := huma.DefaultConfig("weir", of.Version)
	cfg.OpenAPIPath, cfg.DocsPath, cfg.SchemasPath, cfg.CreateHooks = "", "", "", nil
	cfg.Components.Schemas = huma.NewMapRegistry("#/components/schemas/", schemaName)
	cfg.Components.SecuritySchemes = map[string]*huma.SecurityScheme{
		"token": {Type: "http", Scheme: "bearer", Description: "made by weir token create; the Unix socket needs none"},
	}
	cfg.Servers = []*huma.Server{{URL: ".", Description: "the node that serves this document, also below the path of a proxy"}}
	format := huma.Format{Marshal: huma.DefaultJSONFormat.Marshal, Unmarshal: decodeBody}
	cfg.Formats = map[string]huma.Format{"application/json": format, "json": format}
	cfg.RejectUnknownQueryParameters = true
	cfg.Transformers = []huma.Transformer{func(_ huma.Context, _ string, v any) (any, error) { return toProblem(v), nil }}
	t := &Table{mux: http.NewServeMux(), guard: newGuard(of), deprecated: &deprecatedRoutes{}}
	t.api = humago.New(t.mux, cfg)
	t.Plain("/", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		Refuse(w, NotFound.Errorf("there is no %.10s %.100s: GET /openapi.json lists what there is", r.Method, r.URL.Path))
	}))
	document := sync.OnceValues(t.api.OpenAPI().MarshalJSON)
	t.Plain("GET /openapi.json", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		b, err := document()
		if err != nil {
			Refuse(w, err)
			return
		}
		w.Header().Set("Content-Type", "application/openapi+json")
		_, _ = w.Write(b) // the client has gone: there is nobody to tell
	}))
	AddText(t, "GET /livez", "Check that the process is alive", func(context.Context, *struct{}) ([]byte, error) { return []byte("ok\n"), nil })
	t.addStatus(ctx, of.Source)
	t.addProfiles()
	return t
}

// decodeBody reads the body of a request, which may begin with a byte order mark.
func decodeBody(body []byte, v any) error {
	if err := json.Unmarshal(jsonl.Trim(body), v); err != nil {
		return fmt.Errorf("%w%s", err, jsonl.ErrorHint(body))
	}
	return nil
}

// schemaName names a type in the document. Types of other packages than this one begin with the name of theirs.
func schemaName(t reflect.Type, hint string) string {
	if t == reflect.TypeFor[struct{}]() {
		return "Empty"
	}
	name := huma.DefaultSchemaNamer(t, hint)
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if room := path.Base(t.PkgPath()); t.Name() != "" && room != "api" && room != "." {
		name = casing.Camel(room) + name
	}
	return name
}

// Plain adds a route that is not in the document, such as a file of the page. Everybody may GET it. The pattern is one of http.ServeMux.
func (t *Table) Plain(pattern string, h http.Handler) {
	g := t.guard.route(RightLook)
	t.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		g.serve(w, r, "", func(context.Context) { h.ServeHTTP(w, r) })
	})
}

// Answer is an answer with a body and no headers of its own.
type Answer[T any] struct{ Body T }

// Reply makes an Answer of what a function returns.
func Reply[T any](body T, err error) (*Answer[T], error) {
	if err != nil {
		return nil, err
	}
	return &Answer[T]{body}, nil
}

// Add adds an operation. The route is "METHOD /path/{name}". The fields of In are the parameters, with a path or query tag, and
// Body. Those of Out are the headers and Body (package huma), and Status if the answer may be 202. The error should be an *Error. The
// summary is a short sentence, and names the operation.
//
// An operation with a parameter called pipeline must keep to that pipeline: it is open to a token for that pipeline alone.
func Add[In, Out any](t *Table, right Right, route, summary string, f func(context.Context, *In) (*Out, error)) {
	op := t.operation(right, route, summary)
	if body, _ := reflect.TypeFor[In]().FieldByName("Body"); body.Type == reflect.TypeFor[JobBatch]() {
		op.SkipValidateBody = true // It checks itself. huma would decode every document, and refuse all for one number beyond a float.
	}
	huma.Register(t.api, op, func(ctx context.Context, in *In) (*Out, error) {
		out, err := f(ctx, in)
		if _, refused := errors.AsType[*Error](err); !refused && ctx.Err() != nil && errors.Is(err, context.Cause(ctx)) {
			err = ErrLeft // or the client has
		}
		return out, err
	})
	if _, has := reflect.TypeFor[Out]().FieldByName("Status"); has {
		accepted := *op.Responses["200"]
		accepted.Description = "the work is accepted, and has not ended"
		op.Responses["202"] = &accepted
	}
}

// AddText is Add for an operation that everybody may ask for, and whose answer is plain text.
func AddText[In any](t *Table, route, summary string, f func(context.Context, *In) ([]byte, error)) {
	op := t.operation(RightLook, route, summary)
	op.Responses["200"] = t.response("OK", "text/plain", reflect.TypeFor[string]())
	huma.Register(t.api, op, func(ctx context.Context, in *In) (*huma.StreamResponse, error) {
		text, err := f(ctx, in)
		if err != nil {
			return nil, err
		}
		return &huma.StreamResponse{Body: func(ctx huma.Context) {
			ctx.SetHeader("Content-Type", "text/plain; charset=utf-8")
			_, _ = ctx.BodyWriter().Write(text) // the client has gone: there is nobody to tell
		}}, nil
	})
}

// operation makes the operation of a route.
func (t *Table) operation(right Right, route, summary string) huma.Operation {
	method, at, _ := strings.Cut(route, " ")
	op := huma.Operation{Method: method, Path: at, Summary: summary, OperationID: casing.Kebab(summary), MaxBodyBytes: bodyBytesMax}
	op.Responses = map[string]*huma.Response{"default": t.response("why not", problemType, reflect.TypeFor[Problem]())}
	op.Security = []map[string][]string{{}, {"token": {}}} // a token is optional
	if right != RightLook {
		op.Security = []map[string][]string{{"token": {string(right)}}}
	}
	if right != RightAdmin {
		op.MaxBodyBytes = 2 * DocBytesMax // a body is decoded before it is checked, which may take 50 times its size
	}
	g := t.guard.route(right)
	op.Middlewares = huma.Middlewares{func(ctx huma.Context, next func(huma.Context)) {
		r, w := humago.Unwrap(ctx)
		g.serve(w, r, pipelineOf(ctx), func(allowed context.Context) {
			// huma reads a body up to the limit before it refuses, so that a client that is still writing gets the answer.
			if most := ctx.Operation().MaxBodyBytes; most > 0 && r.ContentLength > 2*bodyBytesMax {
				g.refuse(w, r, Errorf(http.StatusRequestEntityTooLarge, 2, "request body is too large: at most %s are allowed", Size(most)))
				return
			}
			next(huma.WithContext(ctx, allowed))
		})
	}}
	return op
}

// pipelineOf returns the pipeline that an operation is asked about; "" = none.
func pipelineOf(ctx huma.Context) string {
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

// response documents an answer.
func (t *Table) response(description, contentType string, of reflect.Type) *huma.Response {
	schema := t.api.OpenAPI().Components.Schemas.Schema(of, true, "")
	return &huma.Response{Description: description, Content: map[string]*huma.MediaType{contentType: {Schema: schema}}}
}
