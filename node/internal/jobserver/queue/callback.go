package queue

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net/http"
	neturl "net/url"
	"slices"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/internal/base/dialerror"
	"weir/internal/base/wait"
	"weir/internal/worker/endpoint"
	"weir/node/internal/jobserver/processor"
	"weir/node/internal/proposal"
	"weir/topology"
)

const (
	// maxCallbacks and maxCallbacksPerHost limit the concurrent requests, in total and to one host. A delivery that is
	// waiting for its next attempt does not count.
	maxCallbacks, maxCallbacksPerHost = 1024, 64
	// maxCallbackAttempts is the number of attempts after which a delivery is abandoned. They span about four minutes.
	maxCallbackAttempts = 8
	// callbackRetryDelay is the pause after the first attempt. It doubles after each further one.
	callbackRetryDelay = 2 * time.Second
	// callbackTimeout bounds one attempt.
	callbackTimeout = 10 * time.Second
	// callbackScanInterval is how often the leader scans for ended jobs with pending callbacks.
	callbackScanInterval = 250 * time.Millisecond
)

// callbackLog is the part of the cluster's Raft log that Callbacks uses. The embedded interface proposes commands, and
// returns the State: the result of applying the log, which includes all jobs.
type callbackLog interface {
	proposal.Log
	IsLeader() bool
	// Moved returns a channel that is closed on the next change of the State, including changes to jobs.
	Moved() <-chan struct{}
}

// Callbacks delivers webhooks: it posts each ended job to the callback URL that its submitter gave. A delivery consists
// of all attempts to post one job. Its outcome is a short text: the HTTP status, or the reason for giving up.
//
//  1. The leader scans the State for ended jobs whose callbacks have no outcome.
//  2. It starts a goroutine for each, which posts the job with retries.
//  3. It commits the outcome to the log, after which the State no longer has to retain the job.
//
// Delivery is at least once, because a new leader starts over with every callback that has no committed outcome. The
// limits on jobs in the State bound the number of goroutines.
type Callbacks struct {
	raftLog      callbackLog
	logger       *slog.Logger
	client       *http.Client
	semaphore    chan struct{} // capacity maxCallbacks
	outcomeReady chan struct{} // wakes Run when a delivery finishes

	mu         sync.Mutex               // guards the fields below
	deliveries map[deliveryKey]string   // outcomes that are not committed yet; "" while in progress
	hosts      map[string]*callbackHost // hosts with deliveries in progress
}

// deliveryKey identifies a job, and so its delivery. It includes the log index at which the pipeline was created,
// because a recreated pipeline reuses job numbers.
type deliveryKey struct {
	pipeline             string
	createdIndex, number uint64
}

// callbackHost limits the concurrent requests to one host.
type callbackHost struct {
	name      string
	semaphore chan struct{} // capacity maxCallbacksPerHost
	pending   int           // deliveries in progress; guarded by Callbacks.mu
}

// NewCallbacks returns the Callbacks of a node. The caller must call Run.
func NewCallbacks(raftLog callbackLog, logger *slog.Logger) *Callbacks {
	return &Callbacks{
		raftLog: raftLog, logger: logger, semaphore: make(chan struct{}, maxCallbacks), outcomeReady: make(chan struct{}, 1),
		deliveries: make(map[deliveryKey]string), hosts: make(map[string]*callbackHost),
		client: &http.Client{
			Transport: endpoint.NewTransport(callbackTimeout), Timeout: callbackTimeout,
			// Do not follow redirects, which would drop the request body.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
}

// Run starts deliveries while this node is the leader, and commits their outcomes. It returns when ctx is done.
func (cs *Callbacks) Run(ctx context.Context) error {
	var posts sync.WaitGroup
	defer cs.client.CloseIdleConnections()
	defer posts.Wait()
	for tick := time.Tick(callbackScanInterval); ; {
		if changed := cs.raftLog.Moved(); !cs.hasWork() {
			_ = wait.For(ctx, changed)
		}
		select {
		case <-tick:
		case <-cs.outcomeReady:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		cs.mu.Lock()
		// The scan below removes each delivery from this copy when it finds the matching job with a pending callback.
		unmatched := maps.Clone(cs.deliveries)
		cs.mu.Unlock()
		isLeader := cs.raftLog.IsLeader()
		if !isLeader && len(unmatched) == 0 {
			continue
		}
		for _, p := range cs.raftLog.State().Pipelines {
			var updates []state.JobUpdate        // job updates; the field Called of each holds the outcome of the job's callback
			for job := range p.Jobs.Uncalled() { // ended jobs whose callbacks are pending
				key := deliveryKey{p.Name, p.Created, job.Number}
				switch outcome, started := unmatched[key]; {
				case outcome != "":
					updates = append(updates, state.JobUpdate{Number: job.Number, Called: outcome})
				case !started && isLeader:
					// Pass only the pipeline's definition, or a slow delivery would keep all of the pipeline's jobs in memory.
					host, p := cs.startDelivery(key, job), p.Pipeline
					posts.Go(func() { cs.finishDelivery(key, host, cs.deliver(ctx, host, p, job)) }) // bounded by ctx and maxCallbackAttempts
				}
				delete(unmatched, key)
			}
			cs.proposeOutcomes(ctx, p.Name, updates)
		}
		cs.mu.Lock()
		// A finished delivery that is still unmatched can be dropped: its outcome is committed, or its job is gone.
		maps.DeleteFunc(cs.deliveries, func(key deliveryKey, _ string) bool { return unmatched[key] != "" })
		cs.mu.Unlock()
	}
}

// hasWork reports whether any job has a pending callback, or this node still tracks a delivery.
func (cs *Callbacks) hasWork() bool {
	for _, p := range cs.raftLog.State().Pipelines {
		for range p.Jobs.Uncalled() {
			return true
		}
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.deliveries) > 0
}

// proposeOutcomes commits the outcomes of callbacks to the log. After an error, the next scan proposes the rest again.
func (cs *Callbacks) proposeOutcomes(ctx context.Context, pipeline string, updates []state.JobUpdate) {
	for batch := range slices.Chunk(updates, state.JobUpdatesMax) {
		if err := cs.raftLog.Propose(ctx, state.UpdateJobs(pipeline, batch...)); err != nil {
			cs.logger.Debug("outcomes of callbacks not proposed, trying again", "pipeline", pipeline, "err", err)
			return
		}
	}
}

// startDelivery records that a job's delivery is in progress, and returns the limiter for its host.
func (cs *Callbacks) startDelivery(key deliveryKey, job *state.Job) *callbackHost {
	name := "" // stays empty for an invalid URL, which postOnce reports
	if u, err := neturl.Parse(job.Callback); err == nil {
		name = u.Host
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.hosts[name] == nil {
		cs.hosts[name] = &callbackHost{name: name, semaphore: make(chan struct{}, maxCallbacksPerHost)}
	}
	cs.deliveries[key] = ""
	cs.hosts[name].pending++
	return cs.hosts[name]
}

// finishDelivery records the outcome of a delivery, and wakes Run to commit it.
func (cs *Callbacks) finishDelivery(key deliveryKey, host *callbackHost, outcome string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.deliveries[key] = outcome
	if host.pending--; host.pending == 0 {
		delete(cs.hosts, host.name)
	}
	wait.Notify(cs.outcomeReady)
}

// deliver posts a job until the receiver accepts it or the attempts are used up, and returns the outcome to store. It
// returns "" if ctx is done first, in which case the next leader starts over.
func (cs *Callbacks) deliver(ctx context.Context, host *callbackHost, p topology.Pipeline, job *state.Job) string {
	var payload any = toAPIJob(p.Name, job, true) // true: with the document and the result
	// A processor is an HTTP worker that registers itself with weir. The jobs of a pipeline with processors are submitted
	// through a separate API, POST /action, whose clients expect another payload.
	if p.HasProcessors() {
		payload = processor.OutcomeOf(p, job)
	}
	body, err := json.Marshal(payload)
	if err != nil {
		return truncateOutcome("it cannot be posted: " + err.Error())
	}
	for attempt, delay := 1, callbackRetryDelay; ; attempt, delay = attempt+1, 2*delay {
		status, delivered := cs.postLimited(ctx, host, job.Callback, body)
		switch {
		case delivered:
			return status
		case ctx.Err() != nil:
			return ""
		case attempt == maxCallbackAttempts:
			cs.logger.Warn("giving up on a callback", "pipeline", p.Name, "job", job.ID, "err", status)
			return fmt.Sprintf("given up after %d tries: %s", attempt, status)
		}
		_ = wait.Sleep(ctx, delay) // the next iteration checks ctx
	}
}

// postLimited calls postOnce while it holds a semaphore slot of the host and one of this node.
func (cs *Callbacks) postLimited(ctx context.Context, host *callbackHost, url string, body []byte) (status string, delivered bool) {
	for _, sem := range []chan struct{}{host.semaphore, cs.semaphore} {
		if wait.Acquire(ctx, sem) != nil {
			return "", false
		}
		defer func() { <-sem }()
	}
	return postOnce(ctx, cs.client, url, body)
}

// postOnce makes one delivery attempt. It returns the HTTP status or the error text, and whether the status was 2xx.
func postOnce(ctx context.Context, client *http.Client, url string, body []byte) (status string, delivered bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return "the URL cannot be used", false
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		if urlErr, ok := errors.AsType[*neturl.Error](err); ok {
			err = urlErr.Err // omit the URL, which may contain a password
		}
		return truncateOutcome(dialerror.AdviseOnTrust(err).Error()), false
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10) // drain the body, so that the connection can be reused
	return truncateOutcome(resp.Status), resp.StatusCode/100 == 2
}

// truncateOutcome shortens a text that will be stored in the log.
func truncateOutcome(s string) string { return s[:min(len(s), 200)] }
