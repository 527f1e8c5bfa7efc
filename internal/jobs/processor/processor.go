// Package processor has the processors of the cluster: HTTP endpoints that register themselves, and do the work of roles.
//
//	POST /register ──> log: which there are ──> one node asks each for GET /meta, every 2 s ──> log: which are away
//	POST /action   ──> a job of the pipeline jobs -> double -> inc -> result ──> POST /process to a processor of the role's name
//
// The log has the processors and the pipelines, so any node takes these calls. All roles of such a pipeline run on one node, its Home.
//
// Run has a goroutine that looks after the calls to processors, and one for each question to a processor. A call to a processor runs in the
// goroutine of the role, and an answer in that of its request.
package processor

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/proposal"
	"weir/node/api"
	"weir/node/peers"
	"weir/topology"
)

// Log is what the package needs of the cluster's log.
type Log interface {
	State() *consensus.State
	Changed() <-chan struct{}
	Await(pipeline, id string) (release func())
	Awaited(pipeline, id string) *consensus.Job
	Propose(context.Context, consensus.Command) error
}

// Jobs is what submits jobs and waits for them.
type Jobs interface {
	Submit(context.Context, api.Submit) (api.Job, error)
	Wait(ctx context.Context, name string) (api.Job, error)
}

// Config is what the processors use of their node.
type Config struct {
	Self  topology.NodeID
	Log   Log
	Jobs  Jobs
	Peers *peers.Peers
	Slog  *slog.Logger
}

// Processors calls the processors of the cluster for a node. Its methods may be called concurrently.
type Processors struct {
	cfg      Config
	client   *http.Client
	proposer proposal.Proposer
	called   chan struct{} // a flag: a call has begun

	mu      sync.Mutex
	figures map[key]*figures // of the processors that this node has called or asked
	calls   map[string]*call // by token
}

// key names a processor.
type key struct{ name, id string }

func keyOf(p consensus.Processor) key { return key{p.Name, p.ID} }

// figures is what this node knows of a processor.
type figures struct {
	calls  int           // now
	failed time.Time     // the last call that did
	items  uint64        // processed
	took   time.Duration // for all items
	asks   bool          // this node asks for its health now
	misses int           // questions without an answer, one after the other
	usage  json.RawMessage
}

const (
	// showWait is how long a request waits until this node sees the change that the leader made.
	showWait = 5 * time.Second
	// connectWait is how long a connection may take to open.
	connectWait = time.Second
	// idleMax is how many idle connections to a processor are kept.
	idleMax = 50
	// headerBytesMax is the longest header of an answer, in bytes.
	headerBytesMax = 16 << 10
)

// New makes the processors of a node. Run looks after them.
func New(cfg Config) *Processors {
	dialer := net.Dialer{Timeout: connectWait}
	return &Processors{
		called: make(chan struct{}, 1),
		cfg:    cfg, figures: make(map[key]*figures), calls: make(map[string]*call),
		proposer: proposal.Proposer{
			Log: cfg.Log, Changed: func() <-chan struct{} { return cfg.Log.Changed() }, Wait: showWait,
			Explain: func(err error) error { return api.Unavailable.Errorf("%v", err) },
		},
		client: &http.Client{
			// With a dialer of its own it speaks HTTP/1.1 only, where a call that is given up takes its connection along. So it needs no pings.
			Transport: &http.Transport{
				DialContext: dialer.DialContext, TLSHandshakeTimeout: connectWait, MaxIdleConnsPerHost: idleMax, IdleConnTimeout: time.Minute,
				MaxResponseHeaderBytes: headerBytesMax,
			},
			// The address that a redirect names has not registered.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
}

// Run asks the processors of this node for their health, and ends the calls that nobody waits for, until ctx is done.
func (ps *Processors) Run(ctx context.Context) error {
	defer ps.client.CloseIdleConnections()
	var group sync.WaitGroup
	defer group.Wait()
	ask, tick := time.Tick(askEvery), time.Tick(lookEvery)
	for {
		changed := ps.cfg.Log.Changed()
		s := ps.cfg.Log.State()
		look, called := tick, ps.called
		if ps.look(s) {
			called = nil
		} else {
			look = nil
		}
		select {
		case <-changed:
		case <-called:
		case <-look:
		case <-ask:
			ps.forget(s)
			for _, p := range s.Processors {
				if p.Node == ps.cfg.Self && ps.mayAsk(p) {
					group.Go(func() { ps.ask(ctx, p) }) // ended by askWait
				}
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// of returns the figures of a processor. The caller holds mu.
func (ps *Processors) of(k key) *figures {
	f := ps.figures[k]
	if f == nil {
		f = new(figures)
		ps.figures[k] = f
	}
	return f
}

// forget drops the figures of processors that the log does not have, and that nothing uses.
func (ps *Processors) forget(s *consensus.State) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.figures, func(k key, f *figures) bool {
		return f.calls == 0 && !f.asks && !slices.ContainsFunc(s.Processors, func(p consensus.Processor) bool { return keyOf(p) == k })
	})
}

// Routes adds the calls over HTTP to the table.
func (ps *Processors) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /register", "Register a processor", ps.register)
	api.Add(t, api.RightSubmit, "POST /action", "Pass data through a list of processors, in order", ps.act)
	api.Add(t, api.RightSubmit, "POST /complete", "Complete a step that a processor answered with 202", ps.complete)
	api.Add(t, api.RightLook, "GET /meta", "List processors", ps.meta)
	api.Add(t, api.RightAdmin, "DELETE /v1/processors/{name}/{id}", "Unregister a processor", ps.unregister)
}

// Answers are the calls of peers.
func (ps *Processors) Answers() map[string]peers.Answer {
	return map[string]peers.Answer{"processor/complete": peers.Once(ps.completed), "processor/figures": peers.Once(ps.ownFigures)}
}
