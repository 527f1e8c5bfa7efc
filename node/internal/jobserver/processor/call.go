package processor

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"weir/consensus/state"
	"weir/internal/base/dialerror"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/expr/urltemplate"
	"weir/internal/failure/breaker"
	"weir/internal/jobs"
	"weir/internal/worker/endpoint"
	"weir/stream"
	"weir/topology"
)

const (
	// callCheckInterval is how often active calls are checked against the cluster's State, to cancel those that are
	// obsolete. A call is a request to a processor, an external HTTP worker that has registered with the cluster.
	callCheckInterval = 250 * time.Millisecond
	// dialRetryDelay is the pause before a retry when a connection to a processor could not be opened.
	dialRetryDelay = 100 * time.Millisecond
	// avoidAfterFailure is how long other processors are preferred over one whose call has failed.
	avoidAfterFailure = 5 * time.Second
	// maxResponseBytes is the maximum size of a processor's response body: the largest result that a job may have, and 1 KiB
	// for the JSON around it.
	maxResponseBytes = state.JobBytesMax + 1<<10
)

// item is one document of a job. It is the body of POST /process, which weir sends to a processor, and of POST
// /complete, which a processor sends back. The type's name is part of the OpenAPI document.
//
// The processors' HTTP API has its own terms: an "action" is a job that passes through a list of processors, and the
// field "job" holds the name of a processor.
type item struct {
	Action string          `json:"action_id" required:"false"`
	Job    string          `json:"job" required:"false"` // the processor's name
	Data   json.RawMessage `json:"data"`
	Token  string          `json:"token"` // identifies the call, so that POST /complete can refer to it
}

// activeCall is one record that a processor is working on. It is cancelled if the record's job ends, or if the processor
// becomes unreachable.
type activeCall struct {
	pipeline  string
	jobNumber uint64
	processor state.Processor // zero until one is picked; guarded by Processors.mu
	cancel    context.CancelCauseFunc
	// completion receives the result from POST /complete. It is buffered, because that request may arrive before the
	// response to POST /process does.
	completion chan json.RawMessage
}

var (
	errInvalidURL  = errors.New("its URL cannot be used")
	errJobHasEnded = errors.New("the action has ended")
	errUnreachable = errors.New("it no longer responds to GET /meta")
)

// Handler returns the handler for a role whose work is done by processors, the external HTTP workers that have
// registered under the name r.Processor. For each record, the handler:
//
//  1. picks the least busy processor of that name, and waits if there is none;
//  2. sends the record to it with POST /process;
//  3. emits the data in the response or, after status 202, the data that later arrives with POST /complete.
func (ps *Processors) Handler(p topology.Pipeline, r topology.Role) stream.Handler {
	return processorHandler{stream.Each(func(ctx context.Context, rec stream.Record, em stream.Emitter) error {
		data, err := ps.callProcessor(ctx, p.Name, r.Processor, &rec)
		if errors.Is(err, errJobHasEnded) {
			return nil
		}
		if err != nil {
			return err
		}
		return em.Emit(ctx, stream.Out{Body: data, Header: rec.Header})
	})}
}

// processorHandler is a handler whose role has a breaker, which keeps records waiting while the processor fails all of them.
type processorHandler struct{ stream.Handler }

// CalledService implements breaker.Caller.
func (processorHandler) CalledService() (breaker.Service, bool) {
	return breaker.Service{IsEndpoint: true}, true
}

// callProcessor has a processor of the given name process a record, and returns the resulting data. It updates the
// processor's statistics.
func (ps *Processors) callProcessor(ctx context.Context, pipeline, name string, r *stream.Record) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := &activeCall{pipeline: pipeline, jobNumber: jobs.NumberOf(r), cancel: cancel, completion: make(chan json.RawMessage, 1)}
	// The token starts with this node's ID, because POST /complete may arrive at any node.
	token := string(ps.cfg.Self) + "." + rand.Text()
	ps.mu.Lock()
	ps.calls[token] = c
	ps.mu.Unlock()
	wait.Notify(ps.callStarted)
	defer func() {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		delete(ps.calls, token)
	}()
	p, err := ps.pickProcessor(ctx, c, name)
	if err != nil {
		return nil, err
	}
	start := time.Now()
	data, err := ps.postItem(ctx, p, c, item{r.Header[jobs.HeaderJob], name, r.Body, token})
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	stats := ps.statsLocked(keyOf(p))
	stats.activeCalls--
	if errors.Is(err, errJobHasEnded) {
		return nil, err
	}
	if err != nil {
		stats.failedAt = time.Now()
		return nil, fmt.Errorf("processor %s at %s: %w", p.ID, urltemplate.Redact(p.URL), err)
	}
	stats.completedCalls++
	stats.totalTime += time.Since(start)
	return data, nil
}

// pickProcessor waits until a processor of the given name is reachable, and assigns one to c. It avoids processors that
// have failed recently, and otherwise picks the one with the fewest active calls.
func (ps *Processors) pickProcessor(ctx context.Context, c *activeCall, name string) (state.Processor, error) {
	var available []state.Processor
	if err := wait.Until(ctx, ps.cfg.Log.Changed, func() bool {
		available = slices.DeleteFunc(slices.Clone(ps.cfg.Log.State().Processors), func(p state.Processor) bool {
			return p.Name != name || p.AwayMS > 0 // AwayMS is set while the processor is unreachable
		})
		return len(available) > 0
	}); err != nil {
		return state.Processor{}, err
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	c.processor = slices.MinFunc(available, func(a, b state.Processor) int {
		sa, sb := ps.statsLocked(keyOf(a)), ps.statsLocked(keyOf(b))
		if time.Since(sa.failedAt) < avoidAfterFailure || time.Since(sb.failedAt) < avoidAfterFailure {
			return sa.failedAt.Compare(sb.failedAt)
		}
		// On a tie, prefer the processor that has completed fewer calls.
		return cmp.Or(cmp.Compare(sa.activeCalls, sb.activeCalls), cmp.Compare(sa.completedCalls, sb.completedCalls))
	})
	ps.statsLocked(keyOf(c.processor)).activeCalls++
	return c.processor, nil
}

// postItem sends an item to a processor, and returns the resulting data. If the processor responds with status 202,
// postItem waits for the data to arrive through POST /complete.
func (ps *Processors) postItem(ctx context.Context, p state.Processor, c *activeCall, payload item) ([]byte, error) {
	body, err := json.Marshal(payload)
	if err != nil {
		return nil, stream.Poison(err) // no retry can help, so the record becomes a dead letter
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.URL+"/process", bytes.NewReader(body))
	if err != nil {
		return nil, errInvalidURL
	}
	req.Header.Set("Content-Type", "application/json")
	secrets := urltemplate.CollectSecrets(p.URL) // parts of the URL that must not appear in errors
	resp, err := ps.client.Do(req)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		return nil, stream.Retry(dialRetryDelay, dial) // the processor never received the record
	}
	if err != nil {
		return nil, secrets.RedactError(dialerror.AdviseOnTrust(errors.Unwrap(err))) // Unwrap drops the URL.
	}
	defer resp.Body.Close()
	respBody, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the response: %w", err)
	case resp.StatusCode >= 300 && resp.StatusCode < 400:
		return nil, stream.Poison(fmt.Errorf("%s: a redirect is not followed", resp.Status))
	case resp.StatusCode == http.StatusAccepted:
		select {
		case data := <-c.completion:
			return compactJSON(data)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	if err := (endpoint.StatusPolicy{Secrets: secrets}).Classify(resp, respBody); err != nil {
		return nil, err
	}
	var result struct {
		Data json.RawMessage `json:"data"`
	}
	if len(respBody) > maxResponseBytes {
		return nil, stream.Poison(fmt.Errorf("the response has more than %d bytes: keep the data in a store, and give its location", maxResponseBytes))
	}
	if err := json.Unmarshal(jsonl.Trim(respBody), &result); err != nil || result.Data == nil {
		return nil, fmt.Errorf(`the response is not {"data": …}: %.100q`, secrets.Redact(string(respBody)))
	}
	return compactJSON(result.Data)
}

// compactJSON returns data on a single line.
func compactJSON(data json.RawMessage) ([]byte, error) {
	var line bytes.Buffer
	err := json.Compact(&line, data)
	return line.Bytes(), err
}

// cancelStaleCalls cancels the calls whose jobs have ended, and those whose processors are unreachable, unregistered or
// have a new URL. It reports whether any call is active.
func (ps *Processors) cancelStaleCalls(s *state.State) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, c := range ps.calls {
		// OpenAt looks up an unfinished job by its number, and returns nil if the job has ended.
		if p, _ := s.Pipeline(c.pipeline); p.Jobs.OpenAt(c.jobNumber) == nil {
			c.cancel(errJobHasEnded)
		}
		if c.processor.Name == "" { // no processor has been picked yet
			continue
		}
		i, registered := slices.BinarySearchFunc(s.Processors, c.processor, state.Processor.Compare)
		if !registered || s.Processors[i].AwayMS > 0 || s.Processors[i].URL != c.processor.URL {
			c.cancel(errUnreachable)
		}
	}
	return len(ps.calls) > 0
}
