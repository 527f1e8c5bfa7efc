// Package runner runs a node's share of all pipelines: its roles, and the links that start at them.
//
// The runner keeps making what runs on the node match what should run. Its input is the cluster state
// (state.State), which is the result of applying the Raft log. For each new state, such as the one after
// "weir apply", Runner.reconcile starts and stops roles, and opens and drains links. In this package "the log" always
// means the Raft log.
//
// A running role leaves the reading of its tap to package taps, and the work on each link to package links. The files
// here are grouped by prefix:
//
//	role_*    starting, reconfiguring and stopping one role
//	sink*     running a sink, and deciding whether its file starts empty
//	health_*  moving work away from unhealthy nodes
//	drain*    graceful shutdown
//	halt*     finishing the calls of slow roles when a run is stopped or fails
//	report*   status reports
package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/internal/jobs/admit"
	"weir/internal/record/replayorder"
	"weir/internal/roleconfig"
	"weir/internal/ship/largefile"
	"weir/internal/state/cachestore"
	"weir/internal/state/shardhost"
	"weir/node/internal/checkpoint"
	"weir/node/internal/inject"
	"weir/node/internal/links"
	"weir/node/internal/quiesce"
	"weir/node/internal/taps"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

// minProposalDelay and maxProposalDelay bound the backoff between two proposals to the Raft log.
const minProposalDelay, maxProposalDelay = 100 * time.Millisecond, 5 * time.Second

// Config holds what a Runner needs from its node.
type Config struct {
	Self      topology.Node
	Taps      taps.NodeConfig
	Roles     []roleconfig.Role
	Consensus *consensus.Consensus
	Links     *links.Opener
	Stores    *shardhost.Host  // hosts the shards of roles with state
	Budget    *datapath.Budget // limits the memory of the records in flight on this node
	// Files gives roles access to files that travel by reference.
	Files *largefile.Service
	// Slack returns how much to add to timeouts, because the machine is overloaded and schedules this process late.
	Slack func() time.Duration
	// Layout is called with each newly computed layout, which is the set of links that this node takes part in.
	Layout func(epoch uint64, layout topology.Layout)
	// LacksTypedValues reports whether some node of the cluster lacks gossip.TypedValues. It may be nil.
	LacksTypedValues func() bool
	// StoresDeadLetters enables dead letters. Without it, a record that a role cannot handle fails its pipeline.
	StoresDeadLetters bool
	MaxDead           *uint64 // the limit of --max-dead, or nil; see dead_limit.go
	// PositionsFile and OwnPipeline are set on a pipeline's caller, and on a node that takes over from another subcommand.
	// OwnPipeline names the pipeline, and the file stores its read positions. Without the file, only the Raft log has them.
	PositionsFile, OwnPipeline string
	// ResponseCache stores the response caches (for `remember`) and the output journals of roles.
	ResponseCache *cachestore.Service
	// AskLoads asks other nodes how busy the roles of a pipeline are there. It omits the nodes that take longer than wait to
	// respond.
	AskLoads func(ctx context.Context, nodes []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID][]admit.Load
	// Exec builds a role whose shell command is stored in the Raft log. If it is nil, the node runs no such commands.
	Exec func(topology.Pipeline, topology.Role) (roleconfig.Role, error)
	// Receive fetches the files of a shipped role, which may take a long time, and returns a function that builds the role.
	// The files remain until release is called. If Receive is nil, the node runs no shipped roles.
	Receive func(context.Context, topology.Pipeline, topology.Role) (maker Maker, release func(), err error)
	// CheckLoad returns why a version of a shipped role cannot start or load on this node. It is set together with Receive.
	CheckLoad func(context.Context, topology.Pipeline, topology.Role) error
	// Process builds a role of a pipeline whose roles all run on this one node, the pipeline's PinnedNode.
	Process func(topology.Pipeline, topology.Role) (roleconfig.Role, error)
	Hooks   *datapath.Hooks // for the simulator; may be nil
	Log     *slog.Logger
}

// DeadLetters is what roles need from the node's dead-letter service.
type DeadLetters interface {
	// Write stores a dead letter, on whichever node keeps those of its pipeline.
	Write(context.Context, stream.Letter) error
	// Has reports whether a dead letter is stored already.
	Has(stream.Letter) bool
	// WaitsOf returns the reason why dead letters of a role cannot be stored yet, or "" if none is waiting.
	WaitsOf(pipeline, role string) string
	// Recent returns the dead letters that a role produced before it was restarted, oldest first.
	Recent(pipeline, role string) []stream.Letter
	// ForSink returns the view that the sinks of a pipeline have of its dead letters.
	ForSink(pipeline string) replayorder.DeadLetters
}

// nodeEnv holds the configuration and services that all roles of a node share.
type nodeEnv struct {
	Config
	// DeadLetters must be set before Run. It is not in Config, because that service needs Runner.Injections.
	DeadLetters      DeadLetters
	Jobs             jobs.WorkTracker // tracks the jobs that this node's roles are working on
	newDeadLines     atomic.Uint64    // the lines of all roles that were offered to Config.MaxDead
	TapEnv           *taps.Env        // what the taps of all roles share
	checkpoints      *checkpoint.Proposer
	holds            quiesce.Holds
	prepareConnector func(context.Context, roleconfig.Key) error // see Runner.BeforeConnectorStarts; may be nil
	positionFile     *checkpoint.File                            // nil if only the Raft log stores positions
	group            sync.WaitGroup                              // goroutines of roles and their proposals
	claimNumbers     atomic.Pointer[map[uint64]uint64]           // the current claim number of each partition, by source ID
	findings         chan healthFinding                          // changes in how this node rates the health of downstream nodes, queued for reporting
	reconcileDue     chan struct{}                               // wakes Runner.Run for a change that is not in the cluster state
}

// Runner makes the roles and links of one node match the cluster state, the result of the Raft log. It runs the roles
// that the node serves, opens the links that start at the node, and exchanges heartbeats with the peers of all its
// links. Its exported methods may be called concurrently.
type Runner struct {
	*nodeEnv
	Injections *inject.Registry // temporary sources: "weir put", and replays of dead letters

	reconciledEpoch atomic.Uint64       // epoch of the last state that roles and links match
	reconciledIndex atomic.Uint64       // log index of that state
	draining        atomic.Bool         // set by StopReading
	drainRequests   chan roleconfig.Key // asks Run to drain the links that start at a role

	proposingEjections atomic.Bool   // a Raft proposal that ejects nodes from roles or readmits them is in flight
	offersChanged      chan struct{} // wakes offerLoop, which sends the leader this node's offer: the roles whose shards it can host
	diskUnhealthy      atomic.Bool   // the disk is full or hung, or was a moment ago

	// mu protects the fields in this group.
	mu sync.Mutex
	// roles includes stopped roles, whose stats are reported until their pipeline is removed.
	roles           map[roleconfig.Key]*roleRunner
	rolesChanged    chan struct{}                        // closed and replaced when a role starts
	idleReasons     map[roleconfig.Key]error             // why a role that this node serves is not running
	outdatedReasons map[roleconfig.Key]error             // why a shipped role runs an earlier version than the pipeline has
	settings        map[roleconfig.Key]settingsSnapshots // for the roles that take their settings from the cluster's copy of the pipeline
	// shardOffers has the roles whose shards this node can host, each with the pipeline version that was checked.
	shardOffers map[roleconfig.Key]uint64

	// The remaining fields are used only by the goroutine of Run.
	lastState       *state.State // the state of the previous pass of Run, without its jobs, so as not to keep them in memory
	layout          topology.Layout
	links           *links.Set
	shipments       map[roleconfig.Key]*shipment       // the files of shipped roles that this node is fetching or has fetched
	startFailed     map[roleconfig.Key]bool            // the roles that could not start under the last state
	backoffs        map[roleconfig.Key]ejectionBackoff // when this node may try a role again after an ejection
	checkedVersions map[roleconfig.Key]uint64          // the last pipeline version in which this node could build the role
}

// New returns a Runner that does nothing until Run is called.
func New(cfg Config) *Runner {
	file := checkpoint.NewFile(cfg.PositionsFile, cfg.OwnPipeline, cfg.Consensus, cfg.Self)
	env := &nodeEnv{
		Config: cfg, positionFile: file, checkpoints: checkpoint.NewProposer(cfg.checkpointAndTrimJournals, file, cfg.Log),
		findings: make(chan healthFinding, maxQueuedFindings), reconcileDue: make(chan struct{}, 1),
	}
	env.TapEnv = &taps.Env{
		NodeConfig: cfg.Taps, Self: cfg.Self, Consensus: cfg.Consensus, Checkpoints: env.checkpoints, PositionFile: file, Holds: &env.holds,
		ResponseCache: cfg.ResponseCache, Budget: cfg.Budget, Slack: cfg.Slack, Hooks: cfg.Hooks, Log: cfg.Log,
	}
	injections := inject.NewRegistry(inject.Config{
		Self: cfg.Self.ID, Consensus: cfg.Consensus, Links: cfg.Links, Holds: &env.holds, Budget: cfg.Budget, NumRoles: len(cfg.Roles),
		Slack: cfg.Slack, OnHealth: env.healthCallback, ProposeFailure: env.proposeFailure, Hooks: cfg.Hooks,
	})
	return &Runner{
		nodeEnv: env, Injections: injections, links: cfg.Links.NewSet(),
		drainRequests: make(chan roleconfig.Key), roles: make(map[roleconfig.Key]*roleRunner), rolesChanged: make(chan struct{}), idleReasons: make(map[roleconfig.Key]error),
		outdatedReasons: make(map[roleconfig.Key]error),
		settings:        make(map[roleconfig.Key]settingsSnapshots), shipments: make(map[roleconfig.Key]*shipment), startFailed: make(map[roleconfig.Key]bool), backoffs: make(map[roleconfig.Key]ejectionBackoff),
		shardOffers: make(map[roleconfig.Key]uint64), offersChanged: make(chan struct{}, 1), checkedVersions: make(map[roleconfig.Key]uint64),
		lastState: jobs.StripJobs(cfg.Consensus.State()),
	}
}

// Run reconciles roles and links with each new cluster state until ctx is done. Before it returns, it waits for the
// goroutines of roles, links and checkpoints.
func (rn *Runner) Run(ctx context.Context) (err error) {
	defer func() { err = cmp.Or(rn.positionFile.Save(), err) }()
	defer rn.group.Wait()
	defer rn.links.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rn.group.Go(func() { rn.checkpoints.Run(ctx) }) // runs until cancel
	rn.group.Go(func() { rn.offerLoop(ctx) })       // runs until cancel
	rn.group.Go(func() { rn.watchDisk(ctx) })       // runs until cancel
	rn.group.Go(func() { rn.sampleLineRates(ctx) }) // runs until cancel
	for {
		changed := rn.Consensus.Changed()
		s, old := rn.Consensus.State(), rn.lastState
		rn.lastState = jobs.StripJobs(s)
		// Began is the first log index after the last cluster recovery. A change means a recovery, which may have lost entries.
		if s.Began != old.Began {
			rn.checkRecoveredLog(ctx, old)
			rn.checkpoints.ResendCommitted()
			continue
		}
		rn.reconcile(ctx, s)
		var retry <-chan time.Time
		if rn.reviewEjections(ctx, s) {
			retry = time.After(ejectionReviewInterval)
		}
		select {
		case <-changed:
		case <-retry:
		case <-rn.reconcileDue:
		case key := <-rn.drainRequests:
			rn.drainRoleLinks(key)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// drainRoleLinks drains the links that start at a role of this node, and removes them from the layout.
func (rn *Runner) drainRoleLinks(key roleconfig.Key) {
	rn.layout.Links = slices.DeleteFunc(slices.Clone(rn.layout.Links), func(l topology.Link) bool {
		matches := l.From == rn.Self.ID && l.Pipeline == key.Pipeline && l.Edge.From == key.Role
		if matches {
			rn.links.Drain(l)
		}
		return matches
	})
}

// reconcile starts, updates and stops roles, and opens and drains links, so that this node matches s.
func (rn *Runner) reconcile(ctx context.Context, s *state.State) {
	defer rn.reconciledEpoch.Store(s.Epoch)
	defer rn.reconciledIndex.Store(s.Index)
	rn.claimNumbers.Store(claimNumbersOf(s))
	clear(rn.startFailed)
	var live []topology.Pipeline
	for _, p := range s.Pipelines {
		full := p.WithDraining() // includes the parts of earlier versions that are still draining
		if p.Failed != nil {
			rn.stopFailedPipeline(full, errors.New(p.Failed.Reason))
			continue
		}
		live = append(live, full)
		for _, r := range full.Roles {
			rn.reconcileRole(ctx, s, p, r)
		}
		rn.updateRateLimits(s, full)
		rn.updateWorkStealing(full, s.Roster)
		rn.stopRemovedRoles(full)
	}
	rn.cleanUpRemoved(s)
	rn.cancelUnusedShipments(s)
	if _, inRoster := s.Node(rn.Self.ID); !inRoster {
		return // A departing node keeps its links until they are drained.
	}
	layout := topology.ComputeFor(live, s.Roster, rn.Self.ID)
	// Report the layout now, while it depends only on the epoch. The filter below also depends on claims, which change
	// within an epoch.
	rn.Layout(s.Epoch, layout)
	// Drop the standby links, which Spare reports. They lead to or from a node that serves its role but is not running it.
	layout.Links = slices.DeleteFunc(layout.Links, s.Spare)
	open, drain := topology.Diff(rn.layout, layout)
	if rn.draining.Load() { // Nodes that left the roster may be draining too, and still need their links with this one.
		layout.Links = slices.Concat(layout.Links, drain)
		slices.SortFunc(layout.Links, topology.Link.Compare)
		drain = nil
	}
	rn.layout = layout
	for _, l := range drain {
		rn.links.Drain(l)
	}
	for _, l := range open {
		// Leave a link that cannot open out of the layout, so that the next Diff retries it. Its role may run by then.
		if l.From == rn.Self.ID && !rn.openLink(l) {
			rn.layout.Links = slices.DeleteFunc(slices.Clone(rn.layout.Links), func(m topology.Link) bool { return m == l })
		}
	}
	peers := make(map[topology.NodeID]bool)
	for _, l := range layout.Links {
		peers[l.From], peers[l.To] = true, true
	}
	rn.links.Beat(ctx, peers) // exchanges heartbeats with these peers
}

// openLink opens a link. It reports false if the role at which the link starts is not running here.
func (rn *Runner) openLink(l topology.Link) bool {
	rr := rn.findRole(roleconfig.Key{Pipeline: l.Pipeline, Role: l.Edge.From})
	if rr == nil || rr.outlet == nil {
		return false // reconcileRole has logged the reason.
	}
	rn.links.Open(rr.ctx, rr.outlet, l)
	return true
}

// claimNumber returns the number of the newest claim (fencing token) on a source, or 0 if there is none.
func (env *nodeEnv) claimNumber(source uint64) uint64 { return (*env.claimNumbers.Load())[source] }

// claimNumbersOf returns the numbers of all claims in s, by source ID.
func claimNumbersOf(s *state.State) *map[uint64]uint64 {
	claims := make(map[uint64]uint64)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			claims[stream.SourceID(p.Name, c.Role, c.Partition)] = c.Number
		}
	}
	return &claims
}

// stopPipeline cancels all roles of a pipeline.
func (rn *Runner) stopPipeline(p topology.Pipeline, cause error) {
	for _, r := range p.Roles {
		if rr := rn.findRole(roleconfig.Key{Pipeline: p.Name, Role: r.Name}); rr != nil {
			rr.cancel(cause)
		}
	}
}

// stopRemovedRoles cancels the roles that a pipeline no longer has. It cancels all of them if another node has become the
// one node that serves all its roles.
func (rn *Runner) stopRemovedRoles(p topology.Pipeline) {
	for _, rr := range rn.allRoles() {
		if rr.key.Pipeline != p.Name || rr.ctx.Err() != nil {
			continue
		}
		cause := fmt.Errorf("node %s is the home of pipeline %s now", p.PinnedNode, p.Name)
		if _, has := p.Role(rr.key.Role); !has {
			cause = fmt.Errorf("version %d of pipeline %s has no role %s", p.Version, p.Name, rr.key.Role)
		} else if p.PinnedNode == "" || p.PinnedNode == rn.Self.ID {
			continue
		}
		rn.Log.Info("role ends", "pipeline", p.Name, "role", rr.key.Role)
		rr.cancel(cause)
	}
}

// findRole returns the latest runner of a role, which may have stopped, or nil if there is none.
func (rn *Runner) findRole(key roleconfig.Key) *roleRunner {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return rn.roles[key]
}

// allRoles returns the runners of all roles, including stopped ones, sorted by key.
func (rn *Runner) allRoles() []*roleRunner {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return slices.SortedFunc(maps.Values(rn.roles), func(a, b *roleRunner) int { return a.key.Compare(b.key) })
}

// StopReading permanently stops all taps before the node leaves. Records that were already read keep flowing. It
// reports whether this was the first call.
func (rn *Runner) StopReading() bool {
	first := !rn.draining.Swap(true)
	for _, rr := range rn.allRoles() {
		// A role that aggregates time windows reads its own results like a tap. It must keep reading to emit its last window.
		if !rr.emitsWindows() {
			rr.stopReading()
		}
	}
	rn.Injections.StopReading()
	wait.Notify(rn.offersChanged)
	return first
}

// Leaving reports whether StopReading was called.
func (rn *Runner) Leaving() bool { return rn.draining.Load() }

// SaveCheckpoints commits the pending checkpoints to the Raft log. Without a leader, it gives up after LeaveTimeout.
func (rn *Runner) SaveCheckpoints(ctx context.Context) {
	ctx, cancel := rn.commitContext(ctx)
	defer cancel()
	for ctx.Err() == nil && !rn.checkpoints.Flush(ctx) {
		_ = wait.Sleep(ctx, drainPollInterval) // The loop condition checks ctx.
	}
}

// Peek samples the records that leave this node on an edge. The returned context is canceled when the role stops. The
// peek is nil if the role is not running here, or does not have the edge yet.
func (rn *Runner) Peek(pipeline string, edge topology.Edge) (*send.Peek, context.Context, error) {
	rr := rn.findRole(roleconfig.Key{Pipeline: pipeline, Role: edge.From})
	if rr == nil || rr.outlet == nil || rr.ctx.Err() != nil {
		return nil, nil, nil
	}
	p, err := rr.outlet.Peek(edge)
	if errors.Is(err, stream.ErrNoEdge) {
		return nil, nil, nil
	}
	return p, rr.ctx, err
}
