package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/consensus"
	"weir/node/api"
	"weir/node/links"
	"weir/node/report"
	"weir/stream"
	"weir/topology"
)

const (
	// InjectionsMax is how many injections into one role a node runs at the same time. Each has a slot, whose name is used again:
	// receivers remember each source and link for a while.
	InjectionsMax = 16
	// injectionLinksMax is how many nodes of a role an injection opens links to.
	injectionLinksMax = 8
	// injectionEnd is how long the links may take to bring the last low water, after all records are acked.
	injectionEnd = time.Second
	// replayClaim is the claim of replayed letters. It fences nothing, and tells slow roles that the records may come again.
	replayClaim = 1
)

// MergeAgain is the advice for dead letters whose merge lacks the other parts.
const MergeAgain = "drop the letters and give their records to a tap again, or start over with --from-start"

// forkReader is the Reader of an Injection that replays forks. Role is then their merge, and Pieces is as in stream.OutletConfig.
type forkReader interface{ Pieces() []stream.Letter }

// Injection brings records into a pipeline that do not come from a tap of a node: those of weir put and replayed dead letters.
type Injection struct {
	Pipeline string
	Tap      string // the put tap whose edges the records take; "": they go to Role
	Role     string
	Reader   stream.Reader
	Partial  bool // Reader skips records that a later injection with the same ID will bring.

	// Resumable has the sources of interrupted injections. A new ID avoids them, since sinks remember only a few generations of each.
	// It is a pointer, so that Injection stays comparable.
	Resumable *map[uint64]bool

	// Inject sets these.
	Port string    // of its edges: no other injection has the same at the same time
	ID   stream.ID // of its source; a caller sets it to resume an earlier injection

	outlet  *stream.Outlet // nil: not yet; the mu of injections guards outlet, source and blocked
	source  *stream.Source
	blocked bool // Its records wait at a role that has halted.
}

// injections runs the injections of a node.
type injections struct {
	*common

	mu      sync.Mutex
	slots   map[string]bool // those in use, by "pipeline/role#slot"
	running map[*Injection]context.CancelFunc
	ended   bool                // the node leaves
	past    map[Key]report.Role // totals of ended injections, by put tap
}

func newInjections(c *common) *injections {
	return &injections{
		common: c, slots: make(map[string]bool), running: make(map[*Injection]context.CancelFunc), past: make(map[Key]report.Role),
	}
}

// stop ends the reading of all injections. Records that were read go on.
func (is *injections) stop() {
	is.mu.Lock()
	defer is.mu.Unlock()
	is.ended = true
	for _, stop := range is.running {
		stop()
	}
}

// busy reports whether any injection runs that is not blocked.
func (is *injections) busy() bool {
	return is.some(func(in *Injection) bool { return !in.blocked })
}

// some reports whether f holds for a running injection. It calls f under mu.
func (is *injections) some(f func(*Injection) bool) bool {
	is.mu.Lock()
	defer is.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Keys(is.running)), f)
}

// replays reports whether the injection brings dead letters into a pipeline.
func (in *Injection) replays(pipeline string) bool { return in.Pipeline == pipeline && in.Tap == "" }

// block notes that the replays which enter at these roles cannot finish.
func (is *injections) block(pipeline string, roles map[string]bool) {
	p, _ := is.Consensus.State().Pipeline(pipeline)
	is.mu.Lock()
	defer is.mu.Unlock()
	for in := range is.running {
		if in.replays(pipeline) && slices.ContainsFunc(in.roles(p), func(role string) bool { return roles[role] }) {
			in.blocked = true
		}
	}
}

// acked returns how many records of the running injections are acked.
func (is *injections) acked() (n uint64) {
	is.mu.Lock()
	defer is.mu.Unlock()
	for in := range is.running {
		if in.source != nil {
			n += in.source.Stats().Acked
		}
	}
	return n
}

// reserve takes a slot for an injection. end gives the slot back.
func (is *injections) reserve(in *Injection, stop context.CancelFunc) (end func(), err error) {
	is.mu.Lock()
	defer is.mu.Unlock()
	if is.ended {
		return nil, api.Unavailable.Errorf("this node is about to leave: ask another")
	}
	role := cmp.Or(in.Tap, in.Role)
	for i := range InjectionsMax {
		name := fmt.Sprintf("put-%d", i+1)
		slot := in.Pipeline + "/" + role + "#" + name
		if is.slots[slot] {
			continue
		}
		is.slots[slot], is.running[in] = true, stop
		in.Port = name
		if in.ID == (stream.ID{}) {
			in.ID = stream.ID{Source: stream.SourceID(in.Pipeline, role, string(is.Self.ID)+"#"+name), Gen: newGeneration()}
			for in.Resumable != nil && (*in.Resumable)[in.ID.Source] {
				in.ID.Source++
			}
		}
		return func() {
			is.mu.Lock()
			defer is.mu.Unlock()
			delete(is.slots, slot)
			delete(is.running, in)
		}, nil
	}
	return nil, api.Busy.Errorf(
		"this node already brings records to %s/%s for %d others: try again, or ask another node", in.Pipeline, role, InjectionsMax)
}

// edges returns the edges that the records take, with the injection's port.
func (in *Injection) edges(p consensus.Pipeline) (es []topology.Edge) {
	if in.Tap == "" {
		for _, role := range in.roles(p) {
			es = append(es, topology.Edge{Port: in.Port, To: role})
		}
		return es
	}
	for _, e := range p.Whole().Graph.Out(in.Tap) {
		if !p.Closed(e) {
			es = append(es, topology.Edge{From: in.Tap, Port: in.Port, To: e.To})
		}
	}
	return es
}

// roles returns those at which the records enter, if there is no tap.
func (in *Injection) roles(p consensus.Pipeline) []string {
	if _, forks := in.Reader.(forkReader); !forks {
		return []string{in.Role}
	}
	fork := p.ForkOf(in.Role)
	within := p.Index().Downstream(nil, fork)
	before := slices.DeleteFunc(p.Upstream(in.Role), func(role string) bool { return !within[role] || role == fork })
	return append(before, in.Role)
}

// routes are those of its edges. Records that enter at a role go to the nodes that get them by a keyed edge.
func (in *Injection) routes(s *consensus.State, p consensus.Pipeline) map[topology.Edge]topology.Route {
	routes := make(map[topology.Edge]topology.Route)
	if in.Tap != "" {
		for e, route := range p.Routes(in.Tap, s.Roster) {
			e.Port = in.Port
			routes[e] = route
		}
		return routes
	}
	whole := p.Whole()
	for _, role := range in.roles(p) {
		route := topology.Route{Compress: whole.CompressInto(role)}
		for _, e := range whole.Graph.In(role) {
			if key, keyed := whole.Key(e); keyed {
				route.Key, route.Owners = key, p.OwnersOf(role, s.Roster)
			}
		}
		routes[topology.Edge{Port: in.Port, To: role}] = route
	}
	return routes
}

// fits returns an error if the pipeline does not take these records.
func (in *Injection) fits(p consensus.Pipeline, known bool) error {
	role := cmp.Or(in.Tap, in.Role)
	r, has := p.Role(role)
	_, forks := in.Reader.(forkReader)
	switch {
	case !known:
		return api.NotFound.Errorf("there is no pipeline %s", in.Pipeline)
	case p.Failed != nil:
		return api.NotYet.Errorf("pipeline %s failed: %s: mend that and apply it again first", in.Pipeline, p.Failed.Reason)
	case p.Removed:
		return api.NotYet.Errorf("pipeline %s is being removed", in.Pipeline)
	case !has, (r.Kind == topology.KindTap) != (in.Tap != ""), in.Tap != "" && !r.Put:
		return api.NotFound.Errorf("pipeline %s has no role %s any more that takes these records", in.Pipeline, role)
	case in.Tap == "" && !forks && p.MergeOf(role) != "":
		return api.Misplaced.Errorf("merge %s has not kept the other parts of these records: %s", p.MergeOf(role), MergeAgain)
	}
	return nil
}

// runStopped is why a pipeline failed.
type runStopped struct {
	reason string
	exit   int
}

func (e *runStopped) Error() string { return e.reason }

// ExitCode is the exit code of the command that runs the pipeline.
func (e *runStopped) ExitCode() int { return e.exit }

// Inject reads records and brings them into a pipeline until the reader ends or the node leaves. It returns nil when all that were
// read are acked. It waits while the pipeline is paused, or no node takes the records.
func (rn *Runner) Inject(ctx context.Context, in *Injection) error {
	is := rn.injections
	work, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	reading, stopReading := context.WithCancel(work)
	defer stopReading()
	s := is.Consensus.State()
	p, known := s.Pipeline(in.Pipeline)
	if err := in.fits(p, known); err != nil {
		return err
	}
	release, err := is.reserve(in, stopReading)
	if err != nil {
		return err
	}
	defer release()
	var pieces func() []stream.Letter
	if r, forks := in.Reader.(forkReader); forks {
		pieces = r.Pieces
	}
	outlet := stream.NewOutlet(stream.OutletConfig{
		Slack: is.Slack, Pieces: pieces,
		Pipeline: in.Pipeline, Role: in.Tap, Budget: is.Budget, NoLowWater: in.Partial,
		Share: is.Budget.Max() / int64(len(is.Roles)+1), RecordMax: p.RecordMax, Hooks: is.Hooks, OnHealth: is.onHealth(in.Pipeline),
		Fail: func(reason string, exit int) { cancel(&runStopped{reason, exit}) },
	})
	cfg := stream.SourceConfig{ID: in.ID.Source, Gen: in.ID.Gen, Partition: in.Port, Reader: in.Reader, Outlet: outlet, Budget: is.Budget}
	if in.replays(p.Name) {
		cfg.Claim = replayClaim
	}
	source := stream.NewSource(cfg)
	source.Pause(true) // until follow has given the outlet its edges, and looked whether the pipeline is paused
	is.show(in, outlet, source)
	defer is.count(in)
	set := is.Links.NewSet()
	following, stopFollowing := context.WithCancel(work)
	followed := make(chan struct{})
	go func() { // ended by stopFollowing, or when the pipeline takes nothing more
		defer close(followed)
		if err := is.follow(work, following, in, set); err != nil {
			cancel(err)
		}
	}()
	err = source.Run(work, reading)
	stopFollowing()
	<-followed
	if err == nil { // the links still have to bring the last low water
		last, stop := context.WithTimeout(work, injectionEnd)
		set.DrainAll(last)
		stop()
	}
	if work.Err() != nil {
		err = context.Cause(work)
	}
	cancel(nil)
	set.Wait()
	outlet.Close()
	if stopped, ok := errors.AsType[*runStopped](err); ok {
		is.proposeFailure(ctx, in.Pipeline, stopped.reason, stopped.exit)
	}
	return err
}

// follow opens and drains links as the State requires, until following is done or the pipeline takes no more records. The links
// live until ctx is done.
func (is *injections) follow(ctx, following context.Context, in *Injection, set *links.Set) error {
	for {
		changed := is.Consensus.Changed()
		s := is.Consensus.State()
		p, known := s.Pipeline(in.Pipeline)
		if err := in.fits(p, known); err != nil {
			return err
		}
		if !in.revise(s, p, is.canEject(s)) {
			return api.Unavailable.Errorf("%v: bring them again", errStranded)
		}
		in.source.Pause(p.Paused || slices.Contains(p.PausedRoles, in.Tap))
		set.Want(ctx, in.outlet, is.targets(s, p, in))
		select {
		case <-changed:
		case <-following.Done():
			return nil
		}
	}
}

// revise gives the outlet the edges of a pipeline. It reports false if records are on an edge that has ended or changed.
func (in *Injection) revise(s *consensus.State, p consensus.Pipeline, canEject bool) bool {
	from, _ := p.Role(in.Tap)
	in.outlet.Route(pin(in.routes(s, p), s, p, canEject))
	if !in.outlet.Revise(in.edges(p), from.Send) {
		return false
	}
	closing := in.outlet.Closing()
	for i := range closing {
		closing[i].Port = "" // the port in the graph
	}
	return !stranded(closing, p)
}

// targets returns the links that an injection needs: for each edge one to every node of its role, up to injectionLinksMax where the
// edge has no key.
func (is *injections) targets(s *consensus.State, p consensus.Pipeline, in *Injection) map[topology.Link]bool {
	whole := p.Whole()
	want, routes := make(map[topology.Link]bool), in.routes(s, p)
	for _, st := range in.outlet.Stats() { // with the edges that end: they need links while they have records
		e := st.Edge
		if in.Tap != "" && !slices.Contains(whole.Graph.Edges, topology.Edge{From: e.From, To: e.To}) {
			continue
		}
		var ids []topology.NodeID
		for _, node := range s.Roster {
			if whole.ServedBy(node, e.To) && !s.Spare(topology.Link{Pipeline: p.Name, Edge: e, To: node.ID}) {
				ids = append(ids, node.ID)
			}
		}
		score := func(id topology.NodeID) uint64 { return xxh3.HashString(string(is.Self.ID) + " " + string(id)) }
		slices.SortFunc(ids, func(a, b topology.NodeID) int { return cmp.Compare(score(a), score(b)) })
		if routes[e].Owners == nil {
			ids = ids[:min(len(ids), injectionLinksMax)]
		}
		for _, id := range ids {
			want[topology.Link{Pipeline: p.Name, Edge: e, From: is.Self.ID, To: id}] = true
		}
	}
	return want
}
