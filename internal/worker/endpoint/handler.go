package endpoint

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/base/varint"
	"weir/internal/failure/breaker"
	"weir/internal/record/document"
	"weir/internal/responsecache"
	"weir/internal/worker/callee"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// NewHandler returns the handler that posts each record to an endpoint, as worker.HTTP describes. With cfg.Batch or
// cfg.Remember, the caller must wrap it.
func NewHandler(cfg workerconfig.HTTPConfig) (*Handler, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, workerconfig.DeadlineDefault)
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
		cfg.Document = cmp.Or(cfg.Document, new(workerconfig.Document))
	}
	h := &Handler{Config: cfg, ReadsJSON: strings.Contains(cfg.URL, "{json:")}
	h.Role, h.Splitter = callee.NewEndpoint(cfg), docmerge.NewSplitter(cfg.Document, cfg.Role, cfg.NonIdempotent)
	for name, value := range cfg.Header {
		h.ReadsJSON = h.ReadsJSON || strings.EqualFold(name, "Content-Type") && strings.Contains(value, "json")
	}
	var err error
	h.client, err = New(Config{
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
	h.Splitter = h.Splitter.WithSentFields(h.sendsField)
	if h.Role.Checker, err = callee.NewChecker(cfg.Accept, h.client.Secrets(), false); err != nil { // false: a block may get one response
		return nil, err
	}
	// From the outside in: take the batch's records one by one, pass Kafka tombstones through, and, with cfg.Document, make
	// one call for each JSON document that is not in the output journal yet.
	h.Handler = stream.Each(callee.WithTombstoneBypass(cfg.Tombstones, h.Splitter.WrapJournaled(h.HandleOne)))
	return h, nil
}

// Handler is the handler that posts records to an endpoint. Its settings are immutable after construction.
type Handler struct {
	stream.Handler
	Config    workerconfig.HTTPConfig // with its defaults filled in
	Role      *callee.Role
	Splitter  *docmerge.Splitter // nil if records are arbitrary text
	ReadsJSON bool               // the URL template or the endpoint parses records as JSON

	client *Client
	body   *callfilter.Body // builds the requests; nil if records are sent as they are

	redirectWarning sync.Once
}

// TakesBuffers implements docbuffer.Consumer.
func (h *Handler) TakesBuffers() bool { return h.Role.TakesBuffers() }

// Run blocks until ctx is done, and then closes the connections.
func (h *Handler) Run(ctx context.Context) error {
	<-ctx.Done()
	h.client.Close()
	return context.Cause(ctx)
}

// HandleOne posts one record. The client may send a block in several chunks, whose responses are joined into one output,
// or into several if they exceed the record limit. A document is an output of its own.
func (h *Handler) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.ReadsJSON && !r.IsFile() {
		if jsonl.IsBlank(r.Body) {
			return nil
		}
		r.Body = fieldpath.TrimLine(r.Body) // remove a byte order mark and a trailing CR
	}
	if h.Config.NonIdempotent && h.client.needsSeveralRequests(&r) {
		return stream.Poison(callee.ErrSeveralCalls)
	}
	var pending *stream.Out // the responses that are not emitted yet
	err := h.client.deliverTyped(ctx, &r, func(response []byte, contentType string) error {
		next := stream.Out{Body: slices.Clip(response), Key: r.Key, Header: r.Header}
		if !r.IsFile() {
			if len(response) == 0 {
				return nil
			}
			next.Body = slices.Clip(bytes.TrimSuffix(response, newline))
			next.Header = document.Mark(next.Body, r.Header, contentType)
		}
		canJoin := pending != nil && !pending.IsDocument() && !next.IsDocument()
		if canJoin && len(pending.Body)+1+len(next.Body) <= h.Config.RecordMax {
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
func (h *Handler) countRequest(ctx context.Context, req *Request) {
	// req.Part is the range of lines that the request covers, or "" for the entire record.
	isRepeat := req.Part != "" && !strings.Contains(h.Config.URL, "{json:")
	h.Role.Tracker.Add(req.Record, 1, isRepeat)
	if isRepeat {
		h.Role.Tracker.WarnOfRerun(ctx)
	}
}

// isJSONDocument reports whether a body is one object or array. A line of text may happen to be a number or a quoted string.
func isJSONDocument(body []byte) bool {
	body = bytes.TrimSpace(body)
	return len(body) > 0 && (body[0] == '{' || body[0] == '[') && json.Valid(body)
}

// post makes one call, and returns the response if it is good.
func (h *Handler) post(ctx context.Context, req *Request) ([]byte, error) {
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
	case isJSONDocument(input):
		req.ContentType = "application/json"
	default:
		req.ContentType = "text/plain"
	}
	response, err := h.roundTrip(ctx, req)
	if err != nil {
		return nil, err
	}
	if !r.IsFile() {
		response = FlattenJSON(response, !bytes.Contains(bytes.TrimSuffix(input, newline), newline))
	}
	if h.Config.Batch == nil { // with a Batch, package batch checks the response to each line
		err = h.Role.Checker.Check(ctx, r, input, response)
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// roundTrip sends one request, and returns the response body if the status is 2xx.
func (h *Handler) roundTrip(ctx context.Context, req *Request) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// req.Moved counts the body bytes transferred in both directions. Cancel the request if it stops growing.
	defer proc.Watch(h.Config.Timeout, req.Moved.Load, func() { cancel(fmt.Errorf("no data was sent or received for %v", h.Config.Timeout)) })()

	r, id := req.Record, req.Record.ID
	req.Header = map[string]string{
		"Weir-Id":      fmt.Sprintf("%016x%016x%016x%016x%016x", id.Source, id.Gen, id.Seq, id.Path, id.Sum) + req.Part,
		"Weir-Attempt": strconv.Itoa(r.Attempt),
	}
	resp, connected, err := h.client.Do(ctx, req)
	if connected && h.Config.Batch == nil { // with a Batch, package batch counts lines instead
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
	if req.TemporaryTarget != "" && h.Config.Remember != nil {
		r.Calls.MarkUncacheable()
		h.redirectWarning.Do(func() {
			h.Config.Log.Warn("responses that come through a temporary redirect are passed on, but not remembered: "+
				"if it leads to a login page, renew the credential", "role", h.Config.Role, "target", req.TemporaryTarget)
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
	case isBlankJSON(resp, body):
		return nil, errors.New("the response claims to be JSON, but is blank")
	}
	return body, nil
}

// Calls returns how many requests were made, and how many the response cache saved.
func (h *Handler) Calls() responsecache.Calls { return h.Role.Calls() }

// CalledService describes an endpoint.
func (h *Handler) CalledService() (breaker.Service, bool) {
	// With batches or a response cache, the client never gets a block.
	return breaker.Service{IsEndpoint: true, ProbesBlocks: h.Config.Batch == nil && h.Config.Remember == nil}, true
}

// requestKeyPrefix keeps the cache key of a request apart from that of a line, which never contains a newline.
const requestKeyPrefix = "\nrequest\x00"

// RequestContentFunc returns a function that reduces a line to the parts of its request that depend on it. The rest of the
// request is in the role's fingerprint. A line stands for itself if it is sent as it is, or gives no request.
func (h *Handler) RequestContentFunc() func(context.Context, []byte) []byte {
	filter := h.body
	if keyFilter, err := callfilter.CompileBody(h.Config.Remember.KeyBody); err == nil && keyFilter != nil {
		filter = keyFilter
	}
	return func(ctx context.Context, line []byte) []byte {
		parts, sendsBody, err := h.client.requestContent(line)
		if err != nil || sendsBody && filter == nil || jsonl.IsBlank(line) {
			return line
		}
		if sendsBody {
			body, err := filter.Build(ctx, line)
			if err != nil {
				return line
			}
			parts = append(parts, body)
		}
		content := []byte(requestKeyPrefix)
		for _, part := range parts {
			content = varint.AppendBytes(content, part)
		}
		return content
	}
}
