// Package processor lets external HTTP workers, called processors, do the work of pipeline roles. A processor registers
// itself under a name. A client then submits an action, which passes a document through a list of such names.
//
//  1. A processor sends POST /register, and is added to a registry in the cluster's Raft log.
//  2. One node checks its health by sending it GET /meta every 2 s, and records in the log whether it is reachable.
//  3. A client sends POST /action with a list of names, such as a and b. The action becomes a job in a pipeline that has
//     a role for each name: jobs -> a -> b -> result.
//  4. Each of those roles calls a processor of its name with POST /process.
//
// The registry and the pipelines are in the Raft log, so any node can serve these requests. All roles of such a pipeline
// run on a single node, which the pipeline's field PinnedNode names.
//
// Run watches the calls to processors that are in progress, and starts a goroutine for each health check. A call runs in
// the goroutine of its role, and an API handler runs in the goroutine of its request.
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

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/proposal"
	"weir/topology"
)

// Log is the part of the cluster's Raft log that this package uses.
type Log interface {
	State() *state.State
	Changed() <-chan struct{}
	// Await makes the node retain the outcome of a job until release is called. Awaited returns that outcome.
	Await(pipeline, id string) (release func())
	Awaited(pipeline, id string) *state.Job
	Propose(context.Context, state.Command) error
}

// Jobs submits jobs and waits for them to end.
type Jobs interface {
	Submit(context.Context, api.Submit) (api.Job, error)
	Wait(ctx context.Context, name string) (api.Job, error)
}

// Config holds the services of the node that Processors depends on.
type Config struct {
	Self  topology.NodeID
	Log   Log // the Raft log
	Jobs  Jobs
	Peers *peers.Peers
	Slog  *slog.Logger // for log messages
}

// Processors calls and monitors the cluster's processors on behalf of one node. It is safe for concurrent use.
type Processors struct {
	cfg         Config
	client      *http.Client
	proposer    proposal.Proposer
	callStarted chan struct{} // wakes Run when a call starts

	mu    sync.Mutex                       // guards the fields below
	stats map[processorKey]*processorStats // for the processors that this node has called or checked
	// calls holds the calls in progress, each under a random token. A processor that replies with 202 Accepted sends its
	// result later, with POST /complete, and names the call by that token.
	calls map[string]*activeCall
}

// processorKey identifies a processor.
type processorKey struct{ name, id string }

func keyOf(p state.Processor) processorKey { return processorKey{p.Name, p.ID} }

// processorStats holds what this node has measured about one processor. It is guarded by Processors.mu.
type processorStats struct {
	activeCalls    int
	failedAt       time.Time       // time of the last failed call
	completedCalls uint64          // number of successful calls
	totalTime      time.Duration   // total duration of the successful calls
	checking       bool            // a health check is in progress
	missedChecks   int             // consecutive failed health checks
	usage          json.RawMessage // resource usage that the processor last reported
}

const (
	// visibilityTimeout is how long a request waits for a committed change to appear in this node's State.
	visibilityTimeout = 5 * time.Second
	// connectTimeout bounds the dial, and separately the TLS handshake, of a connection to a processor.
	connectTimeout = time.Second
	// maxIdleConns is the number of idle connections that are kept for each processor host.
	maxIdleConns = 50
	// maxHeaderBytes is the maximum size of a response's headers.
	maxHeaderBytes = 16 << 10
)

// New returns the Processors of a node. The caller must call Run.
func New(cfg Config) *Processors {
	dialer := net.Dialer{Timeout: connectTimeout}
	return &Processors{
		callStarted: make(chan struct{}, 1),
		cfg:         cfg, stats: make(map[processorKey]*processorStats), calls: make(map[string]*activeCall),
		// After a command has committed, the proposer waits up to visibilityTimeout for it to show in this node's State.
		// Explain converts an error of the Raft log to one for API clients.
		proposer: proposal.Proposer{
			Log: cfg.Log, Changed: func() <-chan struct{} { return cfg.Log.Changed() }, Wait: visibilityTimeout,
			Explain: func(err error) error { return api.Unavailable.Errorf("%v", err) },
		},
		client: &http.Client{
			// With a custom dialer, the transport speaks only HTTP/1.1. An abandoned call then closes its connection, so dead
			// connections need not be detected by pings.
			Transport: &http.Transport{
				DialContext: dialer.DialContext, TLSHandshakeTimeout: connectTimeout, MaxIdleConnsPerHost: maxIdleConns, IdleConnTimeout: time.Minute,
				MaxResponseHeaderBytes: maxHeaderBytes,
			},
			// Do not follow redirects, because their target has not registered.
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
	}
}

// Run checks the health of the processors that the registry assigns to this node. It also cancels stale calls: those
// whose job has ended, or whose processor is unreachable, unregistered or has a new URL. It returns when ctx is done.
func (ps *Processors) Run(ctx context.Context) error {
	defer ps.client.CloseIdleConnections()
	var group sync.WaitGroup
	defer group.Wait()
	healthTick, callTick := time.Tick(healthCheckInterval), time.Tick(callCheckInterval)
	for {
		changed := ps.cfg.Log.Changed()
		s := ps.cfg.Log.State()
		// Poll while there are active calls. Otherwise, sleep until one starts.
		checkCalls, callStarted := callTick, ps.callStarted
		if ps.cancelStaleCalls(s) { // true if any call is still in progress
			callStarted = nil
		} else {
			checkCalls = nil
		}
		select {
		case <-changed:
		case <-callStarted:
		case <-checkCalls:
		case <-healthTick:
			ps.pruneStats(s)
			for _, p := range s.Processors {
				if p.Node == ps.cfg.Self && ps.tryStartHealthCheck(p) {
					group.Go(func() { ps.checkHealth(ctx, p) }) // bounded by healthCheckTimeout
				}
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// statsLocked returns the statistics of a processor, and creates them if necessary. The caller must hold ps.mu.
func (ps *Processors) statsLocked(k processorKey) *processorStats {
	stats := ps.stats[k]
	if stats == nil {
		stats = new(processorStats)
		ps.stats[k] = stats
	}
	return stats
}

// pruneStats drops the statistics of unregistered processors that have no call or health check in progress.
func (ps *Processors) pruneStats(s *state.State) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	maps.DeleteFunc(ps.stats, func(k processorKey, stats *processorStats) bool {
		return stats.activeCalls == 0 && !stats.checking && !slices.ContainsFunc(s.Processors, func(p state.Processor) bool { return keyOf(p) == k })
	})
}

// Routes adds the package's HTTP endpoints to the API table, each with the permission (api.Right) that it requires.
// RightLook is the lowest permission, which needs no access token.
func (ps *Processors) Routes(t *api.Table) {
	api.Add(t, api.RightSubmit, "POST /register", "Register a processor", ps.register)
	api.Add(t, api.RightSubmit, "POST /action", "Pass data through a list of processors, in order", ps.submitAction)
	api.Add(t, api.RightSubmit, "POST /complete", "Complete a step that a processor accepted with 202", ps.forwardCompletion)
	api.Add(t, api.RightLook, "GET /meta", "List processors", ps.listProcessors)
	api.Add(t, api.RightAdmin, "DELETE /v1/processors/{name}/{id}", "Unregister a processor", ps.unregister)
}

// PeerHandlers returns the RPC handlers for requests from other nodes, by request name. peers.Once adapts a function to a
// handler that sends a single response.
func (ps *Processors) PeerHandlers() map[string]peers.Answer {
	return map[string]peers.Answer{"processor/complete": peers.Once(ps.deliverCompletion), "processor/figures": peers.Once(ps.localStats)}
}
