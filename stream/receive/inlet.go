package receive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/admission"
	"weir/stream/internal/batching"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/journal"
	"weir/stream/internal/link"
	"weir/stream/internal/memory"
	"weir/stream/internal/meter"
	"weir/stream/internal/retry"
	"weir/stream/internal/rolectx"
	"weir/stream/internal/watermark"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
	"weir/topology"
)

// Inlet is the receiving side of one role on one node. It owns all links that lead to the role, and the handler loops
// that process their records:
//
//  1. Serve runs a Receiver for each link, which reads batches into the inlet's queue.
//  2. Run starts handler loops as needed. Each takes records from the queue when the admission rules allow it
//     (package admission), calls the Handler (call.go), and sends the outputs to the role's Outlet.
//  3. A record is acked to its sender when all its outputs are acked. A failed record is retried, or becomes a dead
//     letter (retry.Decide).
//
// Serve may be called concurrently.
type Inlet struct {
	cfg         InletConfig
	role        *handlercall.Role
	heldBuffers *memory.HeldSet // memory of the batches that wait in an assembling role, and of outputs whose sending was postponed
	health      healthTracker
	// fullCall is the handler with all its wrappers, and directCall with only the innermost ones (call.go).
	fullCall, directCall callFunc
	writeDelay           batching.WriteDelay
	// incarnation is a random ID that distinguishes this inlet from every other, on any node.
	incarnation uint64

	mu       admission.Mutex // protects the fields below
	workCond sync.Cond       // wakes handler loops: the queue grew, capacity was freed, or closed
	// suspectsCond wakes handler loops that hold a record which is suspected of crashing nodes. Such a loop waits until the
	// sender confirms that it knows the record has left the queue, so that another crash can be blamed on the record.
	// Signaled when that confirmation arrives, a link closes, or closed is set.
	suspectsCond    sync.Cond
	queue           receivedQueue
	hasSmallInputs  bool // the newest frame has references that InletConfig.SmallInputs loads
	links           map[linkKey]*Receiver
	linkGenerations link.Fences[linkKey] // the newest generation of each link, to reject older ones
	claimFence      claimFence           // rejects records from a tap whose claim was taken over
	failedAttempts  retry.FailureCounts
	deadHistory     retry.DeadLetterHistory
	credit          link.CreditPool
	intake          intake // the strategy that moves records from queue into batches: plainIntake, &keyed or assembly
	keyed           keyedIntake
	assembly        *assemblyIntake // nil unless the role is a merge or is ordered
	pool            batching.HandlerPool
	exclusive       exclusiveRun // keeps all other records away from one that may crash the node

	admission admission.Rules // decides whether a call may start
	pause     admission.Pause
	halt      *admission.Halt
	quota     admission.Quota
	memory    memoryRule
	breaker   *admission.Breaker
	rate      *admission.RateLimit

	// relayedPause is the pause that other nodes of the role have announced. It needs no lock.
	relayedPause      retry.PauseEnd
	stealer           workStealer
	callCost          meter.CallCost // measures the calls, to detect a slow role
	journal           *journal.Journal
	sinkSeqs          highestSeqs
	linger            batching.Linger // delays a sink's next batch so that it can grow
	dispatcherPolling bool            // Run is polling the queue, so it needs no signal
	closed            bool
	retryStatus       retryStatus
	marks             watermark.Low  // the low-water mark of each generation; the assembler shares this map
	wg                sync.WaitGroup // handler loops and other goroutines that Run waits for

	inputStart     inputStart
	postponedFlush flushReason // a request to flush a buffered sink that waits until the handlers are idle

	repeats repeatTracker // needs no lock
}

// linkKey identifies a link across all its generations, that is, across reconnects.
type linkKey struct {
	edge topology.Edge
	from topology.NodeID
}

// NewInlet returns an inlet without links.
func NewInlet(cfg InletConfig) *Inlet {
	if cfg.Capacity <= 0 {
		cfg.Capacity = stream.CapacityDefault
	}
	cfg.RecordMax = cmp.Or(cfg.RecordMax, stream.RecordBytesMax)
	if cfg.Attempts <= 0 {
		cfg.Attempts = stream.AttemptsDefault
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	in := &Inlet{
		cfg:             cfg,
		links:           make(map[linkKey]*Receiver),
		linkGenerations: make(link.Fences[linkKey]),
		marks:           make(watermark.Low),
		credit:          link.NewCreditPool(cfg.Capacity),
		intake:          plainIntake{},
		sinkSeqs:        make(highestSeqs),
		inputStart:      inputStart{started: make(chan struct{})},
		incarnation:     rand.Uint64()>>2 | 1<<62, // fixed top bits give every incarnation the same encoded length
	}
	in.heldBuffers = cfg.Hooks.NewHeldSet(cfg.Budget)
	in.claimFence = claimFence{cfg: &in.cfg, newest: make(map[uint64]uint64)}
	in.stealer.inlet = in
	in.pool = batching.HandlerPool{Meter: meter.NewUtilization(), Config: batching.Config{
		Serial: cfg.Serial, Capacity: cfg.Capacity, HandlerLoops: cfg.HandlerLoops,
		BatchRecords: cfg.BatchRecords, BatchBytes: cfg.BatchBytes, MemoryBytes: cfg.Budget.Max(), SharesCalls: cfg.BatchDemand > 0,
	}}
	if h, ok := cfg.Handler.(batching.BulkHandler); ok {
		in.pool.Config.Handler, in.pool.Bulk = h, h.TakesGroups() // the handler works on all records of a batch concurrently
	}
	if cfg.Serial {
		in.credit = link.NewCreditPool(batching.MaxSinkWriteRecords)
	}
	if cfg.Assembly != nil {
		in.assembly = newAssemblyIntake(in)
		in.intake = in.assembly
	}
	if cfg.Outlet != nil {
		in.pool.Meter = cfg.Outlet.Meter()
	}
	in.connectParts()
	in.composeCalls()
	in.pool.Meter.Handlers = min(cmp.Or(cfg.Procs, in.pool.MaxLoops()), cfg.Capacity)
	if !cfg.Serial {
		in.stealer.adjustMinCredit()
		in.credit.Total = in.credit.MinTotal
	}
	in.workCond.L, in.suspectsCond.L = &in.mu, &in.mu
	if cfg.Outlet != nil {
		cfg.Outlet.AttachInlet(outletView{in})
	}
	return in
}

// outletView implements send.Inlet. It keeps those methods out of the public API.
type outletView struct{ in *Inlet }

func (v outletView) AskInputEnd() (isAllTried bool) {
	v.in.mu.Lock()
	defer v.in.mu.Unlock()
	return v.in.askInputEnd()
}

func (v outletView) AnnounceDownstream() { v.in.announceDownstream() }

func (v outletView) DelayWrite(ctx context.Context, urgent, wake chan struct{}) {
	v.in.writeDelay.Wait(ctx, urgent, wake)
}

// connectParts gives the parts of the inlet what they need of it and of each other.
func (in *Inlet) connectParts() {
	cfg, mu := &in.cfg, &in.mu
	wakeLoop := func() {
		in.workCond.Signal()
		mu.WakeDispatcher() // If no handler loop is idle, the dispatcher starts one.
	}
	in.keyed = keyedIntake{cfg: &in.cfg, links: in.links, mu: mu, wake: wakeLoop}
	in.linger = batching.Linger{Delay: in.cfg.Linger, AfterFunc: mu.AfterFuncLocked, OnEnd: wakeLoop}
	in.exclusive = exclusiveRun{mu: mu, onEnd: wakeLoop}
	in.health.sink, _ = in.cfg.Handler.(*sinkhandler.Handler)
	in.repeats = repeatTracker{cost: &in.callCost, highWaters: new(watermark.High)}
	if in.cfg.Outlet != nil {
		in.repeats.highWaters = in.cfg.Outlet.HighWaters()
	}
	in.memory = memoryRule{cfg: &in.cfg, mu: mu, pool: &in.pool, heldBuffers: in.heldBuffers}
	in.rate = admission.NewRateLimit(mu)
	in.callCost = meter.CallCost{RateLimit: &in.rate.PerSecond, Meter: in.pool.Meter}
	in.halt = admission.NewHalt(mu, in.callCost.IsSlow, in.stealer.wakeChunkOwners)
	in.journal = journal.New(mu, &in.callCost, in.rate, in.halt)
	in.breaker = admission.NewBreaker(mu, admission.BreakerConfig{
		Breaker: cfg.Breaker, Role: cfg.Role, Attempts: cfg.Attempts, IsSink: cfg.Serial, Log: cfg.Log,
		State: in.intakeState, IsAllTried: in.askInputEnd, IsUnhealthy: in.health.isUnhealthy,
	})
	in.role = handlercall.NewRole(handlercall.Config{
		Name: cfg.Role, Handler: cfg.Handler, Outlet: cfg.Outlet, Budget: cfg.Budget, Held: in.heldBuffers, Links: inboundLinks{},
		RecordMax: cfg.RecordMax, Attempts: cfg.Attempts, IsSink: cfg.Serial, IsBulk: in.pool.Bulk, WantsLines: cfg.Sharing.Lines,
		TakesBuffers: cfg.TakesBuffers, HasGenerator: cfg.HasGenerator, HoldsOutputs: cfg.HoldsOutputs, SmallOutputs: cfg.SmallOutputs,
		HasDeadline: cfg.Deadline > 0, IsUnhealthy: in.health.isUnhealthy, PrepareReturn: in.prepareReturn,
		StoreDeadLetter: cfg.Dead, AdmitDeadLetter: cfg.AdmitDeadLetter, PendingDeadLetters: cfg.PendingDeadLetters, Goroutines: &in.wg,
	})
	// The rate limit follows the halt and the breaker, because a batch that they turn away costs no tokens.
	in.admission = admission.Rules{&in.pause, in.halt, &in.quota, &in.memory, in.breaker, in.rate}
}

// Run handles records until ctx is done. It returns when all handlers have returned, except those that missed their
// deadline.
func (in *Inlet) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.closed = true
		in.breaker.Stop()
		in.workCond.Broadcast()
		in.mu.WakeDispatcher()
		in.suspectsCond.Broadcast()
	})
	defer stop()
	ctx = breaker.WithPauseRelay(ctx, pauseRelay{in})
	ctx = rolectx.With[rolectx.Sleeper](rolectx.With[rolectx.Pacer](ctx, in.rate), in.halt)
	ctx = takeover.WithCheck(ctx, in.stealer.isEnabled)
	if in.cfg.Breaker != nil {
		ctx = breaker.WithGuard[stream.Record](ctx, in.breaker)
	}
	in.mu.Lock()
	in.stealer.ctx = ctx
	for !in.closed {
		in.dispatchOnce(ctx)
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
		in.assembly.DropAll() // a link may still close or deliver a low-water mark, which must not touch records whose memory is freed
	}
	if in.heldBuffers.Close(); in.pool.Stuck == 0 { // a handler that missed its deadline may still read records that were moved to disk
		in.heldBuffers.FreeDisk()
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
	defer r.health.abandonWriteIfEjected() // if the sender has ejected this node, cancels the sink's current Write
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
	gen := link.Generation{Boot: r.hello.Boot, Count: r.hello.Generation}
	newest, ok := in.linkGenerations.TryAdvance(r.key, gen, func(k linkKey) bool { return in.links[k] != nil })
	unfenced := in.cfg.Hooks.Has(datapath.BugUnfenced) // a planted bug: accept any generation of a link
	if !ok && !unfenced {
		// Hooks.Sometimes is a coverage marker: it tells the simulator that a rare branch was reached.
		in.cfg.Hooks.Sometimes("an older generation of a link is refused")
		return nil, fmt.Errorf("generation %d.%d of the link is not above %d.%d", gen.Boot, gen.Count, newest.Boot, newest.Count)
	}
	if older = in.links[r.key]; unfenced {
		older = nil
	}
	if older != nil {
		in.cfg.Hooks.Sometimes("a newer generation replaces a link")
		in.removeLinkLocked(older)
	}
	in.links[r.key] = r
	r.link = in.credit.AddLink()
	r.traceEvent(datapath.EventAccept)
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
	r.traceEvent(datapath.EventEnd)
	r.link.Close()
	in.keyed.dropLink(r)
	r.cancel.set(link.RangeSet{{Hi: r.link.Next()}}) // all records received so far are orphans now
	in.dropQueuedRecords(r, math.MaxUint64)
	in.exclusive.onLinkClosed(r)
	in.stealer.cancelLinkTasks(r)
	if in.links[r.key] == r {
		delete(in.links, r.key)
	}
	in.health.updateStatus(in.links)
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
	rb.lookup = in.prepareLookup(rb)
	hasSmallInputs := in.announceSmallInputs(rb.decoder)
	in.mu.Lock()
	defer in.mu.Unlock()
	in.hasSmallInputs = hasSmallInputs
	if rb.receiver.closed {
		rb.Release()
		return false
	}
	rb.receiver.link.Receive(uint64(rb.remaining))
	rb.receiver.bufferedBytes += cap(rb.Buffer.Data)
	rb.receiver.claimCache = claimCache{} // the cluster may know a newer claim by now
	in.queue = append(in.queue, rb)
	if rb.lookup != nil {
		in.startLookup(rb.lookup)
	}
	if in.linger.AddQueued(rb.remaining, cap(rb.Buffer.Data), rb.receivedAt); in.linger.Active {
		return true
	}
	if in.pool.Idle > 0 {
		in.workCond.Signal()
	}
	if !in.dispatcherPolling {
		in.mu.WakeDispatcher()
	}
	return true
}

// HasRemoteInput reports whether the role receives input from another node, that is, whether a node other than self has a
// link to it. The links of a paused role stop counting once its handlers are idle, because their records will go
// to other nodes.
func (in *Inlet) HasRemoteInput(self topology.NodeID) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.pause.IsOn && in.pool.BusyRecords == 0 {
		return false
	}
	for key := range in.links {
		if key.from != self {
			return true
		}
	}
	return false
}

// handleLowWater records a low-water mark, the sequence number below which all records of a source are acked. It
// forwards the mark if it is new.
func (in *Inlet) handleLowWater(m wire.LowWater) {
	in.mu.Lock()
	var advanced bool
	if in.assembly != nil {
		advanced = in.assembly.RecordLowWater(m, time.Now())
	} else {
		advanced = in.marks.Raise(m)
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
func (in *Inlet) Times() datapath.Times {
	t := in.pool.Meter.Snapshot()
	t.Paced = in.rate.ThrottledTime() * time.Duration(t.Handlers) // time spent waiting for the rate limit
	return t
}

// InletStats holds the counters and the current state of an inlet.
type InletStats struct {
	Handled     uint64 // records handled
	Bytes       uint64 // total size of the records that handlers received
	Dead        uint64 // dead letters written
	DeadWaiting int    // dead letters that are still being written
	Unfinished  int    // records that are in handlers
	Stuck       int    // handlers that missed their deadline and have not returned
	Hangs       bool   // all handler loops are stuck, so few or no records are taken
	Waits       string // the reason why records are waiting for a retry; "" if none is
	IsThrottled bool   // the role is throttled: records are waiting for the rate limit

	Hung time.Duration // duration of the sink's current write; 0 during its first second
}

// Stats returns the inlet's current statistics.
func (in *Inlet) Stats() InletStats {
	stats, _ := in.health.report()
	in.mu.Lock()
	defer in.mu.Unlock()
	return InletStats{
		Handled: in.pool.Handled + in.journal.ReplayedRecords, Dead: in.role.DeadLetters.Written(), DeadWaiting: in.role.DeadLetters.Pending(),
		Stuck: in.pool.Stuck, Hangs: in.pool.Stuck >= in.pool.MaxLoops(), Bytes: in.pool.Bytes, Hung: stats.Hung, Unfinished: in.pool.BusyRecords,
		Waits: cmp.Or(in.breaker.OutageReason(), in.retryStatus.currentReason(), in.keyed.backoffReason()), IsThrottled: in.rate.IsThrottled() && len(in.queue) > 0,
	}
}
