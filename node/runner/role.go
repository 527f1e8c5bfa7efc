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
	"weir/internal/base/prune"
	"weir/internal/connector"
	"weir/internal/state/host"
	"weir/stream"
	"weir/topology"
)

// Role is what a node does in a pipeline. Exactly one of Handler, Tap and Sink is set, or a Tap and a Sink that belong together
// (node/whole).
type Role struct {
	Name         string // "role" means that role of any pipeline, "pipeline/role" of one
	Capacity     int    // records worked on at once; 0 = 50
	HandlerLoops int    // calls of Handler at once; 0 = up to Capacity
	Procs        int    // processes of Handler, where these work on several records at once; 0 = the calls of Handler work
	Attempts     int    // how often a record may fail before it is a dead letter; 0 = 3
	// Backoff is how long a record waits between two attempts; zero = 1.5 s to 10 s.
	Backoff stream.Backoff
	// Pauses is how long a record may wait between its attempts in all roles together. A Tap that cannot read its records again
	// waits so much longer for them when its node leaves.
	Pauses time.Duration
	// Deadline is how long a Handler may make no progress before its records fail: see stream.InletConfig. 0 = for ever.
	Deadline time.Duration
	// Patience is how long a node that leaves waits while the role finishes no record. The least is 30 s.
	Patience time.Duration
	Rate     stream.Rate    // of a Handler: the most that all nodes of the role take together; zero = no limit
	Gather   *stream.Gather // of a Handler or Sink: which records it waits for; nil: none
	Sharing  stream.Sharing // of a Handler: how other nodes may help with its records
	Program  string         // a hash of what the role runs, by which plan compares nodes; "" = unknown
	Handler  stream.Handler
	Tap      stream.Tap
	Sink     stream.Sink
	// Digests returns hashes of the files that its program is made of, by name, for plan; nil: it has none. Any goroutine may call it.
	Digests func() map[string]string
	// Generation is the first generation of each partition of a Tap; 0 = a random one. With it, a further pass of a pipeline
	// (topology.PassName) gives the same input the same IDs. It must be random itself, and the Tap must be replayable.
	Generation uint64
	// Counted says what the whole roles downstream of a Tap keep of its lines. Assemble sets it.
	Counted connector.Counted
	// Pruning lets the blocks of a Tap lose their unread fields; nil: they stay whole. Assemble sets it.
	Pruning *prune.Gate
	// With are roles that each node of this role serves too, such as the one that adds up the partial sums of an aggregate.
	With []Role
	// Adopt returns the role as it runs in a pipeline, with that pipeline's settings; nil: it runs as it is. One goroutine calls it.
	Adopt func(topology.Pipeline, topology.Role) (Role, error)
	// Cut returns Tap and Sink for records that are "line" or "block"; nil: the role has one way to cut its input. One goroutine calls it.
	Cut func(records string) (stream.Tap, stream.Sink, error)
	// Shard opens the role over a store of keyed state, which may have a copy. Tap and Sink are then optional, and used only where the role
	// has begun without a store or runs beside older nodes. Assemble sets it.
	Shard host.Open
}

// cutAs has a tap cut its input as the log says, whatever the file of this node says. A merge relies on the lines of the log, and
// positions on either cut.
func (c *Role) cutAs(r topology.Role) (err error) {
	if c.Cut != nil && (r.Records == "line" || r.Records == "block" && !connector.AbilitiesOf(c.Tap).ReadsOnce) {
		c.Tap, c.Sink, err = c.Cut(r.Records)
	}
	return err
}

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
	can    connector.Abilities // of cfg.Tap
	parcel *parcel             // what its newest handler was made from, if it has a Spec; only Runner.Run uses it
	outlet *stream.Outlet      // nil: a sink
	inlet  *stream.Inlet       // nil: a tap
	sink   *stream.SinkHandler
	shards *host.Role // It is cfg.Tap and takes the place of sink, if the role has shards.
	whole  wholeTap   // nil: it is no whole role
	spool  spoolTap   // nil: it is no whole role that takes input after its end
	lag    *lagMeter  // nil: it has no tap that knows its lag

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
	version uint64   // of the pipeline, for which outlet has the edges; only Runner.Run uses it
	routes  routesOf // that outlet has; likewise

	mu             sync.Mutex
	inbound        context.Context // of the links that lead here
	endInbound     context.CancelFunc
	partitions     []*partition // of a tap
	listed         bool         // partitions is complete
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
	if cfg.Shard != nil {
		rr.useShards(p, r)
		cfg = rr.cfg
	}
	can := connector.AbilitiesOf(cfg.Tap)
	rr.can = can
	rr.whole, _ = cfg.Tap.(wholeTap)
	rr.spool, _ = cfg.Tap.(spoolTap)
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
			Pipeline: p.Name, Role: r.Name, Budget: c.Budget,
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
		Sharing: cfg.Sharing, Log: c.Log, Hooks: c.Hooks,
	}
	if r.Kind.Ends() {
		in.Outlet = nil
		in.Serial = true
		in.Deadline = 0 // a sink may wait for its store for ever
	}
	if rr.shards != nil {
		in.Handler = rr.shards
		in.OnLowWater = rr.shards.LowWater
		in.OnFlush = rr.shards.OnFlush()
	} else if cfg.Sink != nil {
		rr.sink = stream.NewSinkHandler(stream.SinkHandlerConfig{Sink: withLocalFlush(cfg.Sink), Log: c.Log.With("role", r.Name), Hooks: in.Hooks})
		in.Handler = rr.sink
		in.OnLowWater = rr.sink.ForgetBelow
		in.OnFlush = rr.sink.OnFlush()
	}
	in.BatchRecords, in.BatchBytes = batchOf(p, r, cfg)
	rr.inlet = stream.NewInlet(in)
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
	if rr.sink != nil {
		rr.sink.TakeLate(p.Whole().BehindLossy(r.Name))
	}
	if rr.shards != nil {
		rr.shards.TakeLate(p.Whole().BehindLossy(r.Name))
	}
	rr.pause(p.Pauses(r))
	if rr.outlet == nil {
		return true
	}
	if rr.can.ReadsOnce || rr.whole != nil { // A restart may not bring these records back.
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
	var halves errgroup.Group // a whole role has both
	if rr.inlet != nil {
		halves.Go(func() error {
			if err := rr.begin(); err != nil {
				return err
			}
			close(rr.begun)
			return rr.serve()
		})
	}
	if rr.cfg.Tap != nil {
		halves.Go(func() error {
			err := newTapRunner(rr).run(rr.ctx)
			<-rr.ctx.Done() // the links must stay: they bring the last low water
			return err
		})
	}
	err := halves.Wait()
	if rr.cfg.Sink != nil {
		err = errors.Join(err, rr.cfg.Sink.Close())
	}
	if rr.shards != nil {
		err = errors.Join(err, rr.shards.Close())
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
	if h, ok := rr.cfg.Handler.(stream.HandlerRunner); ok {
		g.Go(func() { _ = h.Run(rr.ctx) }) // ended by rr.ctx, whose cause is its error
	}
	if rr.sink != nil {
		g.Go(func() { // ended by rr.ctx
			err := rr.sink.Run(rr.ctx)
			rr.withdraw(err)
			rr.failed(rr.ctx, err)
		})
	}
	if rr.shards != nil {
		g.Go(func() { rr.failed(rr.ctx, rr.shards.Run(rr.ctx)) }) // ended by rr.ctx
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

// busy reports whether the role has un-acked records on its links, or a tap still reads. A role that has ended is not busy. Lossy edges
// do not count.
func (rr *roleRun) busy() bool {
	if rr.outlet == nil || rr.ctx.Err() != nil {
		return false
	}
	edges := rr.outlet.Stats()
	if slices.ContainsFunc(edges, func(e stream.EdgeStats) bool { return e.Inflight > 0 && !e.Lossy }) {
		return true
	}
	// A source may wait for a link with one record. If the tap can read that record again, the node may leave without it.
	waits := !rr.can.ReadsOnce && slices.ContainsFunc(edges, cutOff)
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return slices.ContainsFunc(rr.partitions, func(p *partition) bool {
		if p.run == nil || p.run.source == nil {
			return false
		}
		st := p.run.source.Stats()
		return st.Read-st.Acked != 1 || !waits
	})
}

// cutOff reports whether records wait at an edge without links.
func cutOff(e stream.EdgeStats) bool {
	return e.Links == 0 && !e.Lossy && (e.Inflight > 0 || e.Waiting > 0)
}

// holdsLossy reports whether a lossy edge of the role has records in flight.
func (rr *roleRun) holdsLossy() bool {
	return rr.outlet != nil && rr.ctx.Err() == nil &&
		slices.ContainsFunc(rr.outlet.Stats(), func(e stream.EdgeStats) bool { return e.Inflight > 0 && e.Lossy })
}

// finished adds up the records that were handled and those that are acked. A higher number means progress.
func (rr *roleRun) finished() (n uint64) {
	if rr.inlet != nil {
		n = rr.inlet.Stats().Handled
	}
	if rr.outlet != nil {
		for _, e := range rr.outlet.Stats() {
			n += e.Records - uint64(e.Inflight)
		}
	}
	return n
}

// done reports whether all partitions that this node sees are read to their ends, by any node, and acked.
func (rr *roleRun) done() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.listed && !slices.ContainsFunc(rr.partitions, func(p *partition) bool { return !p.done })
}

// over reports whether this node reads nothing more, and all that it read is acked.
func (rr *roleRun) over() bool {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return !rr.broken && rr.listed && !slices.ContainsFunc(rr.partitions, func(p *partition) bool {
		return p.run != nil || !p.done && rr.reading.Err() == nil
	})
}
