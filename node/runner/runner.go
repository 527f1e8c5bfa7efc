// Package runner, which programs that use weir do not need, runs the roles of a node and opens their links. Runner.follow turns each new
// State, such as one after weir apply, into roles that start and end, and links that open and drain.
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
	"weir/internal/base/wait"
	"weir/internal/jobs"
	"weir/internal/jobs/admit"
	"weir/internal/responsecache/cachestore"
	"weir/internal/state/shardhost"
	"weir/node/links"
	"weir/stream"
	"weir/topology"
)

// Config is what a Runner needs of its node.
type Config struct {
	Self      topology.Node
	Owner     string // names the partitions that only this node sees; a node with the same owner may read them on
	DataDir   string // "": the node has none
	Roles     []Role
	Consensus *consensus.Consensus
	Links     *links.Opener
	Stores    *shardhost.Host // nil: no role has a Shard
	Budget    *stream.Budget
	Slack     func() time.Duration
	Dead      func(context.Context, stream.Letter) error // stores a dead letter; nil: the pipeline fails instead
	DeadWaits func(pipeline, role string) string         // why dead letters of a role are not stored yet; "": none waits
	Layout    func(epoch uint64, layout topology.Layout) // is called with each new layout
	// DeadBefore returns the dead letters that a role has made before its start, the oldest first. nil: none are known.
	DeadBefore func(pipeline, role string) []stream.Letter
	// DeadOfCaller stores a dead letter on the caller that runs its pipeline.
	DeadOfCaller func(context.Context, stream.Letter) error
	// PositionsFile is where the node of a caller keeps the positions of OwnPipeline; "": only the log has them.
	PositionsFile, OwnPipeline string
	// Answers has the remembered answers and the journals of roles. It may be nil.
	Answers *cachestore.Service
	// Expected is as in node.Config.
	Expected map[string]int
	// Older reports whether a node runs a release before 0.4.0. nil: none does.
	Older func(topology.NodeID) bool
	// Upgraded reports whether all nodes know consensus.RulesQueue, or with skipUnseen all that gossip has seen. nil: they do not.
	Upgraded func(s *consensus.State, skipUnseen bool) bool
	// KnowNewestRules reports whether all nodes know consensus.NewestRules. nil: they do not.
	KnowNewestRules func(*consensus.State) bool
	// InputEnded reports whether a role has got all of its input.
	InputEnded func(ctx context.Context, pipeline, role string) bool
	// AskLoads returns what other nodes answer by AnswerLoads. It leaves out those that take longer than wait.
	AskLoads func(ctx context.Context, nodes []topology.NodeID, pipeline string, wait time.Duration) map[topology.NodeID][]admit.Load
	// Exec makes a role that the log has the command of. nil: this node runs no such commands.
	Exec func(topology.Pipeline, topology.Role) (Role, error)
	// Receive gets what a role with a Spec needs, which may take long. The files stay until release is called. nil: this node runs no
	// such roles.
	Receive func(context.Context, topology.Pipeline, topology.Role) (maker Maker, release func(), err error)
	// Process makes a role of a pipeline whose Home is this node.
	Process func(topology.Pipeline, topology.Role) (Role, error)
	Hooks   *stream.Hooks // nil: none
	Log     *slog.Logger
}

// BugEpochGen is a bug for the simulator to find: the version of a pipeline is used as the generation of its sources.
const BugEpochGen stream.Bug = "epoch for generation"

// common is what the roles and injections of a node share.
type common struct {
	Config
	Jobs        jobs.Hands // what the roles have in hand
	checkpoints *checkpoints
	positions   *positions                        // nil: only the log has them
	group       sync.WaitGroup                    // of roles and their proposals
	claims      atomic.Pointer[map[uint64]uint64] // the numbers of the claims in the State, by source
	ejects      atomic.Bool                       // what canEject said of the last State
	findings    chan finding
	again       chan struct{} // a flag: Runner.Run has news that is not in the State
}

// Runner runs the roles that a node serves, as the State has them. It opens the links that start at the node, and exchanges
// heartbeats with the peers of all its links. Its exported methods may be called concurrently.
type Runner struct {
	*common
	injections *injections

	epoch    atomic.Uint64 // of the last State that roles and links agree with
	followed atomic.Uint64 // the index of that State
	leaving  atomic.Bool
	retire   chan Key // tells Run to drain the links that start at the role

	proposing    atomic.Bool   // the commands of a review are on their way
	offerDue     chan struct{} // a flag: offers or leaving has changed
	offerOverdue atomic.Bool   // an offer has waited for releaseWait
	diskRests    atomic.Bool   // the disk is full or hangs, or did a moment ago

	mu      sync.Mutex
	roles   map[Key]*roleRun // ended ones too, for their counts, until their pipeline is removed
	changed chan struct{}    // closed and replaced when roles changes
	idle    map[Key]string   // why a role that this node serves does not run here
	adopted map[Key]adoption // of the roles with Adopt
	offers  map[Key]uint64   // the roles that it can run over shards, with the version of the pipeline that showed it

	// only Run uses these
	last       *consensus.State
	layout     topology.Layout
	links      *links.Set
	parcels    map[Key]*parcel
	unable     map[Key]bool // the roles that could not start for the last State
	probations map[Key]probation
	tried      map[Key]uint64 // the last version of its pipeline in which a role has fitted this node
}

// Key names a role of a pipeline.
type Key struct{ Pipeline, Role string }

// Compare orders keys by pipeline, then by role.
func (k Key) Compare(other Key) int {
	return cmp.Or(cmp.Compare(k.Pipeline, other.Pipeline), cmp.Compare(k.Role, other.Role))
}

// New makes a runner. Run starts it.
func New(cfg Config) *Runner {
	c := &common{
		Config: cfg, checkpoints: newCheckpoints(cfg.proposeCheckpoints, cfg.Log),
		findings: make(chan finding, findingsMax), again: make(chan struct{}, 1),
	}
	c.positions = newPositions(cfg)
	c.checkpoints.kept = c.positions
	return &Runner{
		common: c, injections: newInjections(c), links: cfg.Links.NewSet(),
		retire: make(chan Key), roles: make(map[Key]*roleRun), changed: make(chan struct{}), idle: make(map[Key]string),
		adopted: make(map[Key]adoption), parcels: make(map[Key]*parcel), unable: make(map[Key]bool), probations: make(map[Key]probation),
		offers: make(map[Key]uint64), offerDue: make(chan struct{}, 1), tried: make(map[Key]uint64),
		last: jobs.StripJobs(cfg.Consensus.State()),
	}
}

// Run follows the State until ctx is done. Then it waits for its goroutines: those of roles, links and checkpoints.
func (rn *Runner) Run(ctx context.Context) (err error) {
	defer func() { err = cmp.Or(rn.positions.save(), err) }()
	defer rn.group.Wait()
	defer rn.links.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	rn.group.Go(func() { rn.checkpoints.run(ctx) }) // ended by cancel
	if rn.Stores != nil {
		rn.group.Go(func() { rn.offer(ctx) })     // ended by cancel
		rn.group.Go(func() { rn.watchDisk(ctx) }) // likewise
	}
	for {
		changed := rn.Consensus.Changed()
		s, old := rn.Consensus.State(), rn.last
		rn.last = jobs.StripJobs(s)
		if s.Began != old.Began {
			rn.witness(ctx, old)
			rn.checkpoints.resend()
			continue
		}
		rn.follow(ctx, s)
		var later <-chan time.Time
		if rn.review(ctx, s) {
			later = time.After(reviewEvery)
		}
		select {
		case <-changed:
		case <-later:
		case <-rn.again:
		case key := <-rn.retire:
			rn.endLinks(key)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// endLinks drains the links that start at a role of this node.
func (rn *Runner) endLinks(key Key) {
	rn.layout.Links = slices.DeleteFunc(slices.Clone(rn.layout.Links), func(l topology.Link) bool {
		ends := l.From == rn.Self.ID && l.Pipeline == key.Pipeline && l.Edge.From == key.Role
		if ends {
			rn.links.Drain(l)
		}
		return ends
	})
}

// follow makes the roles and links of this node agree with s.
func (rn *Runner) follow(ctx context.Context, s *consensus.State) {
	defer rn.epoch.Store(s.Epoch)
	defer rn.followed.Store(s.Index)
	rn.claims.Store(claimsOf(s))
	rn.ejects.Store(rn.canEject(s))
	clear(rn.unable)
	var live []topology.Pipeline
	for _, p := range s.Pipelines {
		whole := p.Whole()
		if p.Failed != nil {
			rn.stop(whole, errors.New(p.Failed.Reason))
			continue
		}
		live = append(live, whole)
		for _, r := range whole.Roles {
			rn.start(ctx, s, p, r)
		}
		rn.shareRates(s, whole)
		rn.shareWork(whole, s.Roster)
		rn.end(whole)
	}
	rn.forget(s)
	rn.cancelParcels(s)
	if _, in := s.Node(rn.Self.ID); !in {
		return // a node that leaves keeps its links until they are drained
	}
	layout := topology.ComputeFor(live, s.Roster, rn.Self.ID)
	rn.Layout(s.Epoch, layout) // without the claims, which no epoch knows
	layout.Links = slices.DeleteFunc(layout.Links, s.Spare)
	open, drain := topology.Diff(rn.layout, layout)
	if rn.leaving.Load() { // nodes that left the roster may be draining too, and need the links between us
		layout.Links = slices.Concat(layout.Links, drain)
		slices.SortFunc(layout.Links, topology.Link.Compare)
		drain = nil
	}
	rn.layout = layout
	for _, l := range drain {
		rn.links.Drain(l)
	}
	for _, l := range open {
		if l.From == rn.Self.ID && !rn.openLink(l) { // the next Diff shall open it, since its role may run by then
			rn.layout.Links = slices.DeleteFunc(slices.Clone(rn.layout.Links), func(m topology.Link) bool { return m == l })
		}
	}
	peers := make(map[topology.NodeID]bool)
	for _, l := range layout.Links {
		peers[l.From], peers[l.To] = true, true
	}
	rn.links.Beat(ctx, peers)
}

// openLink opens a link, and reports false if the role where it starts does not run here.
func (rn *Runner) openLink(l topology.Link) bool {
	rr := rn.get(Key{l.Pipeline, l.Edge.From})
	if rr == nil || rr.outlet == nil {
		return false // start has logged why
	}
	rn.links.Open(rr.ctx, rr.outlet, l)
	return true
}

// idles returns a copy of idle, by "pipeline/role".
func (rn *Runner) idles() map[string]string {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	why := make(map[string]string, len(rn.idle))
	for key, text := range rn.idle {
		why[key.Pipeline+"/"+key.Role] = text
	}
	return why
}

// claim returns the number of the newest claim on a source; 0: there is none.
func (c *common) claim(source uint64) uint64 { return (*c.claims.Load())[source] }

// claimsOf returns the numbers of all claims, by source.
func claimsOf(s *consensus.State) *map[uint64]uint64 {
	claims := make(map[uint64]uint64)
	for _, p := range s.Pipelines {
		for _, c := range p.Claims {
			claims[stream.SourceID(p.Name, c.Role, c.Partition)] = c.Number
		}
	}
	return &claims
}

// stop ends all roles of a pipeline.
func (rn *Runner) stop(p topology.Pipeline, why error) {
	for _, r := range p.Roles {
		if rr := rn.get(Key{p.Name, r.Name}); rr != nil {
			rr.cancel(why)
		}
	}
}

// end ends the roles that a pipeline no longer has, or that another node serves as its Home.
func (rn *Runner) end(p topology.Pipeline) {
	for _, rr := range rn.all() {
		if rr.key.Pipeline != p.Name || rr.ctx.Err() != nil {
			continue
		}
		why := fmt.Errorf("node %s is the home of pipeline %s now", p.Home, p.Name)
		if _, has := p.Role(rr.key.Role); !has {
			why = fmt.Errorf("version %d of pipeline %s has no role %s", p.Version, p.Name, rr.key.Role)
		} else if p.Home == "" || p.Home == rn.Self.ID {
			continue
		}
		rn.Log.Info("role ends", "pipeline", p.Name, "role", rr.key.Role)
		rr.cancel(why)
	}
}

func (rn *Runner) get(key Key) *roleRun {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return rn.roles[key]
}

func (rn *Runner) all() []*roleRun {
	rn.mu.Lock()
	defer rn.mu.Unlock()
	return slices.SortedFunc(maps.Values(rn.roles), func(a, b *roleRun) int { return a.key.Compare(b.key) })
}

// StopReading makes all taps stop for good, before the node leaves. Records that were read go on. It reports whether this call was the
// first.
func (rn *Runner) StopReading() bool {
	first := !rn.leaving.Swap(true)
	for _, rr := range rn.all() {
		if !rr.windowed() { // a role with a window to emit reads on
			rr.stopReading()
		}
	}
	rn.injections.stop()
	wait.Notify(rn.offerDue)
	return first
}

// Leaving reports whether StopReading was called.
func (rn *Runner) Leaving() bool { return rn.leaving.Load() }

// SaveCheckpoints brings the last checkpoints to the log. It gives up after LeaveTimeout.
func (rn *Runner) SaveCheckpoints(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, LeaveTimeout)
	defer cancel()
	rn.checkpoints.save(ctx)
}

// Peek shows the records that leave this node on an edge. The context ends with the role. The peek is nil if the role does not run
// here, or does not have the edge yet.
func (rn *Runner) Peek(pipeline string, edge topology.Edge) (*stream.Peek, context.Context, error) {
	rr := rn.get(Key{pipeline, edge.From})
	if rr == nil || rr.outlet == nil || rr.ctx.Err() != nil {
		return nil, nil, nil
	}
	p, err := rr.outlet.Peek(edge)
	if errors.Is(err, stream.ErrNoEdge) {
		return nil, nil, nil
	}
	return p, rr.ctx, err
}
