package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	clusterstate "weir/consensus/state"
	"weir/internal/base/ratemeter"
	"weir/internal/connector"
	"weir/internal/record/docbuffer"
	"weir/internal/record/replayorder"
	"weir/internal/record/sendsplit"
	"weir/internal/record/tableslice"
	"weir/internal/roleconfig"
	"weir/internal/ship/largefile"
	"weir/internal/state"
	"weir/node/internal/hotswap"
	"weir/node/internal/links"
	"weir/node/internal/taps"
	"weir/stream"
	"weir/stream/receive"
	"weir/stream/send"
	"weir/topology"
)

// routeInputs is what the routes of a role depend on. A route says how an outgoing edge distributes records, such as
// which node owns each slot. The routes are recomputed only when these inputs change.
type routeInputs struct {
	epoch     uint64
	numClaims int // the number of claims, which matters because claims decide the nodes of a whole-input role
}

// roleRunner is one incarnation of a role on this node. It connects the role's tap, handler or sink to the data path:
// an inlet receives records from upstream links, and an outlet sends records downstream. A role with state, such as an
// aggregate, has both: it stores its input like a sink, and emits its output like a tap.
//
// When a role restarts, Runner replaces its roleRunner with a new one.
type roleRunner struct {
	*nodeEnv
	key  roleconfig.Key
	kind topology.Kind
	cfg  roleconfig.Role
	caps connector.TapCapabilities // the capabilities of cfg.Tap: its optional methods and properties
	// shipment holds the files that were fetched for a shipped role. If the handler has been replaced while the role ran,
	// they are those of the newest one. Used only by Runner.Run.
	shipment *shipment
	outlet   *send.Outlet   // nil for a sink
	inlet    *receive.Inlet // nil for a tap
	input    state.Input    // stores the incoming records of a sink or a role with state; otherwise nil
	state    state.Role     // nil unless the role has state
	tap      *taps.Reader   // has no partitions unless cfg.Tap is set

	fileScope *largefile.Scope // the role's scratch files

	// shardsChanged reports whether the Raft log assigns this node other shards than the role started with.
	shardsChanged func(clusterstate.Pipeline) bool

	ctx    context.Context // lifetime of the role and its links
	cancel context.CancelCauseFunc

	exited  chan struct{}  // closed when run has returned
	barrier *links.Barrier // delays incoming links until those of the role's previous incarnation have closed

	readCtx     context.Context // lifetime of a tap's reading; canceled before ctx when the node drains
	stopReading context.CancelFunc

	ready chan struct{} // closed when the role can accept records

	codeVersion atomic.Value // the CodeVersion of cfg, or of the role that has replaced its handler

	failedLines atomic.Uint64 // lines in the dead letters that the role has stored
	deadLimit   deadLimit
	lineRate    ratemeter.Meter // observes finishedLines

	createdIndex   uint64      // log index at which the pipeline was created
	scheduledRunID uint64      // for a pipeline that runs on a schedule, changes with each run; otherwise 0
	appliedVersion uint64      // the pipeline version whose edges the outlet has; used only by Runner.Run
	paused         bool        // used only by Runner.Run
	appliedRoutes  routeInputs // the inputs of the outlet's routes; used only by Runner.Run

	startedAt time.Time
	resumed   bool // the pipeline had already acked input at startedAt

	deps      startupDeps    // what the role derived from its pipeline at its start; used only by Runner.Run
	slowCalls slowCallConfig // settings for a slow role
	halt      haltState      // whether a slow role has stopped starting new calls

	// mu protects the fields below.
	mu            sync.Mutex
	inboundCtx    context.Context // lifetime of the incoming links
	cancelInbound context.CancelFunc
}

// maxSliceBytes returns the size of the largest slice of a table that one of the roles may emit, or 0 if none emits any.
func maxSliceBytes(roles ...topology.Role) int {
	if slices.ContainsFunc(roles, func(r topology.Role) bool { return r.Records == tableslice.Framing }) {
		return tableslice.MaxBytes
	}
	return 0
}

// takesBuffers reports whether a role gets documents with their bytes and arrays, and not as plain JSON.
func takesBuffers(cfg roleconfig.Role) bool {
	return cfg.ShardTakesBuffers || docbuffer.IsTakenBy(cfg.Sink) || docbuffer.IsTakenBy(hotswap.Running(cfg.Handler))
}

// hasGenerator reports whether one line may give a role outputs of any size.
func hasGenerator(cfg roleconfig.Role) bool {
	h, ok := hotswap.Running(cfg.Handler).(interface{ HasGenerator() bool })
	return ok && h.HasGenerator()
}

// newRoleRunner builds the inlet and outlet of a role, without starting it. The role stops when ctx is done, when its
// pipeline fails, or when a new version of the pipeline removes it.
func newRoleRunner(ctx context.Context, env *nodeEnv, s *clusterstate.State, p clusterstate.Pipeline, r topology.Role, cfg roleconfig.Role) *roleRunner {
	rr := &roleRunner{nodeEnv: env, key: roleconfig.Key{Pipeline: p.Name, Role: r.Name}, cfg: cfg, createdIndex: p.Created, exited: make(chan struct{}), ready: make(chan struct{})}
	rr.scheduledRunID = p.Round()
	rr.codeVersion.Store(cfg.CodeVersion)
	rr.kind, rr.startedAt = r.Kind, time.Now()
	rr.lineRate.Observe(rr.startedAt, 0)
	// A claim with Next > 0 has a checkpoint, so some input was acked. A pipeline whose taps read on a schedule never counts
	// as resumed.
	rr.resumed = !p.Schedule.Reads() && slices.ContainsFunc(p.Claims, func(c clusterstate.Claim) bool { return c.Next > 0 })
	rr.openState(p, r)
	cfg = rr.cfg
	caps := connector.TapCapabilitiesOf(cfg.Tap)
	rr.caps = caps
	if caps.ReadsOnce {
		// The tap cannot reread its input, so a drain that times out loses records. Raise that timeout to at least DrainLost, the
		// longer default for such taps. Add Pauses, the time that a record may spend waiting for retries.
		rr.cfg.DrainTimeout = max(cfg.DrainTimeout, DrainLost) + cfg.Pauses
	}
	rr.ctx, rr.cancel = context.WithCancelCause(rr.openFileScope(ctx))
	rr.readCtx, rr.stopReading = context.WithCancel(rr.ctx)
	rr.resetInboundLinks()
	if cfg.Sink == nil || cfg.Tap != nil {
		stamp := cfg.OutputHeader
		if stamp == nil {
			stamp = env.jobHeaderFunc(p, r.Name)
		}
		// The outlet derives the IDs of outputs from the name in RoleInIDs. That is the role's own name, except that interchangeable
		// roles after "send: split" use a common one, so that an output has the same ID whichever of them produces it.
		rr.outlet = send.NewOutlet(send.OutletConfig{
			Slack:            env.Slack, // extends timeouts while this process is starved of CPU
			LacksTypedValues: env.LacksTypedValues, NeedsTypedValues: cfg.NeedsTypedValues, Log: env.Log,
			Pipeline: p.Name, Role: r.Name, RoleInIDs: sendsplit.CanonicalRole(p.Pipeline, r.Name), Budget: env.Budget,
			// Share is the outlet's memory limit. Stamp adds a header to a job's records, which says that it has passed this role.
			Share: rr.memoryShare(), RecordMax: p.RecordMax, BlockMax: max(caps.BlockMax, maxSliceBytes(r)), Hooks: env.Hooks, Stamp: stamp,
			// Awaited means that a client waits for each ack, as for a job, so sinks must not delay acks by buffering.
			Awaited: caps.Awaited || r.Jobs != nil, Fail: rr.failPipeline, OnHealth: env.healthCallback(p.Name), OnDeadLetter: rr.countDeadPortLines,
		})
	}
	rr.tap = taps.NewReader(env.TapEnv, taps.Config{
		Key: rr.key, Role: rr.cfg, Outlet: rr.outlet, RoleState: rr.state, StoresInput: rr.input != nil, Ready: rr.ready,
		IsScheduled: rr.scheduledRunID != 0, ReadsLines: r.Kind == topology.KindTap && r.Records == "block", RecoveryIndex: s.Began,
		ReadCtx: rr.readCtx, StopReading: rr.stopReading, FailOnError: rr.failOnError, StoreDeadLetter: rr.skippedInputFunc(p),
	})
	if r.Kind == topology.KindTap {
		rr.applyPipeline(s, p, r)
		return rr
	}
	// The inlet calls Claim to look up the newest fencing token of a source, and Dead to store a dead letter. Linger is how
	// long a sink waits for a batch to grow.
	in := receive.InletConfig{
		Role: r.Name, Handler: env.wrapJobHandler(p, r.Name, cfg.Handler), Capacity: cfg.Capacity, HandlerLoops: cfg.HandlerLoops, Procs: cfg.Procs,
		Outlet: rr.outlet, Attempts: cfg.Attempts, Backoff: cfg.Backoff.OrDefault(), Deadline: cfg.Deadline, Claim: env.claimNumber, Assembly: cfg.Assembly,
		Dead: rr.countFailedLines(env.deadLetterFunc(p)), Budget: env.Budget,
		RecordMax: max(cmp.Or(p.RecordMax, stream.RecordBytesMax), hotswap.MaxBlockBytes(cfg.Handler), maxSliceBytes(p.Roles...)),
		Sharing:   cfg.Sharing, Linger: cfg.Linger, Breaker: breakerConfig(cfg), Log: env.Log, Hooks: env.Hooks,
	}
	if r.Kind.IsDestination() { // a sink, or a role that stores its input
		in.Outlet = nil
		in.Serial = true
		in.Deadline = 0 // A sink may wait for its store indefinitely.
	}
	if rr.input != nil {
		rr.input.Attach(&in)
	}
	in.BatchRecords, in.BatchBytes = batchLimits(p, r, cfg)
	in.PackedMax, in.TakesBuffers, in.BatchDemand = docbuffer.MaxRecordBytes, takesBuffers(cfg), receive.BatchDemandOf(cfg.Handler)
	in.HasGenerator = hasGenerator(cfg)
	in.HoldsOutputs = in.HasGenerator && cfg.NonIdempotent // A dead letter's call must not have left rows.
	rr.configureFileRefs(&in)
	rr.applyDeadLimit(&in)
	rr.inlet = receive.NewInlet(in)
	rr.slowCalls.fingerprint = cfg.Version // identifies the handler, so that only its own stored outputs are reused
	rr.loadDeadLetters(p)
	rr.inlet.SetRate(cfg.Rate) // the entire rate limit at first; updateRateLimits later divides it among the nodes
	rr.applyPipeline(s, p, r)
	return rr
}

// loadDeadLetters tells the inlet of a role with a keyed edge which records became dead letters before a restart. This
// preserves the order within each key: such a record must not succeed after later records with the same key.
func (rr *roleRunner) loadDeadLetters(p clusterstate.Pipeline) {
	keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.Edge.To == rr.key.Role })
	if !keyed || rr.cfg.Assembly != nil {
		return
	}
	for _, l := range rr.DeadLetters.Recent(p.Name, rr.key.Role) {
		rr.inlet.Remember(l) // If the record arrives again, it stays a dead letter.
	}
}

// applyPipeline reconfigures the running role for the pipeline in s. An edge that is being removed gets no new records,
// and a tap that is being removed stops reading.
//
// It reports false if the role has records that the new version cannot deliver. The node has then missed a version, and
// the role must stop.
func (rr *roleRunner) applyPipeline(s *clusterstate.State, p clusterstate.Pipeline, r topology.Role) bool {
	if rr.createdIndex != p.Created {
		return false
	}
	if routes := (routeInputs{s.Epoch, len(p.Claims)}); rr.outlet != nil && rr.appliedRoutes != routes {
		// PinRoutes marks the routes whose slots must stay with their owners, because the target role cannot eject a node.
		rr.outlet.Route(links.PinRoutes(p.Routes(r.Name, s.Roster), s, p))
		rr.appliedRoutes = routes
	}
	if rr.outlet != nil && rr.appliedVersion != p.Version {
		// Give the outlet the edges that still accept new records.
		open := slices.DeleteFunc(p.WithDraining().Graph.Out(r.Name), p.Closed)
		if !rr.outlet.Revise(open, r.Send) { // fails if an edge in use would change its key, or whether it is lossy
			return false
		}
		if rr.appliedVersion = p.Version; rr.inlet != nil {
			rr.inlet.AllowRepeatedCalls(mayRepeatCalls(p.WithDraining(), r.Name))
		}
	}
	// Stop reading if the role is being removed, or if it is a tap that must wait for the next scheduled run.
	if p.IsLeaving(r.Name) || r.Kind == topology.KindTap && p.BetweenRuns() {
		rr.stopReading()
	}
	if rr.input != nil {
		// Downstream of a lossy edge, records may arrive after their source records were acked. Have the input accept them.
		rr.input.TakeLate(p.WithDraining().AfterLossy(r.Name))
	}
	rr.setPaused(p.Pauses(r)) // Pauses reports whether the user has paused the role.
	rr.configureSlowCalls()
	if rr.outlet == nil {
		return true
	}
	// Closing returns the removed edges that still hold records. A tap that cannot reread its input, or a role with state,
	// may be unable to produce those records again after a restart, so move them to an open edge.
	if rr.caps.ReadsOnce || rr.state != nil {
		for _, e := range rr.outlet.Closing() {
			if !slices.Contains(p.Leaving.Edges, e) { // The cluster no longer drains this edge.
				rr.outlet.Redirect(e)
			}
		}
	}
	return !links.HasUndeliverable(rr.outlet.Closing(), p)
}

// setPaused stops the role from accepting or reading records, or resumes it.
func (rr *roleRunner) setPaused(paused bool) {
	if rr.paused == paused {
		return
	}
	rr.paused = paused
	if rr.inlet != nil {
		rr.inlet.Pause(paused)
	}
	rr.tap.SetPaused(paused)
}

// expectedDynamicRoles is how many roles a node is assumed to run at a time that come from the Raft log instead of from
// its own configuration.
const expectedDynamicRoles = 4

// memoryShare returns how many bytes of the node's memory budget a tap may fill. It leaves an equal share for each
// other role of the node.
func (rr *roleRunner) memoryShare() int64 {
	if rr.cfg.Tap == nil {
		return 0
	}
	shares := len(rr.Roles)
	// Roles come from the log if the node is allowed to run shell commands from it (Exec is set). They also do if the
	// pipeline calls HTTP workers that register themselves, in which case its pinned node runs all its roles.
	if p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline); rr.Exec != nil || p.PinnedNode != "" {
		shares += expectedDynamicRoles
	}
	if rr.caps.BlockMax > 0 {
		shares++ // Large blocks fill the entire share, and their receivers hold copies.
	}
	return rr.Budget.Max() / int64(shares)
}

// run runs the role until its context is done.
func (rr *roleRunner) run() {
	defer close(rr.exited)
	defer rr.fileScope.Close()
	if rr.cfg.Reads != nil {
		stop := rr.cfg.Reads.Attach(rr.ResponseCache.ImportReporter(rr.key.Pipeline, rr.key.Role))
		defer stop()
	}
	defer rr.cancel(nil)
	// If earlier runs saved their taps' positions in a file, wait until the Raft log has those positions.
	err := rr.positionFile.Restore(rr.ctx)
	if isConnector := rr.cfg.Handler == nil && rr.state == nil; err == nil && isConnector && rr.prepareConnector != nil {
		err = rr.prepareConnector(rr.ctx, rr.key)
	}
	if err != nil {
		rr.failOnError(rr.ctx, err)
		<-rr.ctx.Done()
	}
	var group errgroup.Group // A role with state has both an inlet and a tap.
	if rr.inlet != nil {
		group.Go(rr.runInlet)
	}
	if rr.cfg.Tap != nil {
		group.Go(func() error {
			err := rr.tap.Run(rr.ctx)
			<-rr.ctx.Done() // The links must stay open to deliver the last low-water mark.
			return err
		})
	}
	err = group.Wait()
	if rr.input != nil {
		err = errors.Join(err, rr.input.Close())
	}
	if rr.outlet != nil {
		rr.outlet.Close()
	}
	rr.Log.Debug("role ended", "role", rr.key.Role, "err", err)
}

// runInlet processes incoming records until the role's context is done.
func (rr *roleRunner) runInlet() error {
	var g sync.WaitGroup
	defer g.Wait()
	if rr.input != nil {
		if err := rr.input.Begin(rr.ctx); err != nil {
			rr.failOnError(rr.ctx, err)
			<-rr.ctx.Done()
			return err
		}
	}
	close(rr.ready)
	if rr.input != nil {
		// After a recovery of the cluster, a shard must deliver its stored output and start a new generation before it accepts
		// input. Otherwise new output could reuse the IDs of output that was lost.
		if err := rr.tap.AwaitNewGenerations(rr.ctx); err != nil {
			return err
		}
		g.Go(func() { rr.failOnError(rr.ctx, rr.input.Run(rr.ctx)) }) // runs until rr.ctx is done
	}
	if h, ok := rr.cfg.Handler.(stream.HandlerRunner); ok {
		g.Go(func() { _ = h.Run(rr.ctx) }) // runs until rr.ctx is done, and only returns its cause
	}
	g.Go(rr.preloadOnInput) // runs at most until rr.ctx is done
	return rr.inlet.Run(replayorder.WithDeadLetters(rr.ctx, rr.DeadLetters.ForSink(rr.key.Pipeline)))
}

// failOnError fails the pipeline with err, unless err is nil or ctx is done.
func (rr *roleRunner) failOnError(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	rr.failPipeline(rr.key.Role, fmt.Sprintf("role %s: %v", rr.key.Role, err), max(stream.ExitCode(err), 1))
}

// failPipeline proposes the pipeline's failure to the Raft log in the background. All nodes then stop the pipeline.
func (rr *roleRunner) failPipeline(role, reason string, exitCode int) {
	rr.Log.Info("pipeline failed", "pipeline", rr.key.Pipeline, "reason", reason)
	failure := clusterstate.Failure{Reason: reason, ExitCode: exitCode, Role: role}
	rr.group.Go(func() { rr.proposeFailure(rr.ctx, rr.key.Pipeline, failure) }) // runs at most until rr.ctx is done
}

// proposeFailure returns when the cluster state shows the pipeline as failed or removed, or when ctx is done.
func (env *nodeEnv) proposeFailure(ctx context.Context, pipeline string, failure clusterstate.Failure) {
	_ = env.Consensus.ProposeUntil(ctx, clusterstate.FailWith(pipeline, failure), func(s *clusterstate.State) bool {
		p, known := s.Pipeline(pipeline)
		return !known || p.Failed != nil
	})
}
