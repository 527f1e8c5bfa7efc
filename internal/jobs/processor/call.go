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

	"weir/consensus"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/connector/endpoint"
	"weir/internal/jobs"
	"weir/internal/urltemplate"
	"weir/stream"
	"weir/topology"
)

const (
	// lookEvery is how often the calls are compared with the log.
	lookEvery = 250 * time.Millisecond
	// again is the pause after a processor could not be reached.
	again = 100 * time.Millisecond
	// failedKept is how long another processor is preferred to one that failed.
	failedKept = 5 * time.Second
	// dataBytesMax is the longest answer of a processor, in bytes.
	dataBytesMax = consensus.JobBytesMax + 1<<10
)

// item is what POST /process gets, and POST /complete.
type item struct {
	Action string          `json:"action_id" required:"false"`
	Job    string          `json:"job" required:"false"` // the name of the processor
	Data   json.RawMessage `json:"data"`
	Token  string          `json:"token"` // of this call
}

// call is the work on a record. It ends when its job does, or when its processor is away.
type call struct {
	pipeline  string
	number    uint64              // of its job
	processor consensus.Processor // zero: none is chosen yet
	cancel    context.CancelCauseFunc
	data      chan json.RawMessage // from POST /complete; length 1: nobody may wait yet
}

var (
	errURL   = errors.New("its URL cannot be used")
	errEnded = errors.New("the action has ended")
	errAway  = errors.New("it does not answer GET /meta any more")
)

// Handler returns the handler of a role of a pipeline: it posts records to the processors that the role names.
func (ps *Processors) Handler(p topology.Pipeline, r topology.Role) stream.Handler {
	var judge endpoint.BlameTracker
	return stream.Each(func(ctx context.Context, rec stream.Record, em stream.Emitter) error {
		request := judge.Start(rec.ID, "")
		data, err := ps.process(ctx, p.Name, r.Processor, &rec)
		if errors.Is(err, errEnded) {
			return nil
		}
		if err = judge.Finish(request, rec.Attempt >= stream.AttemptsDefault, err); err != nil {
			return err
		}
		return em.Emit(ctx, stream.Out{Body: data, Header: rec.Header})
	})
}

// process has a processor work on a record. It waits while none of that name is there.
func (ps *Processors) process(ctx context.Context, pipeline, name string, r *stream.Record) ([]byte, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	c := &call{pipeline: pipeline, number: jobs.NumberOf(r), cancel: cancel, data: make(chan json.RawMessage, 1)}
	token := string(ps.cfg.Self) + "." + rand.Text()
	ps.mu.Lock()
	ps.calls[token] = c
	ps.mu.Unlock()
	wait.Notify(ps.called)
	defer func() {
		ps.mu.Lock()
		defer ps.mu.Unlock()
		delete(ps.calls, token)
	}()
	p, err := ps.pick(ctx, c, name)
	if err != nil {
		return nil, err
	}
	began := time.Now()
	data, err := ps.post(ctx, p, c, item{r.Header[jobs.HeaderJob], name, r.Body, token})
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	f := ps.of(keyOf(p))
	f.calls--
	if errors.Is(err, errEnded) {
		return nil, err
	}
	if err != nil {
		f.failed = time.Now()
		return nil, fmt.Errorf("processor %s at %s: %w", p.ID, urltemplate.Redact(p.URL), err)
	}
	f.items++
	f.took += time.Since(began)
	return data, nil
}

// pick waits for a processor, and takes the one with the fewest calls.
func (ps *Processors) pick(ctx context.Context, c *call, name string) (consensus.Processor, error) {
	var there []consensus.Processor
	if err := wait.Until(ctx, ps.cfg.Log.Changed, func() bool {
		there = slices.DeleteFunc(slices.Clone(ps.cfg.Log.State().Processors), func(p consensus.Processor) bool {
			return p.Name != name || p.AwayMS > 0
		})
		return len(there) > 0
	}); err != nil {
		return consensus.Processor{}, err
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	c.processor = slices.MinFunc(there, func(a, b consensus.Processor) int {
		f, g := ps.of(keyOf(a)), ps.of(keyOf(b))
		if time.Since(f.failed) < failedKept || time.Since(g.failed) < failedKept {
			return f.failed.Compare(g.failed)
		}
		return cmp.Or(cmp.Compare(f.calls, g.calls), cmp.Compare(f.items, g.items))
	})
	ps.of(keyOf(c.processor)).calls++
	return c.processor, nil
}

// post posts an item to a processor, and returns the new data. If the processor answers 202, the data comes by POST /complete.
func (ps *Processors) post(ctx context.Context, p consensus.Processor, c *call, it item) ([]byte, error) {
	body, err := json.Marshal(it)
	if err != nil {
		return nil, stream.Poison(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, p.URL+"/process", bytes.NewReader(body))
	if err != nil {
		return nil, errURL
	}
	req.Header.Set("Content-Type", "application/json")
	secrets := urltemplate.CollectSecrets(p.URL)
	resp, err := ps.client.Do(req)
	if dial, ok := errors.AsType[*net.OpError](err); ok && dial.Op == "dial" {
		return nil, stream.Retry(again, dial) // the record has not been there
	}
	if err != nil {
		return nil, secrets.RedactError(err)
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(io.LimitReader(resp.Body, dataBytesMax+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read the answer: %w", err)
	case resp.StatusCode >= 300 && resp.StatusCode < 400:
		return nil, stream.Poison(fmt.Errorf("%s: a redirect is not followed", resp.Status))
	case resp.StatusCode == http.StatusAccepted:
		select {
		case data := <-c.data:
			return compact(data)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	if err := (endpoint.StatusPolicy{Secrets: secrets}).Classify(resp, answer); err != nil {
		return nil, err
	}
	var made struct {
		Data json.RawMessage `json:"data"`
	}
	if len(answer) > dataBytesMax {
		return nil, stream.Poison(fmt.Errorf("the answer has more than %d bytes: keep the data in a store, and give its place", dataBytesMax))
	}
	if err := json.Unmarshal(jsonl.Trim(answer), &made); err != nil || made.Data == nil {
		return nil, fmt.Errorf(`the answer is not {"data": …}: %.100q`, secrets.Redact(string(answer)))
	}
	return compact(made.Data)
}

// compact returns JSON in one line.
func compact(data json.RawMessage) ([]byte, error) {
	var line bytes.Buffer
	err := json.Compact(&line, data)
	return line.Bytes(), err
}

// look ends the calls whose jobs have ended, and those whose processors are away. It reports whether there are calls.
func (ps *Processors) look(s *consensus.State) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, c := range ps.calls {
		if p, _ := s.Pipeline(c.pipeline); p.Jobs.OpenAt(c.number) == nil {
			c.cancel(errEnded)
		}
		if c.processor.Name == "" {
			continue
		}
		i, known := slices.BinarySearchFunc(s.Processors, c.processor, consensus.Processor.Compare)
		if !known || s.Processors[i].AwayMS > 0 || s.Processors[i].URL != c.processor.URL {
			c.cancel(errAway)
		}
	}
	return len(ps.calls) > 0
}
