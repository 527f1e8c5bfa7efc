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

	"weir/internal/failure/breaker"
	"weir/internal/responsecache"
	"weir/stream/wire"
	"weir/topology"
)

// CapacityDefault is the default number of records that a role processes concurrently.
const CapacityDefault = 50

const (
	// maxBatchRecords is the maximum number of records in one call of a handler.
	maxBatchRecords = 256
	// maxSinkWriteRecords and maxSinkWriteBytes limit one Write of a sink. They are large enough to amortize its fsync.
	maxSinkWriteRecords = 4096
	maxSinkWriteBytes   = 4 << 20
	// maxDispatchDelay is how long queued records may wait before they are given to another handler loop, one of the
	// goroutines that call the role's handler. It is long for a handler that takes microseconds, and imperceptible to a person.
	maxDispatchDelay = time.Millisecond
)

// InletConfig configures an Inlet. Handler and Budget are required.
type InletConfig struct {
	Role      string
	Handler   Handler
	Capacity  int     // records in handlers at a time; 0 means CapacityDefault
	Outlet    *Outlet // nil for a sink
	Budget    *Budget // the node's memory limit for records
	RecordMax int     // maximum body size in bytes; 0 means RecordBytesMax
	// HandlerLoops is the number of concurrent Handle calls. 0 means up to Capacity. If it is set, each batch is sized
	// to take about 200 ms (targetFixedLoopBatchTime). With one loop, outputs are sent in the order of their inputs,
	// except for records that are retried.
	HandlerLoops int
	// Procs is the number of processes that work on the records, if each of them takes several records at a time. 0
	// means that each handler loop does the work itself. The inlet uses it to measure utilization (Times), and to size
	// credit and work stealing.
	Procs int
	// Serial gives the handler one batch at a time, which has records of one source and is as large as possible. It is
	// meant for sinks.
	Serial bool
	// Linger is how long a Serial handler waits, from the start of one batch, for the next batch to grow. It applies
	// only at thousands of records per second. Use it for a sink whose acks no client awaits individually.
	Linger time.Duration
	// BatchRecords and BatchBytes lower the limits on the size of a batch. 0 means the default. No record is acked
	// before the outputs of its entire batch have been sent.
	BatchRecords, BatchBytes int
	// PendingDeadLetters limits the concurrent writes of dead letters, each for one record or batch. 0 means the default.
	PendingDeadLetters int
	// AdmitDeadLetter, if not nil, is called once for each dead letter before it is written. If mayReject is set, it may
	// report false. The record then stays unacked, and the function must have called StopIntake.
	AdmitDeadLetter func(l Letter, mayReject bool) bool
	// Gather configures an assembling role: a merge or an ordered role, which waits for records that belong
	// together. It is nil for other roles.
	Gather *Gather
	// Sharing configures work stealing. It applies while Inlet.Share has enabled work stealing, and only if there is
	// no Deadline.
	Sharing Sharing
	// ConsumesFileRefs says that Handler can fetch the files above RecordMax that records refer to, as only weir's own
	// handlers can. Otherwise such records become dead letters. Deadline and Sharing do not apply to them.
	ConsumesFileRefs bool
	// PrefetchFile is called repeatedly with the headers of the next queued reference, while Handler works on another one.
	// It must not block, and may be nil.
	PrefetchFile func(header map[string]string)
	// OnLowWater is called with each new low-water mark. It must not block.
	OnLowWater func(wire.LowWater)
	// OnFlush is set for a [BufferedSink]. It is called when an upstream role is waiting for the acks of the records
	// handled so far. It must not block.
	OnFlush func()
	// Attempts is how often a record may fail before it becomes a dead letter. 0 means AttemptsDefault.
	Attempts int
	Backoff  Backoff // delay between attempts; the zero value means none
	// Breaker configures the circuit breaker of a role that calls a program or an endpoint. If it is nil, each failure
	// counts against its record.
	Breaker *breaker.Config
	// Deadline is how long a handler may go without progress. 0 means forever. Progress is an emitted or acked output,
	// a nacked record, or a call of Batch.Progress. When the deadline passes, the handler's context is cancelled, and
	// the records that it has not handled fail.
	Deadline time.Duration
	// Dead stores a dead letter. It keeps trying until ctx is done, and returns nil once the dead letter is durable.
	// Any other error stops the run. It may be called concurrently. If Dead is nil, a record that cannot be handled
	// stops the run, unless an edge starts at the role's PortDead.
	Dead func(context.Context, Letter) error
	// Claim returns the newest known claim (the fencing token for reading a partition) of a source, or 0 if none is
	// known. Records that come directly from a tap with a lower claim are rejected. Claim is called with a lock held,
	// and must not block. It may be nil.
	Claim func(source uint64) uint64
	Log   *slog.Logger // nil discards the log
	Hooks *Hooks       // nil except in the simulator

	dropAcks bool // test hook: send only credit, and no acks
}

// singleAttempt reports whether each record gets only one attempt. Such records run in batches of their own, so that
// none can fail because of another.
func (c *InletConfig) singleAttempt() bool { return c.Attempts == 1 && !c.Serial }

// Inlet is the receiving side of one role on one node. It owns all links that lead to the role, and the handler loops
// that process their records:
//
//  1. Serve runs a Receiver for each link, which reads batches into the inlet's queue.
//  2. Run starts handler loops as needed. Each takes records from the queue, calls the Handler, and sends the outputs
//     to the role's Outlet (inlet_loop.go).
//  3. A record is acked to its sender when all its outputs are acked. A failed record is retried, or becomes a dead
//     letter (inlet_settle.go).
//
// Serve may be called concurrently.
type Inlet struct {
	cfg              InletConfig
	deadLetters      deadLetterWriter
	heldBuffers      heldBuffers // memory of the batches that wait in an assembling role, and of outputs whose sending was postponed
	outletOverBudget atomic.Bool // the outlet was over budget when the last ACK was sent
	health           healthTracker
	worstStatus      atomic.Uint32 // the worst assessment of this node by any sender, such as suspect or ejected; a health.Standing
	// incarnation is a random ID that distinguishes this inlet from every other, on any node.
	incarnation uint64

	mu           sync.Mutex
	workCond     sync.Cond // wakes handler loops: the queue grew, capacity was freed, or closed
	dispatchCond sync.Cond // wakes Run: another handler loop may be needed, or closed
	// suspectsCond wakes handler loops that hold a record which is suspected of crashing nodes. Such a loop waits until the
	// sender confirms that it knows the record has left the queue, so that another crash can be blamed on the record.
	// Signaled when that confirmation arrives, a link closes, or closed is set.
	suspectsCond    sync.Cond
	queue           []*receivedBatch // received batches; normally at most one for each link
	links           map[linkKey]*Receiver
	linkGenerations linkFences // the newest generation of each link, to reject older ones
	claimFence      claimFence // rejects records from a tap whose claim was taken over
	failures        failureCounts
	deadHistory     deadLetterHistory
	credit          creditPool
	intake          intake // the strategy that moves records from queue into batches: plainIntake, &keyed or assembly
	keyed           keyedIntake
	assembly        *assemblyIntake // nil unless the role is a merge or is ordered
	pool            handlerPool
	rate            rateLimiter
	breaker         *breaker.Breaker // nil if the role has none; the pointer is constant
	outage          outageState
	// relayedPause is the pause that other nodes of the role have announced. It needs no lock.
	relayedPause      pauseEnd
	stealer           workStealer
	callCost          callCost // measures the calls, to detect a slow role
	halt              haltState
	linger            lingerState // delays a sink's next batch so that it can grow
	dispatcherPolling bool        // Run is polling the queue, so it needs no signal
	paused            bool        // handler loops take no records
	closed            bool
	retryStatus       retryStatus
	marks             lowWaterMarks
	wg                sync.WaitGroup // handler loops and other goroutines that Run waits for

	flushPending bool // a request to flush a buffered sink is postponed until the handlers are idle

	repeats responsecache.Repeats // counts the expensive calls that redeliveries made a slow role repeat; needs no lock
	// sinkHighWaters holds the high-water mark of each source: the first sequence number that its tap has not sent yet. It
	// is used only if the role has no outlet, and has its own lock.
	sinkHighWaters highWaters
}

// linkKey identifies a link across all its generations, that is, across reconnects.
type linkKey struct {
	edge topology.Edge
	from topology.NodeID
}

// NewInlet returns an inlet without links.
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
		cfg:             cfg,
		links:           make(map[linkKey]*Receiver),
		linkGenerations: make(linkFences),
		marks:           make(lowWaterMarks),
		credit:          newCreditPool(cfg.Capacity),
		intake:          plainIntake{},
		incarnation:     rand.Uint64()>>2 | 1<<62, // fixed top bits give every incarnation the same encoded length
	}
	in.deadLetters = deadLetterWriter{cfg: &in.cfg, wg: &in.wg, sem: make(chan struct{}, min(cmp.Or(cfg.PendingDeadLetters, maxPendingDeadLetters), maxPendingDeadLetters))}
	in.heldBuffers.budget, in.heldBuffers.hooks = cfg.Budget, cfg.Hooks
	in.claimFence = claimFence{cfg: &in.cfg, newest: make(map[uint64]uint64)}
	in.keyed = keyedIntake{cfg: &in.cfg, links: in.links, afterFunc: in.afterFuncLocked, wake: func() { in.workCond.Signal(); in.dispatchCond.Signal() }}
	in.stealer.inlet = in
	if cfg.Breaker != nil {
		in.breaker = breaker.New(*cfg.Breaker, cfg.Attempts)
	}
	in.rate = rateLimiter{afterFunc: in.afterFuncLocked, wake: in.dispatchCond.Signal}
	in.pool = handlerPool{cfg: &in.cfg, meter: &utilizationMeter{updatedAt: time.Now()}}
	if h, ok := cfg.Handler.(bulkHandler); ok {
		in.pool.bulk = h.TakesGroups() // the handler works on all records of a batch concurrently
	}
	if cfg.Serial {
		in.credit = newCreditPool(maxSinkWriteRecords)
	}
	if cfg.Gather != nil {
		in.assembly = newAssemblyIntake(in)
		in.intake = in.assembly
	}
	if cfg.Outlet != nil {
		in.pool.meter = cfg.Outlet.meter
	}
	in.pool.meter.handlers = min(cmp.Or(cfg.Procs, in.pool.maxLoops()), cfg.Capacity)
	if !cfg.Serial {
		in.stealer.adjustMinCredit()
		in.credit.total = in.credit.minTotal
	}
	in.workCond.L, in.dispatchCond.L, in.suspectsCond.L = &in.mu, &in.mu, &in.mu
	if cfg.Outlet != nil {
		cfg.Outlet.inlet.Store(in)
	}
	return in
}

// Run handles records until ctx is done. It returns when all handlers have returned, except those that missed their
// deadline.
func (in *Inlet) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.closed = true
		in.workCond.Broadcast()
		in.dispatchCond.Broadcast()
		in.suspectsCond.Broadcast()
	})
	defer stop()
	ctx = breaker.WithPauseRelay(ctx, pauseRelay{in})
	if in.breaker != nil {
		ctx = breaker.WithGuard[Record](ctx, inletGuard{in})
	}
	in.mu.Lock()
	in.stealer.ctx = context.WithValue(ctx, inletContextKey{}, in)
	for !in.closed {
		in.dispatchOnce(in.stealer.ctx)
	}
	in.mu.Unlock()
	in.wg.Wait()
	in.releaseHeldBuffers()
	return context.Cause(ctx)
}

// releaseHeldBuffers releases the memory of the records that still wait in a closed inlet.
func (in *Inlet) releaseHeldBuffers() {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.assembly != nil {
		in.assembly.dropAll() // a link may still close or deliver a low-water mark, which must not touch records whose memory is freed
	}
	if in.heldBuffers.close(); in.pool.stuck == 0 { // a handler that missed its deadline may still read records that were moved to disk
		in.heldBuffers.freeDisk()
	}
}

// Serve accepts an incoming link, unless a newer generation of it is known, and reads from it until ctx is done or the
// link closes. It closes the link's connection.
func (in *Inlet) Serve(ctx context.Context, l *Incoming, from topology.NodeID) error {
	defer l.conn.Close()
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r := newReceiver(in, l, from, stop)
	older, err := in.addLink(r)
	if err != nil {
		return errors.Join(err, l.Refuse(wire.CodeRefused, err.Error()))
	}
	defer r.abandonWriteIfEjected() // if the sender has ejected this node, cancels the sink's current Write
	defer in.removeLink(r)
	if older != nil {
		older.fail(errors.New("a newer generation of the link is here"))
	}
	return r.run(ctx)
}

// addLink registers a new link. If that replaces an older generation, it returns the older link, which the caller must
// close.
func (in *Inlet) addLink(r *Receiver) (older *Receiver, err error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	gen := linkGeneration{r.hello.Boot, r.hello.Generation}
	newest, ok := in.linkGenerations.tryAdvance(r.key, gen, func(k linkKey) bool { return in.links[k] != nil })
	unfenced := in.cfg.Hooks.Has(BugUnfenced) // a planted bug: accept any generation of a link
	if !ok && !unfenced {
		// Hooks.Sometimes is a coverage marker: it tells the simulator that a rare branch was reached.
		in.cfg.Hooks.Sometimes("an older generation of a link is refused")
		return nil, fmt.Errorf("generation %d.%d of the link is not above %d.%d", gen.boot, gen.count, newest.boot, newest.count)
	}
	if older = in.links[r.key]; unfenced {
		older = nil
	}
	if older != nil {
		in.cfg.Hooks.Sometimes("a newer generation replaces a link")
		in.removeLinkLocked(older)
	}
	in.links[r.key] = r
	r.creditLimit = in.credit.addLink()
	r.traceEvent(EventAccept)
	return older, nil
}

// removeLinkLocked unregisters a link. Records of the link that are already in handlers are still processed, but their
// acks go nowhere. The caller must hold in.mu.
func (in *Inlet) removeLinkLocked(r *Receiver) {
	if r.closed {
		return
	}
	r.closed = true
	in.suspectsCond.Broadcast()
	r.traceEvent(EventEnd)
	in.credit.removeLink(r.takenBelow, r.creditLimit)
	in.keyed.dropLink(r)
	r.setCancelled(rangeSet{{Hi: r.nextSeq}}) // all records received so far are orphans now
	in.dropQueued(r)
	in.stealer.cancelLinkTasks(r)
	if in.links[r.key] == r {
		delete(in.links, r.key)
	}
	in.updateHealthStatus()
}

// dropQueued drops the records of a link that no handler has taken. The caller must hold in.mu.
func (in *Inlet) dropQueued(r *Receiver) {
	in.queue = slices.DeleteFunc(in.queue, func(rb *receivedBatch) bool {
		if rb.receiver == r {
			rb.release(in.cfg.Budget)
		}
		return rb.receiver == r
	})
}

func (in *Inlet) removeLink(r *Receiver) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.removeLinkLocked(r)
}

// enqueue adds a received batch to the queue of the handler loops. It reports false if the batch's link has been
// removed.
func (in *Inlet) enqueue(rb *receivedBatch) bool {
	if in.assembly != nil {
		in.holdReceived(rb) // charges the batch to the memory budget, or moves it to disk
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if rb.receiver.closed {
		rb.release(in.cfg.Budget)
		return false
	}
	rb.receiver.nextSeq += uint64(rb.remaining)
	rb.receiver.bufferedBytes += cap(rb.buffer.data)
	rb.receiver.claimCache = claimCache{} // the cluster may know a newer claim by now
	in.queue = append(in.queue, rb)
	if in.linger.addQueued(rb); in.linger.active {
		return true
	}
	if in.pool.idle > 0 {
		in.workCond.Signal()
	}
	if !in.dispatcherPolling {
		in.dispatchCond.Signal()
	}
	return true
}

// Fed reports whether the role receives input from another node, that is, whether a node other than self has a
// link to it. The links of a paused role stop counting once its handlers are idle, because their records will go
// to other nodes.
func (in *Inlet) Fed(self topology.NodeID) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.paused && in.pool.busyRecords == 0 {
		return false
	}
	for key := range in.links {
		if key.from != self {
			return true
		}
	}
	return false
}

// Pause stops the handler loops from taking records, or lets them resume. Paused loops finish their current batches,
// and the links then fill up until the senders block.
func (in *Inlet) Pause(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.paused = on
	in.dispatchCond.Signal() // Run wakes the handler loops
}

// handleLowWater records a low-water mark, the sequence number below which all records of a source are acked. It
// forwards the mark if it is new.
func (in *Inlet) handleLowWater(m wire.LowWater) {
	in.mu.Lock()
	var advanced bool
	if in.assembly != nil {
		advanced = in.assembly.recordLowWater(m, time.Now())
	} else {
		advanced = in.marks.raise(m)
	}
	in.mu.Unlock()
	if !advanced {
		return
	}
	if in.cfg.OnLowWater != nil {
		in.cfg.OnLowWater(m)
	}
	if in.cfg.Outlet != nil {
		in.cfg.Outlet.SendLowWater(m)
	}
}

// Times returns how long the role's handlers have been busy, blocked and idle.
func (in *Inlet) Times() Times {
	t := in.pool.meter.snapshot()
	t.Paced = in.throttledTime() * time.Duration(t.Handlers) // time spent waiting for the rate limit
	return t
}

// InletStats holds the counters and the current state of an inlet.
type InletStats struct {
	Handled     uint64 // records handled
	Bytes       uint64 // total size of the records that handlers received
	Dead        uint64 // dead letters written
	DeadWaiting int    // dead letters that are still being written
	Stuck       int    // handlers that missed their deadline and have not returned
	Hangs       bool   // all handler loops are stuck, so few or no records are taken
	Waits       string // the reason why records are waiting for a retry; "" if none is
	Rests       bool   // the role is throttled: records are waiting for the rate limit

	Hung time.Duration // duration of the sink's current write; 0 during its first second
}

// Stats returns the inlet's current statistics.
func (in *Inlet) Stats() InletStats {
	stats, _ := in.healthStats()
	in.mu.Lock()
	defer in.mu.Unlock()
	return InletStats{
		Handled: in.pool.handled + in.callCost.replayedRecords, Dead: in.deadLetters.written.Load(), DeadWaiting: len(in.deadLetters.sem),
		Stuck: in.pool.stuck, Hangs: in.pool.stuck >= in.pool.maxLoops(), Bytes: in.pool.bytes, Hung: stats.Hung,
		Waits: cmp.Or(in.outageReason(), in.retryStatus.currentReason(), in.keyed.backoffReason()), Rests: in.rate.throttled && len(in.queue) > 0,
	}
}

// afterFunc is like time.AfterFunc, but runs the function with Inlet.mu held.
type afterFunc func(time.Duration, func()) *time.Timer

// afterFuncLocked is the inlet's afterFunc. f must not block.
func (in *Inlet) afterFuncLocked(d time.Duration, f func()) *time.Timer {
	return time.AfterFunc(d, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		f()
	})
}
