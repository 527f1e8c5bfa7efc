package stream

import (
	"context"
	"fmt"
	"time"

	"weir/internal/base/wait"
	"weir/internal/chunksize"
	"weir/stream/wire"
)

// How an inlet shares its work with the other nodes of its role. It takes little ahead, tells its senders when it is behind or idle,
// and returns the records that they recall. The senders decide (balance.go). What a handler has taken can only be lent (loan.go).

const (
	// shareEvery is how often an inlet that has work looks whether it is behind.
	shareEvery = 25 * time.Millisecond
	// behindAfter is how long work waits before it is offered to other nodes. It is also the most work of one batch.
	behindAfter = 50 * time.Millisecond
	// slowProcessCredit is the least credit for each process that takes batches, if its role has one node. It is half the default capacity.
	slowProcessCredit = 128
	// sampleEvery is how often at most a link is told the handlers' speed.
	sampleEvery = 100 * time.Millisecond
	// coldFor is how long a program that has not answered yet has only one record for each process. By then a sender has recalled the
	// others, if its peers are much faster.
	coldFor = 500 * time.Millisecond
)

// The sorts of work that a node can offer, as bits.
const (
	offersQueue = 1 << iota // records that no handler has taken
	offersLines             // lines of a block that the handler has not begun
	offersBegun             // work that may be repeated
)

// Sharing says what other processes and nodes of a role may do with records that a handler has taken.
type Sharing struct {
	// Lines says that the handler answers each line of a block with one line, so others may answer some of them.
	Lines bool
	// Blocks says that the handler starts a program for each block, which treats each line alone. So others may take some of the lines.
	Blocks bool
	// Speculate lets an idle node repeat work that takes long. Only the first result goes downstream.
	Speculate bool
}

// feeder is a Handler whose processes may get more records than they work on. Hungry reports whether one has read all that it got.
type feeder interface{ Hungry() bool }

// sharer is the state of an inlet's sharing. The inlet's mu guards it.
type sharer struct {
	in      *Inlet
	ctx     context.Context // It is that of Run, and nil until then.
	on      bool
	feeder  feeder // It is nil unless records can wait inside the handler.
	timer   *time.Timer
	looking bool      // The timer runs.
	began   time.Time // A handler got the first record.
	owed    bool      // Some link may be asked or recalled.

	tasks      []*task
	loans      int // So many pieces of these tasks are at other nodes.
	errands    int // So many loans of other nodes are worked on here.
	pieceLines int // The handler answers so many lines in pieceTarget.
	running    int // So many pieces of the tasks run on this node.

	sizer chunksize.Sizer // It takes the place of pieceLines with Sharing.Blocks.
	bulky bool            // The outputs of a block were too large to hold, so no more blocks are divided.

	handled  [2]uint64 // This is pool.handled at the last two looks, the older first.
	hungry   bool      // The feeder was so at the last look.
	appetite int       // It doubles with each look at which the feeder is hungry.
	allowed  int       // A hungry feeder may have so many records.
}

// receiverShare is what a sharer knows of one link. The inlet's mu guards it, except for the reader.
type receiverShare struct {
	reader   wire.ShareReader
	asked    bool // The sender waits for ShareIdle.
	recalled bool // The sender waits for ShareSpeed.
	offered  time.Time
	loans    map[uint64]*piece
	errands  map[uint64]context.CancelFunc
	timing   timing
}

// timing sums up what the handlers did since a link was last told their speed.
type timing struct {
	since          time.Time
	records, bytes int
	took, least    time.Duration
}

// Share says whether the role has other nodes that may get any of its records. It has no effect on a sink, or a role that gathers.
func (in *Inlet) Share(on bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	sh := &in.share
	if on == sh.on || in.cfg.Serial || in.gather != nil {
		return
	}
	sh.on = on
	if in.cfg.HandlerLoops == 0 && sh.width() < in.cfg.Capacity {
		sh.feeder, _ = in.cfg.Handler.(feeder)
	}
	sh.fitCredit()
	in.credit.total = in.credit.min
	sh.lookLater()
	in.more.Signal()
}

// width is how many batches are worked on at once.
func (sh *sharer) width() int { return sh.in.pool.meter.handlers }

// fitCredit lowers the least credit to a quarter of creditAhead, or two records for each handler. A rate sets its own. On a single node it does
// so only for processes that take batches: their capacity is for quick records, and slow ones would queue for minutes.
func (sh *sharer) fitCredit() {
	in := sh.in
	if in.rate.PerSecond > 0 {
		return
	}
	in.credit.min = newCredit(in.cfg.Capacity).min
	if sh.on {
		in.credit.min = min(in.credit.min, max(in.pool.ahead()/4, uint64(2*sh.width())))
	} else if in.cfg.HandlerLoops > 0 && in.cfg.Procs > 0 {
		in.credit.min = min(in.credit.min, max(in.pool.ahead()/4, uint64(max(slowProcessCredit*in.cfg.Procs, in.cfg.Capacity/2))))
	}
	in.credit.total = max(in.credit.total, in.credit.min)
}

// most is how many records a batch may have. Nobody can take over a part of it.
func (sh *sharer) most() int {
	if service := sh.in.pool.service; sh.on && service > 0 {
		return max(int(behindAfter/service), 1)
	}
	return batchRecordsMax
}

// sated reports whether the feeder has enough. It gets three records for each that it has just answered: with two, a program that
// answers all that it has read at once would never read more.
func (sh *sharer) sated() bool {
	p := &sh.in.pool
	return sh.on && sh.feeder != nil && p.busy >= max(sh.width(), sh.allowed, 3*int(p.handled-sh.handled[0]))
}

// taken notes that a handler loop has taken a batch.
func (sh *sharer) taken(b *Batch, now time.Time) {
	b.link = nil
	if !sh.on && !sh.divides() || b.keyed {
		return
	}
	b.link, _ = b.trees[0].link()
	b.timed = b.Len()
	if !sh.on {
		return
	}
	if sh.began.IsZero() {
		sh.began = now
	}
	sh.lookLater()
}

func (sh *sharer) lookLater() {
	switch {
	case sh.looking:
	case sh.timer == nil:
		sh.timer = time.AfterFunc(shareEvery, sh.look) // It does not wait for anything.
	default:
		sh.timer.Reset(shareEvery)
	}
	sh.looking = true
}

// look offers the work that waits. It is repeated while handlers have records.
func (sh *sharer) look() {
	in := sh.in
	in.mu.Lock()
	f := sh.feeder
	in.mu.Unlock()
	hungry := f != nil && f.Hungry()
	in.mu.Lock()
	defer in.mu.Unlock()
	sh.looking = false
	now := time.Now()
	if f != nil {
		sh.feed(hungry && (in.pool.handled > 0 || now.Sub(sh.began) >= coldFor))
	}
	if in.closed || in.pool.busy == 0 || !sh.on && sh.loans == 0 {
		return
	}
	sh.lookLater()
	for _, bl := range in.queue {
		sh.offer(bl.r, bl.at, now)
	}
	for _, t := range sh.tasks {
		t.expire(now)
		sh.offer(t.batch.link, t.batch.began, now)
	}
}

// feed lets a hungry feeder have more records.
func (sh *sharer) feed(hungry bool) {
	in := sh.in
	sh.handled = [2]uint64{sh.handled[1], in.pool.handled}
	if hungry && len(in.queue) > 0 {
		sh.appetite = min(max(2*sh.appetite, 1), in.cfg.Capacity)
		sh.allowed = in.pool.busy + sh.appetite
	} else {
		sh.appetite = 0
		sh.allowed = 0
	}
	sh.hungry = hungry
	sh.answer(false)
	in.more.Signal()
}

// offer tells a link that some of its work has waited since then. It says so less often as the wait grows.
func (sh *sharer) offer(r *Receiver, since, now time.Time) {
	age := now.Sub(since)
	if age < behindAfter || now.Sub(r.share.offered) < min(max(age/8, behindAfter), wordEvery) {
		return
	}
	r.share.offered = now
	wait.Notify(r.room) // It may read ahead now.
	var sorts uint64
	if r.taken < r.next {
		sorts = offersQueue
	}
	for _, t := range sh.tasks {
		if t.batch.link == r {
			sorts |= t.offers(now)
		}
	}
	if sorts != 0 && !sh.in.paused {
		r.tell(wire.Share{Kind: wire.ShareBehind, Count: sorts, Width: uint64(sh.width())})
	}
}

// readsAhead reports whether links read on though records wait, since a recall or a result may follow their batches. That takes a
// quarter of the memory at most. While a handler waits for a result, only credit and the senders' windows bound it.
func (sh *sharer) readsAhead() bool {
	in := sh.in
	if sh.loans > 0 {
		return true
	}
	if !sh.on || in.paused || len(in.queue) == 0 || time.Since(in.queue[0].at) < behindAfter {
		return false
	}
	bytes := 0
	for _, r := range in.links {
		bytes += r.ahead
	}
	return int64(bytes) < in.cfg.Budget.max/4
}

// finished notes how long the handler took for a batch, of which it has handled so many records.
func (sh *sharer) finished(b *Batch, handled int, took time.Duration) {
	if b.link != nil || sh.in.cfg.HandlerLoops > 0 && sh.in.cfg.Procs > 0 {
		sh.fitCredit()
	}
	if b.link == nil {
		return
	}
	if handled == b.Len() && b.timed > 0 {
		sh.time(b.link, b.timed, b.bytes, b.began, took)
	}
}

// time notes how long the handler took for some records of a link. With Sharing.Lines, each line counts as one.
func (sh *sharer) time(r *Receiver, records, bytes int, began time.Time, took time.Duration) {
	each := took / time.Duration(records)
	sh.pieceLines = min(int(pieceTarget/max(each, 1)), max(sh.pieceLines, 4*records))
	if !sh.on {
		return
	}
	t := &r.share.timing
	if t.records == 0 || each < t.least {
		t.least = each
	}
	t.records += records
	t.bytes += bytes
	t.took += took
	if now := began.Add(took); r.share.recalled || now.Sub(t.since) >= sampleEvery {
		r.tell(wire.Share{
			Kind: wire.ShareSpeed, Width: uint64(sh.width()), Count: uint64(t.bytes / t.records),
			Mean: t.took / time.Duration(t.records), Least: t.least,
		})
		*t = timing{since: now}
	}
}

// answer tells the links that wait for it that the role is idle. returned says that a handler has just returned, so a piece may begin.
func (sh *sharer) answer(returned bool) {
	if returned && len(sh.tasks) > 0 {
		sh.dispatch()
	}
	if !sh.owed {
		return
	}
	in := sh.in
	free := min(sh.free(), sh.width()-(in.pool.loops-in.pool.idle)-in.pool.stuck-sh.errands)
	if sh.hasPlace() {
		free = 1
	}
	idle := free > 0 && len(in.queue) == 0 && !in.paused && !in.rate.rests
	sh.owed = false
	for _, r := range in.links {
		if r.share.recalled && returned {
			r.share.recalled = false
			r.tell(wire.Share{Kind: wire.ShareSpeed})
		}
		if r.share.asked && idle {
			r.share.asked = false
			r.tell(wire.Share{Kind: wire.ShareIdle, Count: uint64(free)})
		}
		sh.owed = sh.owed || r.share.asked || r.share.recalled
	}
}

// hasPlace reports whether the processes work on many records at once, and could take another.
func (sh *sharer) hasPlace() bool {
	busy := sh.in.pool.busy
	return sh.hungry && busy > 3*sh.width() && busy < sh.in.cfg.Capacity
}

// shared reads a SHARE frame of the sender.
func (r *Receiver) shared(body []byte) error {
	m, err := r.share.reader.Read(body)
	if err != nil {
		return fmt.Errorf("share: %w", err)
	}
	r.in.mu.Lock()
	defer r.in.mu.Unlock()
	if r.gone || r.in.closed {
		return nil
	}
	switch sh := &r.in.share; m.Kind {
	case wire.ShareAsk:
		r.share.asked = true
		sh.owed = true
		sh.answer(false)
	case wire.ShareRecall:
		sh.giveBack(r)
	case wire.ShareBorrow:
		sh.lend(r, m)
	case wire.ShareLoan:
		return sh.runErrand(r, m)
	case wire.ShareResult, wire.ShareOver:
		return sh.endLoan(r, m)
	}
	return nil
}

// giveBack returns the records of a link that no handler has taken, unless the handlers are free to take them now.
func (sh *sharer) giveBack(r *Receiver) {
	in := sh.in
	count := r.next - r.taken
	if count == 0 || in.paused || in.pool.busy == 0 || sh.hasPlace() && !in.halted() {
		return
	}
	in.unqueue(r)
	r.tell(wire.Share{Kind: wire.ShareReturned, ID: r.taken, Count: count})
	r.share.recalled = true
	sh.owed = true
	r.ahead = 0
	r.limit = in.credit.take(r.taken, r.limit, count)
	r.taken = r.next
	r.watch(EventTaken)
	r.grant()
}

// tell has the ack writer send a message.
func (r *Receiver) tell(m wire.Share) {
	r.mu.Lock()
	r.trials = m.Append(r.trials)
	r.mu.Unlock()
	wait.Notify(r.wake)
}
