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

	"github.com/zeebo/xxh3"

	"weir/internal/wait"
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
	// BatchRecords and BatchBytes end a batch earlier; 0 = the defaults. No record is acked before its whole batch is handed on.
	BatchRecords, BatchBytes int
	// Gather has the handler wait for records that belong together; nil: it does not.
	Gather *Gather
	// OnLowWater is told of each newer low-water mark; it must not block.
	OnLowWater func(wire.LowWater)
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

// Inlet is all links to one role on one node, and the handler loops for their records.
// Serve may be called concurrently.
type Inlet struct {
	cfg     InletConfig
	meter   *meter
	letters chan struct{} // a semaphore: its length is how many dead letters wait
	dead    atomic.Uint64 // letters made
	// incarnation tells this inlet from every other, whatever node it is on.
	incarnation uint64

	mu        sync.Mutex
	work      sync.Cond // for handler loops: the queue grew, busy fell, or closed
	more      sync.Cond // for Run: there is something to oversee, or closed
	cleared   sync.Cond // for handler loops with suspects: some are cleared, their link ended, or closed
	queue     []*block  // at most one of each link
	links     map[linkKey]*Receiver
	fences    fences
	claims    map[uint64]uint64 // the newest seen of each source
	blames    blames
	credit    credit
	slots     slots
	gather    *gatherer // nil: the role does not gather
	busy      int       // records that handlers have
	idle      int       // handler loops that have no records
	loops     int       // handler loops, without those that are stuck
	stuck     int       // handler loops whose handler made no progress for too long
	overseen  bool      // Run looks at the queue by itself
	paused    bool      // nothing is taken
	pace      pace
	closed    bool
	handled   uint64        // records
	bytes     uint64        // that handlers got
	service   time.Duration // smoothed time of a handler per record
	last      time.Duration // of the last batch
	waits     waits
	lowWaters lowWaters
	group     sync.WaitGroup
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
	if cfg.RecordMax == 0 {
		cfg.RecordMax = RecordBytesMax
	}
	if cfg.Attempts <= 0 {
		cfg.Attempts = AttemptsDefault
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	in := &Inlet{
		cfg:         cfg,
		links:       make(map[linkKey]*Receiver),
		fences:      make(fences),
		claims:      make(map[uint64]uint64),
		lowWaters:   make(lowWaters),
		credit:      newCredit(cfg.Capacity),
		letters:     make(chan struct{}, lettersMax),
		incarnation: rand.Uint64()>>2 | 1<<62, // as long as any other in a frame
	}
	if cfg.Serial {
		in.credit = newCredit(sinkRecordsMax)
	}
	if cfg.Gather != nil {
		in.gather = newGatherer(in)
	}
	if cfg.Outlet != nil {
		in.meter = cfg.Outlet.meter
	} else {
		in.meter = &meter{at: time.Now()}
	}
	in.meter.handlers = min(cmp.Or(cfg.Procs, in.most()), cfg.Capacity)
	in.work.L, in.more.L, in.cleared.L = &in.mu, &in.mu, &in.mu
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
	for ctx := context.WithValue(ctx, paceKey{}, in); !in.closed; {
		in.oversee(ctx)
	}
	in.mu.Unlock()
	in.group.Wait()
	return context.Cause(ctx)
}

// most is how many handler loops there may be, besides as many that are stuck.
func (in *Inlet) most() int {
	if in.cfg.Serial {
		return 1
	}
	return cmp.Or(in.cfg.HandlerLoops, in.cfg.Capacity)
}

// oversee looks at the queue once; the caller has mu. When the queue is worth another handler loop, or has waited for
// patience because the loops take long, it wakes or starts one. Then it waits for the next occasion.
func (in *Inlet) oversee(ctx context.Context) {
	most := in.most()
	since, some := in.waiting()
	in.overseen = !in.paused && !in.pace.rests && some && (in.idle > 0 || in.loops < most && in.loops+in.stuck < 2*most)
	if !in.overseen {
		in.more.Wait()
		return
	}
	wait := patience - time.Since(since)
	if wait <= 0 || in.long() {
		wait = patience
		if in.idle > 0 {
			in.work.Signal()
		} else {
			in.loops++
			in.idle++
			in.group.Add(1)
			go in.handlerLoop(ctx) // ended by closed
		}
	}
	timer := time.AfterFunc(wait, func() { in.mu.Lock(); in.more.Signal(); in.mu.Unlock() }) // without mu it could come before Wait
	in.more.Wait()
	timer.Stop()
}

// waiting reports whether there are records to take, and since when.
func (in *Inlet) waiting() (since time.Time, some bool) {
	switch {
	case len(in.slots.ready) > 0:
		return in.slots.since, true
	case len(in.queue) > 0:
		return in.queue[0].at, true
	}
	return since, false
}

// long reports whether the queue is worth another handler loop.
func (in *Inlet) long() bool {
	left := len(in.slots.ready)
	for _, bl := range in.queue {
		left += bl.left
	}
	return left > 0 && (in.loops == 0 || in.last == 0 || time.Duration(left)*in.service > handleTarget)
}

// handlerLoop takes records and gives them to the handler, over and over.
func (in *Inlet) handlerLoop(ctx context.Context) {
	stuck := false
	defer func() {
		if !stuck { // else it counts no more
			in.group.Done()
		}
	}()
	b := &Batch{in: in, outlet: in.cfg.Outlet}
	for in.take(b) {
		in.passVoids(ctx, b)
		if b.Len() == 0 {
			b.release()
			continue // what came was broken, or of an older claim
		}
		for i := range b.Records {
			r := &b.Records[i]
			r.ID.Sum = xxh3.Hash(r.Body)
		}
		if err := in.refusal(b); err != nil { // then it has one record
			in.finish(ctx, b, Poison(err), 0)
			continue
		}
		if b.suspects && !in.awaitCleared(b) {
			continue
		}
		b.began = time.Now()
		err, ok := in.watched(ctx, b)
		if stuck = !ok; stuck {
			in.returned(b)
			return
		}
		took := time.Since(b.began)
		if err == nil || b.Len() == 1 && handledPartly(err) {
			err = cmp.Or(b.flush(ctx), err) // its wait for credit is not the handler's work
		}
		in.finish(ctx, b, err, took)
	}
}

// take waits for records and puts as many into b as one call of the handler gets; false when closed.
func (in *Inlet) take(b *Batch) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	for !in.closed {
		_, some := in.waiting()
		if !in.paused && !in.pace.rests && some && (in.busy < in.cfg.Capacity || in.cfg.Serial) {
			break
		}
		if !in.paused && !in.pace.rests && !some && in.busy == 0 {
			in.starved()
		}
		in.work.Wait()
	}
	if in.closed {
		return false
	}
	b.reset()
	now := time.Now()
	records, bytes := in.portion()
	if g := in.gather; g != nil { // the queue comes first, and may go right into the batch
		g.batch, g.records, g.bytes = b, records, bytes
	} else {
		in.takeReady(b, records, bytes)
	}
	for len(in.queue) > 0 && len(b.Records) < records && b.bytes < bytes {
		if !in.takeFrom(in.queue[0], b, records, bytes, now) {
			break
		}
	}
	if in.gather != nil {
		in.gather.batch = nil
		in.takeReady(b, records, bytes)
	}
	if len(b.Records) > 0 {
		in.idle--
		in.busy += len(b.Records)
		in.bytes += uint64(b.bytes)
		in.measure(now)
		in.spend(b, now)
	}
	switch {
	case !in.long():
	case in.idle > 0:
		in.work.Signal()
	default:
		in.more.Signal()
	}
	return true
}

// takeFrom moves records of a block into b. It reports false when the rest of the block belongs into another batch.
func (in *Inlet) takeFrom(bl *block, b *Batch, records, bytes int, now time.Time) bool {
	taken := uint64(0)
	more := true
	for bl.left > 0 && len(b.Records) < records && b.bytes < bytes {
		if err := bl.peek(); err != nil {
			bl.r.fail(err)
			bl.left = 0
			break
		}
		in.blames.recall(&bl.rec)
		if in.aside(bl, b) {
			taken++
			continue
		}
		if bl.rec.Keyed && !in.mayTake(&bl.rec) {
			if in.slots.all[bl.rec.Slot].by == b && in.cfg.HandlerLoops == 0 {
				more = false // it is free soon: handlers without a fixed number of loops get short batches
				break
			}
			in.lineUp(bl)
			taken++
			continue
		}
		lone := bl.rec.Attempt > 1 || in.once()
		if len(b.Records) > 0 && (lone || b.lone || bl.rec.Suspect != b.suspects || b.suspects && len(b.blocks) > 0 ||
			in.cfg.Serial && bl.rec.Source != b.Records[0].ID.Source) {
			more = false
			break
		}
		b.lone, b.suspects = lone, bl.rec.Suspect
		if bl.rec.Keyed {
			in.begin(&bl.rec, b)
		}
		b.add(&bl.rec, bl.take())
		taken++
	}
	r := bl.r
	if taken > 0 {
		if in.cfg.Hooks.Has(BugLostCredit) {
			in.credit.total = max(in.credit.total, 1) - 1
		}
		if in.gather != nil {
			r.handled(r.taken, r.taken+taken) // its window is free for those that they wait for
		}
		r.limit = in.credit.take(r.taken, r.limit, taken)
		r.taken += taken
		in.watchLink(EventTaken, r)
		r.grant()
		b.blocks = append(b.blocks, bl)
		bl.refs.Add(1)
		in.credit.waited(now.Sub(bl.at), in.last, now)
	}
	if bl.left == 0 {
		r.spent = r.spent || taken > 0 && bl.batch.Spent
		in.queue = append(in.queue[:0], in.queue[1:]...)
		r.ahead -= cap(bl.c.buf)
		bl.release(in.cfg.Budget) // its buffer may be another's from here on
		wait.Raise(r.room)
	}
	return more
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
	in.watchLink(EventAccept, r)
	return older, nil
}

// forget takes a link out; the caller has mu. Its records that handlers have are handled, but nobody gets their acks.
func (in *Inlet) forget(r *Receiver) {
	if r.gone {
		return
	}
	r.gone = true
	in.cleared.Broadcast()
	in.watchLink(EventEnd, r)
	in.credit.close(r.taken, r.limit)
	in.leaveLines(r)
	r.cancel(ranges{{Hi: r.next}})
	in.queue = slices.DeleteFunc(in.queue, func(bl *block) bool {
		if bl.r == r {
			bl.release(in.cfg.Budget)
		}
		return bl.r == r
	})
	if in.links[r.key] == r {
		delete(in.links, r.key)
	}
}

func (in *Inlet) close(r *Receiver) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.forget(r)
}

// enqueue gives a block to the handler loops; false when its link was forgotten.
func (in *Inlet) enqueue(bl *block) bool {
	in.mu.Lock()
	defer in.mu.Unlock()
	if bl.r.gone {
		return false
	}
	bl.r.next += uint64(bl.left)
	bl.r.ahead += cap(bl.c.buf)
	bl.r.passed = passed{} // the State may know a newer claim by now
	in.queue = append(in.queue, bl)
	if in.idle > 0 {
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
	if in.paused && in.busy == 0 {
		return false
	}
	for key := range in.links {
		if key.from != self {
			return true
		}
	}
	return false
}
