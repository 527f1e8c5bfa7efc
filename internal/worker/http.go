package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/record/document"
	"weir/internal/responsecache"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/endpoint"
	"weir/internal/worker/proc"
	"weir/stream"
)

// HTTPConfig configures a role that processes records by sending them to an HTTP endpoint.
type HTTPConfig struct {
	// URL must use http or https. A user and password in it are sent as basic authentication. The placeholder
	// {json:FIELD} in its path or query is replaced by that field of the record, and each line of a block is then a
	// separate request.
	URL     string
	Method  string // empty means POST
	Header  map[string]string
	Timeout time.Duration // fails a request that transfers no bytes for this long; 0 means DeadlineDefault

	// Dead lists the HTTP status codes that make a record a dead letter, and Retry those that request a later retry.
	// Both override the usual meaning of a status.
	Dead, Retry []int

	// Body, if not empty, is a jq filter that builds each request from a document. The request is sent as application/json,
	// unless Header sets another type. Body implies a Document, and excludes Batch.
	Body   string
	Accept string // a jq filter that each response must pass, as in Config

	Role       string    // the role's name, for error messages
	Document   *Document // treats records as JSON objects; if nil, they are arbitrary text
	Tombstones bool      // passes Kafka tombstones (messages without a value) through unchanged
	// Batch, if not nil, puts the lines of several records into one request, whose response has one line for each.
	// Otherwise a request holds one record.
	Batch    *Batch
	Remember *Remember // configures the response cache; nil disables it

	NonIdempotent, WarnsOfReruns bool         // as in Config
	Log                          *slog.Logger // receives warnings; nil discards them
	// SendsCredential declares a credential that the names in URL and Header do not reveal. Status 401 then uses no attempt.
	SendsCredential bool

	// Attempts is the number of tries per record. Some failures may be the fault of either the endpoint or the record. On the
	// last try, the record is blamed for them. Zero means stream.AttemptsDefault.
	Attempts  int
	Capacity  int // concurrent requests, on reused connections; 0 means stream.CapacityDefault
	RecordMax int // size limit of a response in bytes; 0 means stream.RecordBytesMax
}

// HTTP returns a handler that posts each record's body to an endpoint. The response body, minus a final newline, is the
// output, and an empty response produces none. Indented JSON becomes one line. The header Weir-Id holds the record's
// ID as 80 hex digits, and is the same on every attempt. Weir-Attempt holds the attempt number.
//
// The outcome of a request determines what happens to the record:
//
//   - A 2xx status acks it.
//   - An unreachable endpoint, or a response that asks for a later retry (see endpoint.Client.ClassifyResponse), is a
//     stream.Retry, which blames no record.
//   - A status in HTTPConfig.Dead is a stream.Poison, and so is 302 or 303 after any method but GET and HEAD.
//   - An untrusted certificate is a *stream.ConfigError.
//   - Everything else is a failed attempt: another status, a redirect that is not followed, a timeout, a truncated or
//     oversized response, a blank one that claims to be JSON, or one that Accept rejects.
//
// The role's circuit breaker keeps records from using their attempts while the endpoint fails all of them.
//
// Errors never contain a header, or the URL's user, password, path or query.
func HTTP(cfg HTTPConfig) (stream.Handler, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, DeadlineDefault)
	cfg.RecordMax = cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	cfg.Attempts = cmp.Or(cfg.Attempts, stream.AttemptsDefault)
	cfg.Capacity = cmp.Or(cfg.Capacity, stream.CapacityDefault)
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	if cfg.Batch != nil && (cfg.Batch.Lines < 1 || strings.Contains(cfg.URL, "{json:")) {
		return nil, errors.New("worker: field Batch: it needs at least one line, and a URL without fields")
	}
	if cfg.Body != "" {
		if cfg.Batch != nil {
			return nil, errors.New("worker: fields Body and Batch: only one of them may be set")
		}
		cfg.Document = cmp.Or(cfg.Document, new(Document))
	}
	if cfg.NonIdempotent {
		cfg.Document = cfg.Document.forNonIdempotentRole()
	}
	h := &httpHandler{cfg: cfg, readsJSON: strings.Contains(cfg.URL, "{json:")}
	h.limits = &program{role: cfg.Role, Program: proc.Program{Name: cfg.Role, MaxOutput: cfg.RecordMax + 1, Attempts: cfg.Attempts}}
	h.limits.calls.NonIdempotent = cfg.NonIdempotent
	if cfg.WarnsOfReruns {
		h.limits.calls.RerunLog = cfg.Log.With("role", cfg.Role)
	}
	for name, value := range cfg.Header {
		h.readsJSON = h.readsJSON || strings.EqualFold(name, "Content-Type") && strings.Contains(value, "json")
	}
	var err error
	h.client, err = endpoint.New(endpoint.Config{
		URL: cfg.URL, Method: cfg.Method, Header: cfg.Header, Dead: cfg.Dead, Retry: cfg.Retry, Timeout: cfg.Timeout,
		Attempts: cfg.Attempts, Conns: cfg.Capacity, Post: h.post,
		NonIdempotent: cfg.NonIdempotent, SendsCredential: cfg.SendsCredential,
	})
	if err != nil {
		return nil, err
	}
	if h.body, err = callfilter.CompileBody(cfg.Body); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if h.limits.checker, err = newResponseChecker(cfg.Accept, h.client.Secrets(), false); err != nil { // false: a block may get one response
		return nil, err
	}
	if cfg.Remember != nil {
		return h.newCachingHandler(), nil
	}
	if cfg.Batch != nil {
		return h.newBatcher(), nil
	}
	// From the outside in: take the batch's records one by one, pass Kafka tombstones through, and, with cfg.Document, make
	// one call for each JSON document that is not in the output journal yet.
	h.Handler = stream.Each(withTombstoneBypass(cfg.Tombstones, withJournaledDocuments(cfg.Document, cfg.Role, h.handle)))
	return h, nil
}

// httpHandler is the handler that posts records to an endpoint. Its settings are immutable after construction.
type httpHandler struct {
	stream.Handler
	cfg       HTTPConfig
	client    *endpoint.Client
	limits    *program // the type that describes a worker process, reused here only for its names, limits and call counts
	readsJSON bool     // the URL template or the endpoint parses records as JSON

	body *callfilter.Body // builds the requests; nil if records are sent as they are

	redirectWarning sync.Once
}

// Run blocks until ctx is done, and then closes the connections.
func (h *httpHandler) Run(ctx context.Context) error {
	<-ctx.Done()
	h.client.Close()
	return context.Cause(ctx)
}

// handle posts one record. The client may send a block in several chunks, whose responses are joined into one output,
// or into several if they exceed the record limit. A document is an output of its own.
func (h *httpHandler) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.readsJSON && !r.IsFile() {
		if jsonl.IsBlank(r.Body) {
			return nil
		}
		r.Body = fieldpath.TrimLine(r.Body) // remove a byte order mark and a trailing CR
	}
	if h.cfg.NonIdempotent && h.client.NeedsSeveralRequests(&r) {
		return stream.Poison(errSeveralCalls)
	}
	var pending *stream.Out // the responses that are not emitted yet
	err := h.client.DeliverTyped(ctx, &r, func(response []byte, contentType string) error {
		next := stream.Out{Body: slices.Clip(response), Key: r.Key, Header: r.Header}
		if !r.IsFile() {
			if len(response) == 0 {
				return nil
			}
			next.Body = slices.Clip(bytes.TrimSuffix(response, newline))
			next.Header = document.Mark(next.Body, r.Header, contentType)
		}
		canJoin := pending != nil && !pending.IsDocument() && !next.IsDocument()
		if canJoin && len(pending.Body)+1+len(next.Body) <= h.cfg.RecordMax {
			pending.Body = append(append(pending.Body, '\n'), next.Body...)
			return nil
		}
		previous := pending
		if pending = &next; previous == nil {
			return nil
		}
		return em.Emit(ctx, *previous)
	})
	if pending == nil || err != nil && !stream.IsPoison(err) {
		return err
	}
	return cmp.Or(em.Emit(ctx, *pending), err)
}

// countRequest updates the role's counts of calls made and calls repeated. The client may resend a failed block in halves
// to find the line at fault, and those requests count as repeats. With placeholders in the URL, a request for part of a
// block is no repeat, because each line is a call of its own.
func (h *httpHandler) countRequest(ctx context.Context, req *endpoint.Request) {
	// req.Part is the range of lines that the request covers, or "" for the entire record.
	isRepeat := req.Part != "" && !strings.Contains(h.cfg.URL, "{json:")
	h.limits.calls.Add(req.Record, 1, isRepeat)
	if isRepeat {
		h.limits.calls.WarnOfRerun(ctx)
	}
}

// post makes one call, and returns the response if it is good.
func (h *httpHandler) post(ctx context.Context, req *endpoint.Request) ([]byte, error) {
	r, input := req.Record, req.Body()
	switch {
	case h.body != nil:
		request, err := h.body.Build(ctx, input)
		if err != nil {
			return nil, err
		}
		req.SetBody(request)
		req.ContentType = "application/json"
	case r.IsFile():
		req.ContentType = "application/octet-stream"
	default:
		req.ContentType = "text/plain"
	}
	response, err := h.roundTrip(ctx, req)
	if err != nil {
		return nil, err
	}
	if !r.IsFile() {
		response = endpoint.FlattenJSON(response, !bytes.Contains(bytes.TrimSuffix(input, newline), newline))
	}
	if h.cfg.Batch == nil { // with a Batch, batchingHandler checks the response to each line
		err = h.limits.checker.check(ctx, r, input, response)
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// roundTrip sends one request, and returns the response body if the status is 2xx.
func (h *httpHandler) roundTrip(ctx context.Context, req *endpoint.Request) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// req.Moved counts the body bytes transferred in both directions. Cancel the request if it stops growing.
	defer proc.Watch(h.cfg.Timeout, req.Moved.Load, func() { cancel(fmt.Errorf("no data was sent or received for %v", h.cfg.Timeout)) })()

	r, id := req.Record, req.Record.ID
	req.Header = map[string]string{
		"Weir-Id":      fmt.Sprintf("%016x%016x%016x%016x%016x", id.Source, id.Gen, id.Seq, id.Path, id.Sum) + req.Part,
		"Weir-Attempt": strconv.Itoa(r.Attempt),
	}
	resp, connected, err := h.client.Do(ctx, req)
	if connected && h.cfg.Batch == nil { // with a Batch, batchingHandler counts lines instead
		h.countRequest(ctx, req)
	}
	if err != nil {
		// A connection failure is not the record's fault, so request a retry. The delay 0 lets the upstream sender choose one. An
		// error that has an exit code, such as a configuration error, is already classified, and stays as it is.
		if !connected && stream.ExitCode(err) == 0 {
			err = stream.Retry(0, err)
		}
		return nil, err
	}
	defer resp.Body.Close()
	req.ResponseType = resp.Header.Get("Content-Type")
	if err := h.client.ClassifyResponse(req, resp); err != nil {
		return nil, err
	}
	if req.TemporaryTarget != "" && h.cfg.Remember != nil {
		r.Calls.MarkUncacheable()
		h.redirectWarning.Do(func() {
			h.cfg.Log.Warn("responses that come through a temporary redirect are passed on, but not remembered: "+
				"if it leads to a login page, renew the credential", "role", h.cfg.Role, "target", req.TemporaryTarget)
		})
	}
	limit := h.maxResponseSize(r)
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(limit)+2)) // +2: a final newline, and one byte to detect excess
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case len(bytes.TrimSuffix(body, newline)) > limit:
		return nil, fmt.Errorf("returned more than %d bytes for one record: raise record-max", limit)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, fmt.Errorf("the response was truncated after %d bytes", len(body))
	case err != nil:
		return nil, fmt.Errorf("read the response: %w", err)
	case endpoint.IsBlankJSON(resp, body):
		return nil, errors.New("the response claims to be JSON, but is blank")
	}
	return body, nil
}

// Calls returns how many requests were made, and how many the response cache saved.
func (h *httpHandler) Calls() responsecache.Calls { return h.limits.Calls() }
