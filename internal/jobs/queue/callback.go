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

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector/endpoint"
	"weir/internal/jobs/processor"
	"weir/internal/proposal"
	"weir/topology"
)

const (
	// callbacksMax is how many jobs are being posted at once, and hostCallbacksMax how many of them to one host. A job that waits for
	// its next try has no place.
	callbacksMax, hostCallbacksMax = 1024, 64
	// callbackTries is how often a job is posted before its callback is given up: for some four minutes.
	callbackTries = 8
	// callbackPause is the pause after the first try. Each pause is twice as long as the one before.
	callbackPause = 2 * time.Second
	// callbackWait is how long one answer may take.
	callbackWait = 10 * time.Second
	// callbackLook is how often the leader looks for jobs that have ended.
	callbackLook = 250 * time.Millisecond
)

// callbackLog is what callbacks need of the cluster's log.
type callbackLog interface {
	proposal.Log
	IsLeader() bool
	Moved() <-chan struct{}
}

// Callbacks posts jobs. Each job has a goroutine until it has had its tries, so the limits of the State bound their number.
type Callbacks struct {
	log    callbackLog
	slog   *slog.Logger
	client *http.Client
	places chan struct{} // a semaphore
	some   chan struct{} // a flag: there are outcomes

	mu    sync.Mutex
	begun map[attempt]string       // the outcome of each, until the State has it; "" = there is none yet
	hosts map[string]*callbackHost // those that have jobs without an outcome
}

// attempt names an attempt of a job. A pipeline that is made again gives the same numbers to other jobs.
type attempt struct {
	pipeline        string
	created, number uint64
}

type callbackHost struct {
	name   string
	places chan struct{} // a semaphore
	jobs   int
}

// NewCallbacks makes the Callbacks of a node.
func NewCallbacks(log callbackLog, slog *slog.Logger) *Callbacks {
	return &Callbacks{
		log: log, slog: slog, places: make(chan struct{}, callbacksMax), some: make(chan struct{}, 1),
		begun: make(map[attempt]string), hosts: make(map[string]*callbackHost),
		client: &http.Client{
			Transport: endpoint.NewTransport(callbackWait), Timeout: callbackWait,
			// No redirect is followed, as it would lose the body.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
}

// Run posts ended jobs while this node leads, until ctx is done.
func (cs *Callbacks) Run(ctx context.Context) error {
	var posts sync.WaitGroup
	defer cs.client.CloseIdleConnections()
	defer posts.Wait()
	for look := time.Tick(callbackLook); ; {
		if moved := cs.log.Moved(); !cs.due() {
			_ = wait.For(ctx, moved)
		}
		select {
		case <-look:
		case <-cs.some:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		cs.mu.Lock()
		outcomes := maps.Clone(cs.begun)
		cs.mu.Unlock()
		leads := cs.log.IsLeader()
		if !leads && len(outcomes) == 0 {
			continue
		}
		for _, p := range cs.log.State().Pipelines {
			var news []consensus.News
			for job := range p.Jobs.Uncalled() {
				key := attempt{p.Name, p.Created, job.Number}
				switch called, begun := outcomes[key]; {
				case called != "":
					news = append(news, consensus.News{Number: job.Number, Called: called})
				case !begun && leads:
					host, p := cs.begin(key, job), p.Pipeline                         // without its jobs, which a slow callback would keep in memory
					posts.Go(func() { cs.end(key, host, cs.try(ctx, host, p, job)) }) // ended by ctx, or callbackTries
				}
				delete(outcomes, key)
			}
			cs.tell(ctx, p.Name, news)
		}
		cs.mu.Lock()
		maps.DeleteFunc(cs.begun, func(key attempt, _ string) bool { return outcomes[key] != "" }) // the State awaits them no more
		cs.mu.Unlock()
	}
}

// due reports whether a job awaits its callback, or one has begun here.
func (cs *Callbacks) due() bool {
	for _, p := range cs.log.State().Pipelines {
		for range p.Jobs.Uncalled() {
			return true
		}
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return len(cs.begun) > 0
}

// tell brings outcomes to the log. The next look finds those that the log has not taken.
func (cs *Callbacks) tell(ctx context.Context, pipeline string, news []consensus.News) {
	for some := range slices.Chunk(news, consensus.NewsMax) {
		if err := cs.log.Propose(ctx, consensus.Tell(pipeline, some...)); err != nil {
			cs.slog.Debug("outcomes of callbacks not proposed, trying again", "pipeline", pipeline, "err", err)
			return
		}
	}
}

// begin notes that a job is being posted, and returns its host.
func (cs *Callbacks) begin(key attempt, job *consensus.Job) *callbackHost {
	name := "" // where the URL cannot be used, which post reports
	if u, err := neturl.Parse(job.Callback); err == nil {
		name = u.Host
	}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.hosts[name] == nil {
		cs.hosts[name] = &callbackHost{name: name, places: make(chan struct{}, hostCallbacksMax)}
	}
	cs.begun[key] = ""
	cs.hosts[name].jobs++
	return cs.hosts[name]
}

// end notes the outcome of a job.
func (cs *Callbacks) end(key attempt, host *callbackHost, called string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	cs.begun[key] = called
	if host.jobs--; host.jobs == 0 {
		delete(cs.hosts, host.name)
	}
	wait.Notify(cs.some)
}

// try posts a job until the URL takes it, and returns the outcome; "": ctx is done, and the next leader begins anew.
func (cs *Callbacks) try(ctx context.Context, host *callbackHost, p topology.Pipeline, job *consensus.Job) string {
	var end any = jobOf(p.Name, job, true)
	if p.HasProcessors() {
		end = processor.OutcomeOf(p, job)
	}
	body, err := json.Marshal(end)
	if err != nil {
		return cutText("it cannot be posted: " + err.Error())
	}
	for try, pause := 1, callbackPause; ; try, pause = try+1, 2*pause {
		called, taken := cs.postInTurn(ctx, host, job.Callback, body)
		switch {
		case taken:
			return called
		case ctx.Err() != nil:
			return ""
		case try == callbackTries:
			cs.slog.Warn("a callback is given up", "pipeline", p.Name, "job", job.ID, "err", called)
			return fmt.Sprintf("given up after %d tries: %s", try, called)
		}
		_ = wait.Sleep(ctx, pause) // the next round sees the end of ctx
	}
}

// postInTurn is post, as soon as the host and this node have a place.
func (cs *Callbacks) postInTurn(ctx context.Context, host *callbackHost, url string, body []byte) (answer string, taken bool) {
	for _, places := range []chan struct{}{host.places, cs.places} {
		if wait.Acquire(ctx, places) != nil {
			return "", false
		}
		defer func() { <-places }()
	}
	return post(ctx, cs.client, url, body)
}

// post posts a job once. It returns the answer, and whether the URL took the job.
func post(ctx context.Context, client *http.Client, url string, body []byte) (answer string, taken bool) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
	if err != nil {
		return "the URL cannot be used", false
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := client.Do(req)
	if err != nil {
		if of, ok := errors.AsType[*neturl.Error](err); ok {
			err = of.Err // without the URL, which may have a password
		}
		return cutText(err.Error()), false
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10) // so that the connection can be used again
	return cutText(resp.Status), resp.StatusCode/100 == 2
}

// cutText returns the beginning of a text that is kept in the log.
func cutText(s string) string { return s[:min(len(s), 200)] }
