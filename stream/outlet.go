package stream

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/wait"
	"weir/stream/wire"
	"weir/topology"
)

// OutletConfig configures an Outlet. Pipeline, Role, Edges and Budget are needed.
type OutletConfig struct {
	Pipeline string
	Role     string
	Edges    []topology.Edge // those that start at Role
	Send     topology.Send
	Budget   *Budget
	// Share is how many bytes of the budget this outlet may pin at most, 0 = all. A tap gets a part, so that the roles
	// behind it on the same node always have memory.
	Share     int64
	RecordMax int // bytes of a body; 0 = RecordBytesMax
	// BlockMax is the most bytes of a tap's blocks, where these may be above RecordMax. Then only Share bounds the bytes of a window,
	// since each worker needs a block.
	BlockMax int
	// Fail is called once, with the reason why the run must stop: a record failed too often, or a role can never work. It
	// must not block.
	Fail func(reason string, exitCode int)
	// Stamp returns the headers of what a handler made of a record since began; nil: those that the handler gave it.
	Stamp func(of *Record, header map[string]string, began time.Time) map[string]string
	// Slack is how much longer than usual to wait for an ACK, since this process runs late; nil: 0.
	Slack func() time.Duration
	Hooks *Hooks // nil but in the simulator

	dropAcks bool // test hook: records are done with once written, as if nobody acked
}

// Outlet hands on the records of one role on one node. It picks a link for each record, and keeps the record until the nodes
// behind that link have acked it. Its methods may be called concurrently.
type Outlet struct {
	cfg   OutletConfig
	path  uint64 // hash of the role, for the paths of its outputs
	meter *meter // of the role

	ports atomic.Pointer[[]string] // of open edges, for check
	ways  atomic.Pointer[ways]

	mu      sync.Mutex
	send    topology.Send
	edges   []*outEdge      // with closed ones
	open    []*outEdge      // in the order of the graph
	lossy   []*outEdge      // the open ones that are lossy
	fan     fan             // used again for each output
	waiters []chan struct{} // emitters without credit
	pinned  int64           // bytes, by all senders and unassigned records
	timer   *time.Timer     // for records that are to be tried later; nil: none yet
	rings   time.Time       // when timer fires; zero: it is not set
	look    time.Time       // when lookIfDue is to look next; zero: it need not
	known   lowWaters       // what receivers knew of sources
	routes  map[topology.Edge]topology.Route
	failed  bool // the run must stop: what was nacked stays here
	closed  bool // un-acked records are forgotten

	lacksMemory bool // at the last wait of an emitter
}

// outEdge is one edge that starts at the outlet's role. The outlet's mu guards it.
type outEdge struct {
	edge      topology.Edge
	closed    bool // it gets no new records
	trail     topology.Trail
	senders   []*Sender
	turn      int
	backoff   edgePause
	lowWaters lowWaters
	peeks     []*Peek // who looks at it

	// Records without a link:
	unassigned []unassigned // these go before new records
	nacked     []unassigned // each for another node than the one that nacked it
	retries    []unassigned // not before they are due
	quarantine quarantine
	keyed      *keyedEdge // nil: any node may have any record
	lossy      *lossyEdge // nil: it drops none

	records, deliveries, redelivered uint64
	acks, nacks                      uint64
	firstRedelivered                 time.Time // when the first redelivered record was acked
	latency                          histogram
	inflight                         int // records in senders' windows
	parked                           int // of these, those that may wait for others at a role that gathers
	waiting                          int // emitters
}

// NewOutlet makes an outlet without links.
func NewOutlet(cfg OutletConfig) *Outlet {
	if cfg.RecordMax == 0 {
		cfg.RecordMax = RecordBytesMax
	}
	if cfg.Share == 0 {
		cfg.Share = cfg.Budget.max
	}
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	o := &Outlet{cfg: cfg, known: make(lowWaters), path: rolePath(cfg.Pipeline, cfg.Role), meter: &meter{at: time.Now()}}
	o.Revise(cfg.Edges, cfg.Send)
	return o
}

// item is one output on its way to the links.
type item struct {
	rec  wire.Record
	port string
	at   place
	parent
}

// parent is what an output counts for.
type parent struct {
	t        *tree
	siblings *siblings // nil: no role ahead gathers it with other outputs
}

// check refuses an output that no link could carry.
func (o *Outlet) check(out *Out) error {
	if len(out.Body) > max(o.cfg.RecordMax, o.cfg.BlockMax) {
		return fmt.Errorf("a record of %d bytes: at most %d (key record-max)", len(out.Body), o.cfg.RecordMax)
	}
	if out.Key != nil || out.Header != nil {
		r := wire.Record{Key: out.Key, Header: out.Header}
		if err := r.Check(); err != nil {
			return err
		}
	}
	if o.carries(out.Port) {
		return nil
	}
	return o.noEdge(out.Port)
}

// carries reports whether an open edge starts at a port.
func (o *Outlet) carries(port string) bool { return slices.Contains(*o.ports.Load(), port) }

func (o *Outlet) noEdge(port string) error {
	return fmt.Errorf("role %s, port %q: %w", o.cfg.Role, port, ErrNoEdge)
}

// emit hands on items in order. It blocks while no link of an edge has credit, window and memory. Items that were handed on
// before an error stay handed on.
func (o *Outlet) emit(ctx context.Context, items []item) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	for i := range items {
		it := &items[i]
		if !o.gathered() && !it.at.none {
			if err := o.emitPlain(ctx, it); err != nil {
				return err
			}
		}
		if o.gathered() { // perhaps by a change that came while emitPlain waited
			if err := o.emitTrailed(ctx, it); err != nil {
				return err
			}
		}
	}
	return nil
}

// emitPlain hands on an item by the edges that have no trails, one after the other.
func (o *Outlet) emitPlain(ctx context.Context, it *item) (err error) {
	need := wire.RecordBytes(&it.rec)
	sent := false
	for k := 0; k < len(o.edges) && !(sent && o.split()); k++ { // there may be more after a wait
		e, done := o.edges[k], false
		switch {
		case e.closed || e.lossy != nil || e.trail.Way > 0 || e.edge.Port != it.port:
			continue
		case e.keyed != nil:
			done, err = o.emitKeyed(ctx, e, it)
		default:
			done, err = o.emitAny(ctx, e, it, need)
		}
		if err != nil {
			return err
		}
		if sent = sent || done; !sent { // closed while we waited: another edge may have come for it
			k = -1
		}
	}
	it.at.onlyWays = o.emitLossy(it, need) || sent
	if !it.at.onlyWays && !o.gathered() { // its last edge was closed since it was checked
		return o.noEdge(it.port)
	}
	return nil
}

func (o *Outlet) split() bool { return o.send == topology.SendSplit }

// offer hands on one item without waiting: all its edges take the item, or none.
func (o *Outlet) offer(it *item) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.gathered() { // since the handler began
		if busy, err := o.offerTrailed(it); busy == nil {
			return err
		}
		return ErrBusy
	}
	need := wire.RecordBytes(&it.rec)
	var links []*Sender
	var keyed []*outEdge
	for _, e := range o.edges {
		if e.closed || e.edge.Port != it.port || e.lossy != nil {
			continue
		}
		if e.keyed != nil {
			if e.keyed.full(o, need) {
				return ErrBusy
			}
			keyed = append(keyed, e)
			continue
		}
		s := o.best(e, need)
		if s == nil {
			return ErrBusy
		}
		links = append(links, s)
		if o.split() {
			break
		}
	}
	if !o.emitLossy(it, need) && len(links)+len(keyed) == 0 {
		return o.noEdge(it.port)
	}
	for _, e := range keyed {
		o.offerKeyed(e, it)
	}
	for _, s := range links { // the second edge may go beyond the memory that both looked at
		o.push(s, it, need)
	}
	return nil
}

// emitAny puts an item on any link of an edge, when one can take it. It reports false if the edge is closed before.
func (o *Outlet) emitAny(ctx context.Context, e *outEdge, it *item, need int) (bool, error) {
	for !e.closed {
		s, freed := o.best(e, need), uint64(0)
		if s == nil {
			freed = o.cfg.Budget.freed()
			s = o.best(e, need) // memory may have come free in between
		}
		if s != nil {
			o.push(s, it, need)
			return true, nil
		}
		e.waiting++
		err := o.wait(ctx, need, freed)
		e.waiting--
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

// wait gives up mu until a record was acked or written, or a link opened, here. Where the node's memory is short, it also
// returns when some memory was freed after freed was read.
func (o *Outlet) wait(ctx context.Context, need int, freed uint64) error {
	ready := make(chan struct{}, 1) // a flag
	o.waiters = append(o.waiters, ready)
	o.lacksMemory = !o.room(pendingBytes(need))
	o.cfg.Budget.awaitFreed(ready, pendingBytes(need), freed)
	o.mu.Unlock()
	defer o.mu.Lock()
	o.meter.wait(1)
	defer o.meter.wait(-1)
	select {
	case <-ready:
		return nil
	case <-ctx.Done():
		o.cfg.Budget.forget(ready)
		o.mu.Lock()
		defer o.mu.Unlock()
		o.waiters = slices.DeleteFunc(o.waiters, func(c chan struct{}) bool { return c == ready })
		return context.Cause(ctx)
	}
}

// wake lets all waiting emitters look again.
func (o *Outlet) wake() {
	for _, ready := range o.waiters {
		wait.Raise(ready)
	}
	o.waiters = o.waiters[:0]
}

// best returns the best link that can take a record of need bytes now: of e, or with split of all edges of e's port. An edge
// whose unassigned records wait for a link takes no new ones.
func (o *Outlet) best(e *outEdge, need int) *Sender {
	var best *Sender
	for _, other := range o.edges {
		if other != e && (!o.split() || other.closed || other.edge.Port != e.edge.Port) ||
			len(other.unassigned) > 0 || other.kept() > 0 && o.swamped(other, need) {
			continue
		}
		if s := o.pick(other, need, excluded{}); s != nil && (best == nil || s.untaken() < best.untaken()) {
			best = s
		}
	}
	return best
}

// kept is how many records of an edge came back and wait.
func (e *outEdge) kept() int {
	n := len(e.nacked) + len(e.retries) + e.quarantine.held()
	if e.keyed != nil {
		n += e.keyed.held
	}
	return n
}

// swamped reports whether so many records of an edge came back that it gets no new ones. Those that came back are in no window,
// but need a bound as well. New records would also slow down the suspects that an order waits for.
func (o *Outlet) swamped(e *outEdge, need int) bool {
	return e.kept() >= windowRecords || e.inflight == 0 && !o.room(pendingBytes(need)) || e.quarantine.holdsUpOrder()
}

// push puts an item on a link.
func (o *Outlet) push(s *Sender, it *item, need int) {
	s.e.note(&it.rec, it.t)
	o.place(s, &it.rec, it.parent, need)
}

// note counts a new record of an edge as an output of t.
func (e *outEdge) note(r *wire.Record, t *tree) {
	atomic.AddInt32(&t.left, 1)
	e.records++
	for _, p := range e.peeks {
		p.see(r)
	}
}

// excluded says to which links a record may not go.
type excluded struct {
	node     topology.NodeID // this node, unless it is the only one
	suspects bool            // those that have a suspect
	isolated bool            // those that have an isolated one
}

// pick returns the link of e with the fewest records not yet taken, among those that can take a record of need bytes. Equal
// links take turns.
func (o *Outlet) pick(e *outEdge, need int, not excluded) *Sender {
	var best *Sender
	bestAt, others := 0, false
	for k := range e.senders {
		at := (e.turn + k) % len(e.senders)
		s := e.senders[at]
		others = others || s.peer != not.node && !s.draining
		if s.peer == not.node || not.suspects && s.suspects.count > 0 || not.isolated && s.suspects.isolated ||
			!o.ready(s, need) || best != nil && s.untaken() >= best.untaken() {
			continue
		}
		best, bestAt = s, at
	}
	if best == nil && not.node != "" && !others {
		o.cfg.Hooks.Sometimes("a nacked record goes back to the only node")
		not.node = ""
		return o.pick(e, need, not)
	}
	e.turn = bestAt + 1
	return best
}

// ready reports whether s can take a record of need bytes now.
func (o *Outlet) ready(s *Sender, need int) bool {
	if s.draining || s.win.next >= s.limit || s.win.full() {
		o.cfg.Hooks.Sometimes("a link has no credit")
		return false
	}
	if c := s.pending; c != nil {
		return len(c.buf)+need <= cap(c.buf)
	}
	if s.e.inflight == s.e.parked {
		return true // an edge may always have one record in flight
	}
	size := pendingBytes(need)
	if s.e.lossy != nil && !o.lossyFits(s.e, size) {
		return false
	}
	if o.fits(s, size) {
		return true
	}
	o.cfg.Hooks.Sometimes("a window has no room for another chunk")
	if s.live*2 < s.pinned && s.pinned != s.packed {
		o.cfg.Hooks.Sometimes("chunks are packed")
		s.pack()
	}
	return o.fits(s, size)
}

// pendingBytes is what a new pending chunk pins, for a first record of need bytes.
func pendingBytes(need int) int64 {
	return int64(chunkBytes(max(wire.BatchPrefix+need, wire.BatchBytes)))
}

// fits reports whether s may pin size bytes more.
func (o *Outlet) fits(s *Sender, size int64) bool {
	return (s.pinned+size <= windowBytes || s.win.records == 0 || o.cfg.BlockMax > 0) && o.room(size)
}

// room reports whether the outlet may pin size bytes more.
func (o *Outlet) room(size int64) bool {
	return o.pinned+size <= o.cfg.Share && o.cfg.Budget.held.Load()+size <= o.cfg.Budget.max
}

// Writable reports whether each edge could take a small record now.
func (o *Outlet) Writable() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, e := range o.edges {
		if !e.closed && e.lossy == nil && (e.keyed == nil && o.best(e, 1) == nil || e.keyed != nil && e.keyed.full(o, 1)) {
			return false
		}
	}
	return true
}

// ExitCode is the exit code that an error asks for by a method of that name, 0 for none.
func ExitCode(err error) int {
	var e interface{ ExitCode() int }
	if errors.As(err, &e) {
		return e.ExitCode()
	}
	return 0
}
