package runner

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus"
	"weir/internal/connector"
	"weir/internal/sendsplit"
	"weir/internal/state"
	"weir/stream"
	"weir/topology"
)

// routesOf is what the routes of a role follow from.
type routesOf struct {
	epoch  uint64
	claims int
	ejects bool
}

// roleRun runs a role of a pipeline on this node.
type roleRun struct {
	*common
	key    Key
	cfg    Role
	can    connector.TapCapabilities // of cfg.Tap
	parcel *parcel                   // what its newest handler was made from, if it has a Spec; only Runner.Run uses it
	outlet *stream.Outlet            // nil: a sink
	inlet  *stream.Inlet             // nil: a tap
	input  state.Input               // nil: a tap or a handler
	state  state.Role                // nil: it is no whole role
	lag    *lagMeter                 // nil: it has no tap that knows its lag

	moved func(consensus.Pipeline) bool // It reports whether the log gives this node other shards than the role runs with.

	ctx    context.Context // of the role and its links
	cancel context.CancelCauseFunc

	ended chan struct{} // closed when run has returned
	turn  linkTurn

	reading     context.Context // of a tap's reading, which ends before ctx when the node leaves
	stopReading context.CancelFunc

	begun chan struct{} // closed when the sink is ready for records

	failedLines atomic.Uint64 // in the dead letters that it has stored

	created uint64   // of the pipeline
	round   uint64   // likewise
	began   uint64   // of the State when it started
	version uint64   // of the pipeline, for which outlet has the edges; only Runner.Run uses it
	routes  routesOf // that outlet has; likewise

	startedAt time.Time
	resumed   bool // the pipeline had already acked input at startedAt

	premises premises // Only Runner.Run uses them.
	costly   costly
	halt     halt

	mu             sync.Mutex
	inbound        context.Context // of the links that lead here
	endInbound     context.CancelFunc
	partitions     []*partition       // of a tap
	listed         bool               // partitions is complete
	retired        stream.SourceStats // of the partitions that were dropped
	paused         bool
	finishedBefore *bool  // whether the last run had finished; nil: no current State has told yet
	lapsed         bool   // no leader is heard of: another node may read the shared partitions
	broken         bool   // a partition cannot be read
	refused        string // why the log takes no claim; "": it does
	held           string // why the first record of a partition is held back; "": it is not
}

// blockMax is the most bytes of a block that a handler takes, whatever record-max is; 0: record-max holds.
func blockMax(h stream.Handler) int {
	if of, ok := h.(interface{ BlockMax() int }); ok {
		return of.BlockMax()
	}
	return 0
}

// newRoleRun makes a role. It ends with ctx, with a failure of its pipeline, or with a version that lacks it.
func newRoleRun(ctx context.Context, c *common, s *consensus.State, p consensus.Pipeline, r topology.Role, cfg Role) *roleRun {
	rr := &roleRun{common: c, key: Key{p.Name, r.Name}, cfg: cfg, created: p.Created, ended: make(chan struct{}), begun: make(chan struct{})}
	rr.round = p.Round()
	rr.startedAt = time.Now()
	rr.resumed = !p.Schedule.Reads() && slices.ContainsFunc(p.Claims, func(c consensus.Claim) bool { return c.Next > 0 })
	rr.began = s.Began
	rr.openState(p, r)
	cfg = rr.cfg
	can := connector.TapCapabilitiesOf(cfg.Tap)
	rr.can = can
	if can.ReadsOnce {
		rr.cfg.Patience = max(cfg.Patience, DrainLost) + cfg.Pauses
	}
	if can.Lags != nil {
		rr.lag = &lagMeter{asked: make(chan struct{}, 1)}
	}
	rr.ctx, rr.cancel = context.WithCancelCause(ctx)
	rr.reading, rr.stopReading = context.WithCancel(rr.ctx)
	rr.resetLinks()
	if cfg.Sink == nil || cfg.Tap != nil {
		rr.outlet = stream.NewOutlet(stream.OutletConfig{
			Slack:    c.Slack,
			Pipeline: p.Name, Role: r.Name, Twin: sendsplit.CanonicalRole(p.Pipeline, r.Name), Budget: c.Budget,
			Share: rr.share(), RecordMax: p.RecordMax, BlockMax: can.BlockMax, Hooks: c.Hooks, Stamp: c.stamp(p, r.Name),
			Awaited: can.Awaited || r.Jobs != nil, Fail: rr.fail, OnHealth: c.onHealth(p.Name),
		})
	}
	if r.Kind == topology.KindTap {
		rr.revise(s, p, r)
		return rr
	}
	in := stream.InletConfig{
		Role: r.Name, Handler: c.handler(p, r.Name, cfg.Handler), Capacity: cfg.Capacity, HandlerLoops: cfg.HandlerLoops, Procs: cfg.Procs,
		Outlet: rr.outlet, Attempts: cfg.Attempts, Backoff: cfg.Backoff.OrDefault(), Deadline: cfg.Deadline, Claim: c.claim, Gather: cfg.Gather,
		Dead: rr.countFailed(c.deadOf(p)), Budget: c.Budget, RecordMax: max(cmp.Or(p.RecordMax, stream.RecordBytesMax), blockMax(cfg.Handler)),
		Sharing: cfg.Sharing, Linger: cfg.Linger, Log: c.Log, Hooks: c.Hooks,
	}
	if r.Kind.Ends() {
		in.Outlet = nil
		in.Serial = true
		in.Deadline = 0 // a sink may wait for its store for ever
	}
	if rr.input != nil {
		rr.input.Attach(&in)
	}
	in.BatchRecords, in.BatchBytes = batchOf(p, r, cfg)
	rr.inlet = stream.NewInlet(in)
	rr.costly.version = cfg.Version
	rr.rememberLetters(p)
	rr.inlet.SetRate(cfg.Rate) // until shareRates sets this node's share
	rr.revise(s, p, r)
	return rr
}

// rememberLetters keeps the order of keys across a restart: a record that was given up must not succeed after later ones of its key.
func (rr *roleRun) rememberLetters(p consensus.Pipeline) {
	keyed := slices.ContainsFunc(p.Keys, func(k topology.EdgeKey) bool { return k.Edge.To == rr.key.Role })
	if !keyed || rr.cfg.Gather != nil || rr.DeadBefore == nil {
		return
	}
	for _, l := range rr.DeadBefore(p.Name, rr.key.Role) {
		rr.inlet.Remember(l)
	}
}

// revise applies a new version of the pipeline to the role. A leaving edge gets no new records. A leaving tap stops reading. revise
// reports false if the role has records that the new version cannot deliver: then its node has missed a version, and the role must end.
func (rr *roleRun) revise(s *consensus.State, p consensus.Pipeline, r topology.Role) bool {
	if rr.created != p.Created {
		return false
	}
	if routes := (routesOf{s.Epoch, len(p.Claims), rr.ejects.Load()}); rr.outlet != nil && rr.routes != routes {
		rr.outlet.Route(pin(p.Routes(r.Name, s.Roster), s, p, routes.ejects))
		rr.routes = routes
	}
	if rr.outlet != nil && rr.version != p.Version {
		open := slices.DeleteFunc(p.Whole().Graph.Out(r.Name), p.Closed)
		if !rr.outlet.Revise(open, r.Send) {
			return false
		}
		rr.version = p.Version
	}
	if p.Leaves(r.Name) || r.Kind == topology.KindTap && p.BetweenRuns() {
		rr.stopReading()
	}
	if rr.input != nil {
		rr.input.TakeLate(p.Whole().BehindLossy(r.Name))
	}
	rr.pause(p.Pauses(r))
	rr.watchCalls()
	if rr.outlet == nil {
		return true
	}
	if rr.can.ReadsOnce || rr.state != nil { // A restart may not bring these records back.
		for _, e := range rr.outlet.Closing() {
			if !slices.Contains(p.Leaving.Edges, e) {
				rr.outlet.Redirect(e)
			}
		}
	}
	return !stranded(rr.outlet.Closing(), p)
}

// pause stops the role from taking or reading records, or lets it go on.
func (rr *roleRun) pause(on bool) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.paused == on {
		return
	}
	rr.paused = on
	if rr.inlet != nil {
		rr.inlet.Pause(on)
	}
	rr.pauseSourcesLocked()
}

func (rr *roleRun) pauseSourcesLocked() {
	for _, p := range rr.partitions {
		if p.run != nil && p.run.source != nil {
			p.run.source.Pause(rr.paused || rr.lapsed)
		}
	}
}

// execRoles is how many roles a node is expected to have at a time that the log describes.
const execRoles = 4

// share is how many bytes of the node's memory a tap may fill. It leaves as much for each other role of the node.
func (rr *roleRun) share() int64 {
	if rr.cfg.Tap == nil {
		return 0
	}
	parts := len(rr.Roles)
	if p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline); rr.Exec != nil || p.Home != "" {
		parts += execRoles
	}
	if rr.can.BlockMax > 0 {
		parts++ // its blocks fill all of the share, and their receivers have copies
	}
	return rr.Budget.Max() / int64(parts)
}

// run works until the role's context ends.
func (rr *roleRun) run() {
	defer close(rr.ended)
	defer rr.cancel(nil)
	if err := rr.positions.restore(rr.ctx); err != nil {
		rr.failed(rr.ctx, err)
		<-rr.ctx.Done()
	}
	var halves errgroup.Group // a whole role has both
	if rr.inlet != nil {
		halves.Go(rr.serve)
	}
	if rr.cfg.Tap != nil {
		halves.Go(func() error {
			err := newTapRunner(rr).run(rr.ctx)
			<-rr.ctx.Done() // the links must stay: they bring the last low water
			return err
		})
	}
	err := halves.Wait()
	if rr.input != nil {
		err = errors.Join(err, rr.input.Close())
	}
	if rr.outlet != nil {
		rr.outlet.Close()
	}
	rr.Log.Debug("role ended", "role", rr.key.Role, "err", err)
}

// serve handles records until the role's context ends.
func (rr *roleRun) serve() error {
	var g sync.WaitGroup
	defer g.Wait()
	if rr.input != nil {
		if err := rr.input.Begin(rr.ctx); err != nil {
			rr.failed(rr.ctx, err)
			<-rr.ctx.Done()
			return err
		}
	}
	close(rr.begun)
	if rr.input != nil {
		if err := rr.awaitRenumbering(); err != nil {
			return err
		}
		g.Go(func() { rr.failed(rr.ctx, rr.input.Run(rr.ctx)) }) // ended by rr.ctx
	}
	if h, ok := rr.cfg.Handler.(stream.HandlerRunner); ok {
		g.Go(func() { _ = h.Run(rr.ctx) }) // ended by rr.ctx, whose cause is its error
	}
	return rr.inlet.Run(rr.ctx)
}

// generation returns the name of a new generation of a source.
func (c *common) generation(p consensus.Pipeline) uint64 {
	if c.Hooks.Has(BugEpochGen) {
		return p.Version
	}
	return newGeneration()
}

// newGeneration returns a random number, which no other generation has.
func newGeneration() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:])
	return binary.LittleEndian.Uint64(b[:])
}

// failed makes the pipeline fail for an error, unless ctx is done.
func (rr *roleRun) failed(ctx context.Context, err error) {
	if err == nil || ctx.Err() != nil {
		return
	}
	rr.fail(fmt.Sprintf("role %s: %v", rr.key.Role, err), max(stream.ExitCode(err), 1))
}

// fail tells the log that the pipeline failed. Then all nodes stop it.
func (rr *roleRun) fail(reason string, exit int) {
	rr.Log.Info("pipeline failed", "pipeline", rr.key.Pipeline, "reason", reason)
	rr.group.Go(func() { rr.proposeFailure(rr.ctx, rr.key.Pipeline, reason, exit) }) // ended by rr.ctx
}

// proposeFailure returns when the log says that a pipeline has failed or is gone, or ctx is done.
func (c *common) proposeFailure(ctx context.Context, pipeline, reason string, exit int) {
	_ = c.Consensus.ProposeUntil(ctx, consensus.Fail(pipeline, reason, exit), func(s *consensus.State) bool {
		p, known := s.Pipeline(pipeline)
		return !known || p.Failed != nil
	})
}
