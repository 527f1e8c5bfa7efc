// Package admin implements the operations behind a node's HTTP API, which inspect or change the cluster. A client may
// send a request to any node. That node reads its copy of the replicated state, proposes changes to the Raft log, and
// queries its peers for whatever only they know. Each operation runs in the goroutine of the HTTP request, or of the RPC
// from a peer, that asked for it.
package admin

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/recent"
	"weir/internal/cluster/logbuffer"
	"weir/internal/jobs"
	"weir/node/api"
	"weir/node/internal/jobserver/queue"
	"weir/node/internal/letters"
	"weir/node/internal/peers"
	"weir/node/internal/proposal"
	"weir/node/internal/report"
	"weir/node/internal/runner"
	"weir/stream/datapath"
	"weir/topology"
)

// Config holds the parts of a node that an Admin depends on.
type Config struct {
	Self      topology.Node
	Version   string // version of the weir binary
	DataDir   string // empty if the node has no data directory
	NoRelay   bool   // the node forwards no packets for other nodes
	Simulated bool   // the node runs in a simulation, so the host's CPU stats do not describe it
	// Expects is set if the node was started with --expect N. Such a node waits until N nodes are present, and then creates a
	// cluster with them.
	Expects   bool
	Consensus *consensus.Consensus
	Gossip    *gossip.Gossip
	Peers     *peers.Peers
	Runner    *runner.Runner
	Letters   *letters.Letters  // the dead letter service
	Budget    *datapath.Budget  // the memory budget for records in flight
	LogBuffer *logbuffer.Buffer // buffer of recent log lines; if nil, `weir logs` shows nothing from this node
	// Leave makes the node finish its work and leave the cluster. It returns immediately.
	Leave func()
	// Paths returns the network stats, such as round-trip time and loss, for each peer that this node has links to.
	Paths func() map[topology.NodeID]report.Path
	// Slack returns the timeout margin: extra time to add to the timeouts of requests to peers.
	Slack func() time.Duration
	Log   *slog.Logger

	// Supervised is set if "weir run" or "weir up" started the node. That command reports the failure of its pipeline,
	// so the node does not log it.
	Supervised bool

	// ClusterName returns the current name of the cluster. The name is derived from the cluster's secret, so it changes when
	// the secret is rotated.
	ClusterName func() string

	// Voters is the number of voters that the cluster should have.
	Voters int
	// ClusterReplaced returns an error that explains why the node's cluster no longer exists, or nil if there is no
	// sign of that. The field may be nil.
	ClusterReplaced func() error
}

// Admin serves the administrative requests of clients and peers on one node. It changes pipelines and nodes itself, and
// delegates jobs, monitoring, recovery, events, log streaming and tokens to its components. Its methods may be called
// concurrently.
type Admin struct {
	cfg         Config
	proposer    proposal.Proposer
	jobs        *queue.Manager
	monitor     *monitor
	recovery    *quorumRecovery
	events      *eventLog
	tailer      tailer // streams records and log lines to clients
	tokens      tokenStore
	pollBatcher surveyBatcher // lets concurrent checks of whether a role's input has ended share one poll of all nodes
	trialLoads  sync.Map      // *loadRequest -> context.CancelFunc, for each loadCall that this node is serving
}

// New returns the Admin of a node.
func New(cfg Config) *Admin {
	proposer, m := proposal.New(cfg.Consensus, cfg.Gossip), &monitor{cfg: &cfg}
	r := &quorumRecovery{cfg: &cfg, pollNodes: m.pollNodes}
	m.recovering = &r.running
	return &Admin{
		cfg: cfg, proposer: proposer, monitor: m, recovery: r, tailer: tailer{&cfg}, tokens: tokenStore{proposer},
		jobs:   queue.New(cfg.Self.ID, cfg.Consensus, cfg.Gossip, cfg.Peers, func() []jobs.Work { return cfg.Runner.Jobs.All() }),
		events: &eventLog{self: cfg.Self, raft: cfg.Consensus, events: recent.New[api.Event](maxEvents)},
	}
}

// PeerHandlers returns the handlers for RPCs from other nodes, keyed by RPC name. peers.Answer is the type of such a handler.
func (a *Admin) PeerHandlers() map[string]peers.Answer {
	// peers.Once turns a function that returns one response into a handler. The other handlers may stream several responses.
	//
	// Some RPC names say little: "end" waits for this node to exit, "digests" asks for the hashes of a pipeline's program
	// files, "quiesce" asks which records of a paused pipeline are still in flight, and "forget" deletes a pipeline's earlier
	// output, for weir apply --from-start.
	handlers := map[string]peers.Answer{
		"status": a.monitor.handleStatus, "sample": peers.Once(a.monitor.handleSample), "node": peers.Once(a.monitor.handleNodeDetail),
		"state": a.recovery.handleState, "drain": a.handleDrain, "end": a.handleAwaitExit, "peek": a.tailer.handlePeek, "logs": a.tailer.handleLogs,
		"jobs/work": peers.Once(a.jobs.HandleWorkQuery), "digests": peers.Once(a.handleDigests), kindHealth: peers.Once(a.events.handleHealth),
		"quiesce": peers.Once(a.handleQuiesce), "forget": peers.Once(a.handleReset), "inspect": peers.Once(a.handleInspect),
		"audit": peers.Once(a.handleAudit), endInputCall: peers.Once(a.handleEndInput), endedReportsCall: peers.Once(a.monitor.handleEndedReports),
	}
	handlers[loadCall], handlers[cancelLoadsCall] = peers.Once(a.handleLoad), peers.Once(a.handleCancelLoads)
	maps.Copy(handlers, a.cfg.Letters.PeerHandlers())
	return handlers
}

// Submit submits a job, which is one document for a pipeline to process. When Submit returns without an error, the job
// is committed to the Raft log. The error is api.ErrBusy if the pipeline's queue is full. After any other error the job
// may have been committed anyway, so retry with the same ID.
func (a *Admin) Submit(ctx context.Context, j api.Submit) (api.Job, error) {
	return a.jobs.Submit(ctx, j)
}

// SubmitAll submits several jobs and preserves their order. It returns a job or an error for each.
func (a *Admin) SubmitAll(ctx context.Context, batch []api.Submit) ([]api.Job, []error) {
	return a.jobs.SubmitAll(ctx, batch)
}

// Wait blocks until the job named "ID" or "PIPELINE/ID" has ended, and returns it. If ctx is done first, Wait returns
// the job in its current state together with the context's cause.
func (a *Admin) Wait(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Wait(ctx, name)
}

// Retry runs the job named "ID" or "PIPELINE/ID" again after it has ended. If the job is instead scheduled for a later
// time, Retry makes it due immediately.
func (a *Admin) Retry(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Retry(ctx, name)
}

// Cancel cancels the job named "ID" or "PIPELINE/ID". Any result that arrives for it later is dropped.
func (a *Admin) Cancel(ctx context.Context, name string) (api.Job, error) {
	return a.jobs.Cancel(ctx, name)
}

// CallBack runs the delivery of job callbacks: it POSTs each ended job to the URL that was submitted with it. It
// returns when ctx is done, and is only active while this node is the Raft leader. After a change of leader, a job may
// be posted twice.
func (a *Admin) CallBack(ctx context.Context) error {
	return queue.NewCallbacks(a.cfg.Consensus, a.cfg.Log).Run(ctx)
}

// Status returns the status of the entire cluster. A node that does not respond within a second is represented by its
// last report.
func (a *Admin) Status(ctx context.Context) (api.Status, error) { return a.monitor.clusterStatus(ctx) }

// Reports requests a report from each of the given nodes concurrently, and returns those that arrive within a second.
func (a *Admin) Reports(ctx context.Context, ids []topology.NodeID) map[topology.NodeID]report.Node {
	return a.monitor.fetchReports(ctx, ids, reportRequest{})
}

// Why finds the bottleneck of a pipeline, or of every pipeline if the name is empty. It samples all nodes for half a
// second.
func (a *Admin) Why(ctx context.Context, pipeline string) (api.Why, error) {
	return a.monitor.findBottlenecks(ctx, pipeline)
}

// Recover starts a new Raft log on this node after a majority of the voters has been lost permanently. If req does not
// name the cluster, Recover is a dry run that only lists the surviving nodes. It fails while the voters can still elect
// a leader.
func (a *Admin) Recover(ctx context.Context, req api.Recover) (api.Recovery, error) {
	return a.recovery.run(ctx, req)
}

// WatchEvents records the events for `weir events` until ctx is done. They cover all changes of the replicated state,
// starting from initial, and the unhealthy nodes that this node's senders detect. It also logs failed pipelines.
func (a *Admin) WatchEvents(ctx context.Context, initial *state.State) error {
	var group sync.WaitGroup
	defer group.Wait()
	group.Go(func() { a.broadcastHealth(ctx) }) // stops when ctx is done
	group.Go(func() { a.logFailures(ctx) })     // stops when ctx is done
	return a.events.watchState(ctx, initial)
}

// TokenOf returns the API token with the given secret, even if it has expired. To resist timing attacks, its running
// time does not depend on the secret.
func (a *Admin) TokenOf(secret string) (found api.Token, ok bool) {
	return a.tokens.findBySecret(secret)
}
