package worker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector/endpoint"
	"weir/stream"
)

// HTTPConfig says which endpoint works on records.
type HTTPConfig struct {
	// URL is http or https. A user and password in it are sent as basic authentication. {json:FIELD} in its path or query stands
	// for that field of the record: then each line of a block is a request.
	URL     string
	Method  string // "" = POST
	Header  map[string]string
	Timeout time.Duration // how long no byte may pass, either way; 0 = DeadlineDefault

	Dead, Retry []int // statuses that make a dead letter, and that ask for later, whatever they mean otherwise

	Role       string    // for errors about documents
	Document   *Document // nil: records are any text
	Tombstones bool      // Kafka's tombstones are handed on unchanged
	Batch      *Batch    // a request has the lines of several records, and its answer a line for each; nil: it has one record
	Remember   *Remember // nil: no answer is stored

	Attempts  int // what may be the endpoint's fault is the record's at its last attempt; 0 = stream.AttemptsDefault
	Capacity  int // requests at once, each on a connection that is used again; 0 = stream.CapacityDefault
	RecordMax int // bytes of an answer; 0 = stream.RecordBytesMax
}

// HTTP makes a handler that posts a record's body to an endpoint. The answer, less a final newline, is the output; an
// empty answer has none. Weir-Id is the record's ID in 80 hex digits, the same on every attempt. Weir-Attempt is the
// number of the attempt.
//
// 2xx acks the record. A stream.Retry, which blames no record, is an endpoint that cannot be reached, or an answer
// that asks for later (post.Outcome). An answer such as 404 is the record's fault while the endpoint takes others, and
// is waited out while it takes none. Another 4xx is a stream.Poison. A redirect, which would lose the
// body, and a certificate that is not trusted are a *stream.ConfigError. All else is a failed attempt: another status,
// no byte for the timeout, an answer that breaks off or is too large. No error shows a header, or the URL's user,
// password, path or query.
func HTTP(cfg HTTPConfig) (stream.Handler, error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, DeadlineDefault)
	cfg.RecordMax = cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	cfg.Attempts = cmp.Or(cfg.Attempts, stream.AttemptsDefault)
	cfg.Capacity = cmp.Or(cfg.Capacity, stream.CapacityDefault)
	if cfg.Batch != nil && (cfg.Batch.Lines < 1 || strings.Contains(cfg.URL, "{json:")) {
		return nil, errors.New("worker: field Batch: it needs at least one line, and a URL without fields")
	}
	h := &poster{cfg: cfg, json: strings.Contains(cfg.URL, "{json:")}
	h.limits = &program{role: cfg.Role, name: cfg.Role, outputMax: cfg.RecordMax + 1, attempts: cfg.Attempts}
	for name, value := range cfg.Header {
		h.json = h.json || strings.EqualFold(name, "Content-Type") && strings.Contains(value, "json")
	}
	var err error
	h.client, err = endpoint.New(endpoint.Config{
		URL: cfg.URL, Method: cfg.Method, Header: cfg.Header, Dead: cfg.Dead, Retry: cfg.Retry, Timeout: cfg.Timeout,
		Attempts: cfg.Attempts, Conns: cfg.Capacity, Post: h.post,
	})
	if err != nil {
		return nil, err
	}
	if cfg.Remember != nil {
		return h.rememberer(), nil
	}
	if cfg.Batch != nil {
		return h.batcher(), nil
	}
	h.Handler = stream.Each(bypassed(cfg.Tombstones, documentCalls(cfg.Document, cfg.Role, h.handle)))
	return h, nil
}

// poster is a handler that posts. Its fields are constant.
type poster struct {
	stream.Handler
	cfg    HTTPConfig
	client *endpoint.Client
	limits *program // It has only the names, the limits and the counts.
	json   bool     // records are read as JSON, by the URL or by the endpoint
}

// Run closes the connections when ctx is done.
func (h *poster) Run(ctx context.Context) error {
	<-ctx.Done()
	h.client.Close()
	return context.Cause(ctx)
}

// handle posts a record. The answers to the parts of a block are one output, or several if they are too large.
func (h *poster) handle(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.json && !r.IsFile() {
		if jsonl.IsBlank(r.Body) {
			return nil
		}
		r.Body = fieldpath.TrimLine(r.Body)
	}
	var text []byte
	some := false
	err := h.client.Deliver(ctx, &r, func(answer []byte) error {
		if len(answer) == 0 && !r.IsFile() {
			return nil
		}
		if !r.IsFile() {
			answer = bytes.TrimSuffix(answer, newline)
		}
		if some && len(text)+1+len(answer) <= h.cfg.RecordMax {
			text = append(append(text, '\n'), answer...)
			return nil
		}
		full, had := text, some
		if text, some = slices.Clip(answer), true; !had {
			return nil
		}
		return em.Emit(ctx, stream.Out{Body: full, Key: r.Key, Header: r.Header})
	})
	if !some || err != nil && !stream.IsPoison(err) {
		return err
	}
	return cmp.Or(em.Emit(ctx, stream.Out{Body: text, Key: r.Key, Header: r.Header}), err)
}

// count notes a request. The halves of a block repeat its request, while the lines for a URL with fields have one each.
func (h *poster) count(q *endpoint.Request) {
	h.limits.calls.count(q.Record, 1, q.Part != "" && !strings.Contains(h.cfg.URL, "{json:"))
}

// post makes a request, and returns the body of a 2xx.
func (h *poster) post(ctx context.Context, q *endpoint.Request) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer guard(h.cfg.Timeout, q.Moved.Load, func() { cancel(fmt.Errorf("no byte came or went for %v", h.cfg.Timeout)) })()

	r, id := q.Record, q.Record.ID
	q.ContentType = "text/plain"
	if r.IsFile() {
		q.ContentType = "application/octet-stream"
	}
	q.Header = map[string]string{
		"Weir-Id":      fmt.Sprintf("%016x%016x%016x%016x%016x", id.Source, id.Gen, id.Seq, id.Path, id.Sum) + q.Part,
		"Weir-Attempt": strconv.Itoa(r.Attempt),
	}
	resp, connected, err := h.client.Do(ctx, q)
	if connected && h.cfg.Batch == nil { // A batcher counts lines.
		h.count(q)
	}
	if err != nil {
		if !connected && stream.ExitCode(err) == 0 { // no record is to blame
			err = stream.Retry(0, err)
		}
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode/100 != 2 {
		return nil, h.client.ClassifyResponse(resp)
	}
	most := h.answerMax(r)
	body, err := io.ReadAll(io.LimitReader(resp.Body, int64(most)+2))
	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case len(bytes.TrimSuffix(body, newline)) > most:
		return nil, fmt.Errorf("answered more than %d bytes for one record: raise record-max", most)
	case errors.Is(err, io.ErrUnexpectedEOF):
		return nil, fmt.Errorf("the answer broke off after %d bytes", len(body))
	case err != nil:
		return nil, fmt.Errorf("read the answer: %w", err)
	}
	return body, nil
}
