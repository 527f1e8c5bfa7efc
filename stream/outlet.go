package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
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
	// Twin is the role whose name goes into the IDs of outputs; "" = Role. Twin branches of a split share one.
	Twin string
	// Share is how many bytes of the budget this outlet may pin at most, 0 = all. A tap gets a part, so that the roles
	// behind it on the same node always have memory.
	Share     int64
	RecordMax int // bytes of a body; 0 = RecordBytesMax
	// BlockMax is the most bytes of a tap's blocks, where these may be above RecordMax. Then only Share bounds the bytes of a window,
	// since each worker needs a block.
	BlockMax int
	// Awaited says that a client waits for the ack of each record of a tap. So no sink that buffers holds them back.
	Awaited bool
	// Fail is called once, with the reason why the run must stop: a record failed too often, or a role can never work. It
	// must not block.
	Fail func(reason string, exitCode int)
	// Stamp returns the headers of what a handler made of a record since began; nil: those that the handler gave it.
	Stamp func(of *Record, header map[string]string, began time.Time) map[string]string
	// Slack is how much longer than usual to wait for an ACK, since this process runs late; nil: 0.
	Slack func() time.Duration
	Hooks *Hooks // nil but in the simulator

	dropAcks bool // test hook: records are done with once written, as if nobody acked

	// NoLowWater keeps low-water marks from going downstream. It is for a source that skips records which a later one will send.
	NoLowWater bool
	// Pieces is set for a source that replays forks. It returns what to send for the record that was read last, and must not block.
	Pieces func() []Letter

	// OnHealth is told of each change in what is known against a node downstream. It runs under a lock, and must not block.
	OnHealth func(topology.Edge, health.Finding)
}

// Outlet hands on the records of one role on one node. It picks a link for each record, and keeps the record until the nodes
// behind that link have acked it. Its methods may be called concurrently.
type Outlet struct {
	cfg   OutletConfig
	path  uint64 // hash of the role, for the paths of its outputs
	meter *meter // of the role
	stash stash  // the chunks that are spilled

	ports atomic.Pointer[[]string] // of open edges, for check
	ways  atomic.Pointer[ways]
	trip  atomic.Int64          // as measure found it
	inlet atomic.Pointer[Inlet] // of the same role; nil at a tap

	mu      sync.Mutex
	send    topology.Send
	edges   []*outEdge      // with closed ones
	open    []*outEdge      // in the order of the graph
	lossy   lossyEdges      // the open ones that are lossy
	trailed trailedEdges    // sends where roles downstream gather
	waiters []chan struct{} // emitters without credit
	pinned  int64           // bytes, by all senders and unassigned records
	alarm   alarm           // calls ring
	known   lowWaters       // what receivers knew of sources

	highWaters highWaters // has its own lock
	routes     map[topology.Edge]topology.Route
	wanted     map[topology.Edge]int // links that are open, or being opened
	demand     demand
	failed     bool // the run must stop: what was nacked stays here
	closed     bool // un-acked records are forgotten

	lacksMemory bool // at the last wait of an emitter
}

// NewOutlet makes an outlet without links.
func NewOutlet(cfg OutletConfig) *Outlet {
	cfg.RecordMax = cmp.Or(cfg.RecordMax, RecordBytesMax)
	cfg.Share = cmp.Or(cfg.Share, cfg.Budget.max)
	if cfg.Slack == nil {
		cfg.Slack = func() time.Duration { return 0 }
	}
	o := &Outlet{cfg: cfg, known: make(lowWaters), path: rolePath(cfg.Pipeline, cmp.Or(cfg.Twin, cfg.Role)), meter: &meter{at: time.Now()}}
	o.stash.budget, o.stash.hooks = cfg.Budget, cfg.Hooks
	o.trailed.o, o.alarm.ring = o, o.ring
	o.wanted = make(map[topology.Edge]int)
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
	ackGroup *ackGroup // nil: no role ahead gathers it with other outputs
	failure  *failure  // the last one of the output; nil: it has had none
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
	if o.cfg.Pieces != nil {
		return o.emitFork(ctx, &items[0])
	}
	for i := range items {
		it := &items[i]
		if !o.gathered() && !it.at.none {
			if err := o.emitDirect(ctx, it); err != nil {
				return err
			}
		}
		if o.gathered() { // perhaps by a change that came while emitDirect waited
			if err := o.trailed.emit(ctx, it); err != nil {
				return err
			}
		}
	}
	return nil
}

// emitDirect hands on an item by the edges that have no trails, one after the other.
func (o *Outlet) emitDirect(ctx context.Context, it *item) error {
	sent := false
	for k := 0; k < len(o.edges) && !(sent && o.split()); k++ { // there may be more after a wait
		e := o.edges[k]
		if !e.direct || e.edge.Port != it.port || e.passesOver(&it.rec) {
			continue
		}
		done, err := e.kind.emitRecord(ctx, e.copyOf(it.rec), it.parent)
		if err != nil {
			return err
		}
		if sent = sent || done; !sent { // closed while we waited: another edge may have come for it
			k = -1
		}
	}
	it.at.sentDirect = o.lossy.offer(it) || sent
	if !it.at.sentDirect && !o.gathered() { // its last edge was closed since it was checked
		return o.noEdge(it.port)
	}
	return nil
}

// offer hands on one item without waiting: all its edges take the item, or none.
func (o *Outlet) offer(it *item) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.gathered() { // since the handler began
		if busy, err := o.trailed.offer(it); busy == nil {
			return err
		}
		return ErrBusy
	}
	need := wire.RecordBytes(&it.rec)
	takers := make([]*outEdge, 0, 8) // on the stack
	for _, e := range o.edges {
		if !e.direct || e.edge.Port != it.port || e.passesOver(&it.rec) {
			continue
		}
		if !e.kind.reserveRoom(need, false) {
			return ErrBusy
		}
		if takers = append(takers, e); o.split() {
			break
		}
	}
	if !o.lossy.offer(it) && len(takers) == 0 {
		return o.noEdge(it.port)
	}
	for _, e := range takers { // the second edge may go beyond the memory that both looked at
		e.kind.offerRecord(e.copyOf(it.rec), it.parent)
	}
	return nil
}

func (o *Outlet) split() bool { return o.send == topology.SendSplit }

// wait gives up mu until a record was acked or written, or a link opened, here. Where the node's memory is short, it also
// returns when some memory was freed after freed was read.
func (o *Outlet) wait(ctx context.Context, need int, freed uint64) error {
	ready := make(chan struct{}, 1) // a flag
	o.waiters = append(o.waiters, ready)
	o.lacksMemory = !o.room(pendingBytes(need))
	if o.ahead() >= bufferedTrip {
		o.stall(need)
	}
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
		wait.Notify(ready)
	}
	o.waiters = o.waiters[:0]
}

// room reports whether the outlet may pin size bytes more.
func (o *Outlet) room(size int64) bool {
	return o.pinned+size <= o.cfg.Share && o.cfg.Budget.held.Load()+size <= o.cfg.Budget.max
}

// Writable reports whether each edge could take a small record now.
func (o *Outlet) Writable() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !slices.ContainsFunc(o.edges, func(e *outEdge) bool { return !e.closed && !e.kind.reserveRoom(1, false) })
}

// ExitCode is the exit code that an error asks for by a method of that name, 0 for none.
func ExitCode(err error) int {
	var e interface{ ExitCode() int }
	if errors.As(err, &e) {
		return e.ExitCode()
	}
	return 0
}

// pin counts bytes that the outlet pins more, or less.
func (o *Outlet) pin(bytes int64) {
	o.pinned += bytes
	o.cfg.Budget.pin(bytes)
}
