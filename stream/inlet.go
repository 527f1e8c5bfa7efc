package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/responsecache"
	"weir/stream/wire"
	"weir/topology"
)

// CapacityDefault is how many records a role works on at once by default.
const CapacityDefault = 50

const (
	// batchRecordsMax is the most records that a handler is given at once.
	batchRecordsMax = 256
	// sinkRecordsMax and sinkBytesMax bound one Write of a sink: enough to pay for its fsync.
	sinkRecordsMax = 4096
	sinkBytesMax   = 4 << 20
	// patience is how long records may wait while another handler loop could take them: long for a handler of
	// microseconds, short for a person.
	patience = time.Millisecond
)

// InletConfig says who handles a role's records. Handler and Budget are needed.
type InletConfig struct {
	Role      string
	Handler   Handler
	Capacity  int     // 0 = CapacityDefault
	Outlet    *Outlet // nil: a sink
	Budget    *Budget
	RecordMax int // bytes of a body; 0 = RecordBytesMax
	// HandlerLoops is how many batches the handler is given at once, 0 = up to Capacity. Otherwise each batch is as large
	// as the handler works off in burstTarget. With one loop, outputs leave in the order of their inputs, except those
	// of records that are tried again.
	HandlerLoops int
	// Procs is how many processes work on the records, where these take several at once; 0: each handler loop works by itself. Only
	// Times looks at it.
	Procs int
	// Serial gives the handler one batch at a time, of one source and as large as there is: for sinks.
	Serial bool
	// Linger is how long a Serial handler waits after the start of a batch for the next one to grow, if thousands of records come in
	// a second. It is for a sink whose acks nobody waits for one by one.
	Linger time.Duration
	// BatchRecords and BatchBytes end a batch earlier; 0 = the defaults. No record is acked before its whole batch is handed on.
	BatchRecords, BatchBytes int
	// Gather has the handler wait for records that belong together; nil: it does not.
	Gather *Gather
	// Sharing applies while Inlet.Share is on, and only without a Deadline.
	Sharing Sharing
	// OnLowWater is told of each newer low-water mark; it must not block.
	OnLowWater func(wire.LowWater)
	// OnFlush is set for a sink that buffers. It is told that a role upstream waits for the acks of what is handled; it must not block.
	OnFlush func()
	// Attempts is how often a record may fail before it is a dead letter; 0 = AttemptsDefault.
	Attempts int
	Backoff  Backoff // between two attempts; zero = none
	// Deadline is how long a handler may go without progress, 0 = for ever. Progress is an output emitted or acked, a
	// record nacked, or a call of Batch.Progress. After that its context ends, and the records that it has not handled
	// have failed.
	Deadline time.Duration
	// Dead keeps a dead letter: it returns nil when the letter is durable, and tries until ctx is done. Another
	// error stops the run. It may be called concurrently. nil: a record that cannot be handled stops the run,
	// unless an edge starts at the role's port dead.
	Dead func(context.Context, Letter) error
	// Claim returns the newest known claim of a source, 0 = none. Records that come directly from a tap with a lower
	// claim are refused. It is called under a lock: it must not block. nil: no claim is known.
	Claim func(source uint64) uint64
	Log   *slog.Logger // nil = discard
	Hooks *Hooks       // nil but in the simulator

	dropAcks bool // test hook: only credit is sent
}

// once reports whether a record has one attempt: then none may fail for another.
func (c *InletConfig) once() bool { return c.Attempts == 1 && !c.Serial }

// Inlet is all links to one role on one node, and the handler loops for their records.
// Serve may be called concurrently.
type Inlet struct {
	cfg     InletConfig
	letters deadLetters
	stash   stash       // blocks where the role gathers, and outputs that wait for their handlers
	crowded atomic.Bool // the outlet was overdrawn at the last ack
	vitals  vitals
	verdict atomic.Uint32 // see standing
	// incarnation tells this inlet from every other, whatever node it is on.
	incarnation uint64

	mu        sync.Mutex
	work      sync.Cond // for handler loops: the queue grew, busy fell, or closed
	more      sync.Cond // for Run: there is something to oversee, or closed
	cleared   sync.Cond // for handler loops with suspects: some are cleared, their link ended, or closed
	queue     []*block  // at most one of each link
	links     map[linkKey]*Receiver
	fences    fences
	claims    claims
	blames    blames
	givenUp   givenUp
	credit    credit
	intake    intake
	slots     slots
	gather    *gatherIntake // nil: the role does not gather
	pool      pool
	rate      limiter
	share     sharer
	cost      cost
	halt      halt
	linger    linger
	overseen  bool // Run looks at the queue by itself
	paused    bool // nothing is taken
	closed    bool
	waits     waits
	lowWaters lowWaters
	group     sync.WaitGroup

	flushLater bool // a FLUSH waits until the handlers have nothing to do

	repeats        responsecache.Repeats // atomic
	sinkHighWaters highWaters            // used if the role has no outlet; has its own lock
}

// linkKey is what generations of a link share.
type linkKey struct {
	edge topology.Edge
	from topology.NodeID
}

// NewInlet makes an inlet without links.
func NewInlet(cfg InletConfig) *Inlet {
	if cfg.Capacity <= 0 {
		cfg.Capacity = CapacityDefault
	}
	cfg.RecordMax = cmp.Or(cfg.RecordMax, RecordBytesMax)
	if cfg.Attempts <= 0 {
		cfg.Attempts = AttemptsDefault
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	in := &Inlet{
		cfg:         cfg,
		links:       make(map[linkKey]*Receiver),
		fences:      make(fences),
		lowWaters:   make(lowWaters),
		credit:      newCredit(cfg.Capacity),
		intake:      plainIntake{},
		incarnation: rand.Uint64()>>2 | 1<<62, // as long as any other in a frame
	}
	in.letters = deadLetters{cfg: &in.cfg, running: &in.group, waiting: make(chan struct{}, lettersMax)}
	in.stash.budget, in.stash.hooks = cfg.Budget, cfg.Hooks
	in.claims = claims{cfg: &in.cfg, seen: make(map[uint64]uint64)}
	in.slots = slots{cfg: &in.cfg, links: in.links, after: in.after, wake: func() { in.work.Signal(); in.more.Signal() }}
	in.share.in = in
	in.rate = limiter{after: in.after, wake: in.more.Signal}
	in.pool = pool{cfg: &in.cfg, meter: &meter{at: time.Now()}}
	if h, ok := cfg.Handler.(groupTaker); ok {
		in.pool.groups = h.TakesGroups()
	}
	if cfg.Serial {
		in.credit = newCredit(sinkRecordsMax)
	}
	if cfg.Gather != nil {
		in.gather = newGatherIntake(in)
		in.intake = in.gather
	}
	if cfg.Outlet != nil {
		in.pool.meter = cfg.Outlet.meter
	}
	in.pool.meter.handlers = min(cmp.Or(cfg.Procs, in.pool.most()), cfg.Capacity)
	if !cfg.Serial {
		in.share.fitCredit()
		in.credit.total = in.credit.min
	}
	in.work.L, in.more.L, in.cleared.L = &in.mu, &in.mu, &in.mu
	if cfg.Outlet != nil {
		cfg.Outlet.inlet.Store(in)
	}
	return in
}

// Run handles records until ctx is done; it returns when no handler runs any more.
func (in *Inlet) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.closed = true
		in.work.Broadcast()
		in.more.Broadcast()
		in.cleared.Broadcast()
	})
	defer stop()
	in.mu.Lock()
	in.share.ctx = context.WithValue(ctx, paceKey{}, in)
	for !in.closed {
		in.oversee(in.share.ctx)
	}
	in.mu.Unlock()
	in.group.Wait()
	in.dropStash()
	return context.Cause(ctx)
}

// dropStash gives back the memory of what still waits in a closed inlet.
func (in *Inlet) dropStash() {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.gather != nil {
		in.gather.dropAll() // links may still end or bring marks, and must find no record whose buffer is gone
	}
	if in.stash.close(); in.pool.stuck == 0 { // a handler that is stuck may still read its records
		in.stash.freeDisk()
	}
}

// Serve accepts a link, unless a newer generation of it is there, and reads until ctx is done or the link ends. It closes
// the link's conn.
func (in *Inlet) Serve(ctx context.Context, l *Incoming, from topology.NodeID) error {
	defer l.conn.Close()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := newReceiver(in, l, from, stop)
	older, err := in.open(r)
	if err != nil {
		return errors.Join(err, l.Refuse(wire.CodeRefused, err.Error()))
	}
	defer r.abandonWrite()
	defer in.close(r)
	if older != nil {
		older.fail(errors.New("a newer generation of the link is here"))
	}
	return r.run(ctx)
}

func (in *Inlet) open(r *Receiver) (older *Receiver, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	ours := linkGeneration{r.hello.Boot, r.hello.Generation}
	newest, ok := in.fences.pass(r.key, ours, func(k linkKey) bool { return in.links[k] != nil })
	unfenced := in.cfg.Hooks.Has(BugUnfenced)
	if !ok && !unfenced {
		in.cfg.Hooks.Sometimes("an older generation of a link is refused")
		return nil, fmt.Errorf("generation %d.%d of the link is not above %d.%d", ours.boot, ours.count, newest.boot, newest.count)
	}
	if older = in.links[r.key]; unfenced {
		older = nil
	}
	if older != nil {
		in.cfg.Hooks.Sometimes("a newer generation replaces a link")
		in.forget(older)
	}
	in.links[r.key] = r
	r.limit = in.credit.open()
	r.watch(EventAccept)
	return older, nil
}

// forget takes a link out; the caller has mu. Its records that handlers have are handled, but nobody gets their acks.
func (in *Inlet) forget(r *Receiver) {
	if r.gone {
		return
	}
	r.gone = true
	in.cleared.Broadcast()
	r.watch(EventEnd)
	in.credit.close(r.taken, r.limit)
	in.slots.drop(r)
	r.cancel(ranges{{Hi: r.next}})
	in.unqueue(r)
	in.share.endLoans(r)
	if in.links[r.key] == r {
		delete(in.links, r.key)
	}
	in.sumStandings()
}

// unqueue drops the records of a link that no handler has taken; the caller has mu.
func (in *Inlet) unqueue(r *Receiver) {
	in.queue = slices.DeleteFunc(in.queue, func(bl *block) bool {
		if bl.r == r {
			bl.release(in.cfg.Budget)
		}
		return bl.r == r
	})
}

func (in *Inlet) close(r *Receiver) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.forget(r)
}

// enqueue gives a block to the handler loops; false when its link was forgotten.
func (in *Inlet) enqueue(bl *block) bool {
	if in.gather != nil {
		in.stashBlock(bl)
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if bl.r.gone {
		bl.release(in.cfg.Budget)
		return false
	}
	bl.r.next += uint64(bl.left)
	bl.r.ahead += cap(bl.c.buf)
	bl.r.passed = passed{} // the State may know a newer claim by now
	in.queue = append(in.queue, bl)
	if in.linger.add(bl); in.linger.on {
		return true
	}
	if in.pool.idle > 0 {
		in.work.Signal()
	}
	if !in.overseen {
		in.more.Signal()
	}
	return true
}

// Fed reports whether a node other than self has a link to the role. The links of a paused role do not count once its
// handlers are done: other nodes get what they bring.
func (in *Inlet) Fed(self topology.NodeID) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.paused && in.pool.busy == 0 {
		return false
	}
	for key := range in.links {
		if key.from != self {
			return true
		}
	}
	return false
}

// Pause stops the handler loops from taking records, or lets them go on. They finish what they have, and the links fill
// until the senders wait.
func (in *Inlet) Pause(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.paused = on
	in.more.Signal() // it wakes who handles
}

// lowWater notes a low-water mark, and passes it on when it is new.
func (in *Inlet) lowWater(m wire.LowWater) {
	in.mu.Lock()
	var fresh bool
	if in.gather != nil {
		fresh = in.gather.noteMark(m, time.Now())
	} else {
		fresh = in.lowWaters.note(m)
	}
	in.mu.Unlock()
	if !fresh {
		return
	}
	if in.cfg.OnLowWater != nil {
		in.cfg.OnLowWater(m)
	}
	if in.cfg.Outlet != nil {
		in.cfg.Outlet.SendLowWater(m)
	}
}

// Times returns how long the role's handlers have worked, waited and rested.
func (in *Inlet) Times() Times {
	t := in.pool.meter.now()
	t.Paced = in.rested() * time.Duration(t.Handlers)
	return t
}

// InletStats is what an inlet counts.
type InletStats struct {
	Handled     uint64 // records
	Bytes       uint64 // that handlers got
	Dead        uint64 // letters made
	DeadWaiting int    // letters that have no place yet
	Stuck       int    // handlers that made no progress for too long and have not returned
	Hangs       bool   // Stuck is as many handlers as the role may have: it takes few records, or none
	Waits       string // why records are tried again later; "" where none is
	Rests       bool   // records wait for the rate

	Hung time.Duration // how long the sink's present write has lasted, from a second on
}

// Stats returns the counts.
func (in *Inlet) Stats() InletStats {
	v, _ := in.health()
	in.mu.Lock()
	defer in.mu.Unlock()
	return InletStats{
		Handled: in.pool.handled + in.cost.replayed, Dead: in.letters.made.Load(), DeadWaiting: len(in.letters.waiting),
		Stuck: in.pool.stuck, Hangs: in.pool.stuck >= in.pool.most(), Bytes: in.pool.bytes, Hung: v.Hung,
		Waits: cmp.Or(in.waits.text(), in.slots.backsOff()), Rests: in.rate.rests && len(in.queue) > 0,
	}
}

// afterFunc is time.AfterFunc for a function that needs the inlet's mu.
type afterFunc func(time.Duration, func()) *time.Timer

// after is the inlet's afterFunc. f must not block.
func (in *Inlet) after(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		f()
	})
}
