package stream

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/internal/base/wait"
	"weir/internal/linelimit"
	"weir/stream/wire"
)

const (
	// sourceSpan is how many records there may be from a source's low-water mark to its newest record. So one stuck record
	// does not stop the tap at once.
	sourceSpan = 1 << 20
	// lowWaterEvery is how often a source's low-water mark travels: within 10 ms on an idle link,
	// with the time of its hops.
	lowWaterEvery = 5 * time.Millisecond
	// positionBytesMax is the most a tap's position may hold, in bytes.
	positionBytesMax = 4 << 10
	// rootsPerSlab is how many roots share one allocation.
	rootsPerSlab = 256
)

// SourceConfig configures a Source. The fields above Claim are needed.
type SourceConfig struct {
	ID, Gen   uint64 // one generation of a source reads at a time: an order forgets the old ones
	Partition string
	Reader    Reader
	Outlet    *Outlet
	Budget    *Budget

	Claim    uint64   // goes into each record and low-water mark
	Next     uint64   // where the numbering goes on
	Position Position // where the reader was opened, after the record before Next
	// OnLowWater is told of each low-water mark that is sent, and of the last one if Run fails; it must not block.
	OnLowWater func(wire.LowWater)
	// OnFirst is told of the position after the first record, which is lent. Its error ends the source before the
	// record is sent.
	OnFirst func(context.Context, Position) error
	// ReceiptsDir is a directory in which the source notes which records are acked. After a crash, it does not send these again.
	// "": it notes nothing.
	ReceiptsDir string
	// Quota has the lines that the tap may read in a run with a limit; nil: any number. The caller ends the reading when it is spent.
	Quota *linelimit.Tap

	// OnHighWater is told the first seq that the source has not sent, within a few milliseconds of each change. If it is nil, roles
	// downstream are not told either, and do not count the calls that a crash of the tap repeats.
	OnHighWater func(next uint64)
	// HighWater is the last such value before a crash, or 0.
	HighWater uint64
}

// Source reads one partition of a tap into an outlet, and knows up to where all records are acked.
type Source struct {
	cfg      SourceConfig
	gate     gate
	receipts *receipts         // nil: it keeps none
	quota    *linelimit.Source // nil: it has none; of the reading goroutine

	mu    sync.Mutex
	roots roots
	acked uint64
	gaps  uint64 // numbers that stand for no record
	lines uint64
	bytes uint64
	ended bool          // by the reader
	done  bool          // and all of it is acked
	first bool          // OnFirst was told; of the reading goroutine
	room  chan struct{} // a flag: the low-water mark rose
	moved chan struct{} // a flag: the same, for sendLowWater

	numbered chan struct{} // a flag for publishHighWater: roots.next has risen
	fenced   chan struct{} // a flag: a newer claim reads the partition
	returned atomic.Bool   // Run has returned, so nobody waits for acks
}

// roots is the un-acked records of a source: a ring from the low-water mark on. Its fields
// are guarded by the source's mu.
type roots struct {
	low, next uint64
	ring      []root
	position  Position // of the record before low
}

type root struct {
	position Position
	receipt  uint64 // 0: it gets none
	acked    bool
}

func (r *roots) at(seq uint64) *root { return &r.ring[seq&uint64(len(r.ring)-1)] }

// add gives a record the next seq.
func (r *roots) push(position Position, receipt uint64) uint64 {
	if r.next-r.low == uint64(len(r.ring)) {
		ring := make([]root, max(1024, 2*len(r.ring)))
		for seq := r.low; seq < r.next; seq++ {
			ring[seq&uint64(len(ring)-1)] = *r.at(seq)
		}
		r.ring = ring
	}
	seq := r.next
	*r.at(seq) = root{position: position, receipt: receipt}
	r.next++
	return seq
}

// ack positions seqs as acked and reports whether the low-water mark rose.
func (r *roots) ack(lo, hi uint64) (rose bool) {
	for seq := lo; seq < hi; seq++ {
		r.at(seq).acked = true
	}
	for r.low < r.next && r.at(r.low).acked {
		r.position = r.at(r.low).position
		*r.at(r.low) = root{}
		r.low++
		rose = true
	}
	return rose
}

// NewSource makes a source; it reads nothing before Run.
func NewSource(cfg SourceConfig) *Source {
	s := &Source{cfg: cfg, room: make(chan struct{}, 1), moved: make(chan struct{}, 1), fenced: make(chan struct{}, 1)}
	s.numbered = make(chan struct{}, 1)
	s.receipts = openReceipts(&cfg)
	s.roots.low, s.roots.next = cfg.Next, cfg.Next
	s.roots.position = cfg.Position
	if cfg.Next > 0 {
		wait.Notify(s.moved) // the first mark says where it goes on
	}
	return s
}

// Run reads until the reader ends or reading, a child of ctx, is done. Then it returns nil when all that was read is acked. It
// returns an error when the reader fails or ctx is done, and ErrFenced when another claim is newer.
func (s *Source) Run(ctx, reading context.Context) error {
	defer s.returned.Store(true)
	s.watch(EventSource, s.cfg.Next)
	s.cfg.Outlet.count(demand{running: 1})
	defer s.cfg.Outlet.count(demand{running: -1})
	g, ctx := errgroup.WithContext(ctx)
	reading = context.WithValue(reading, flushKey{}, s.cfg.Outlet.askFlush)
	reading, stop := context.WithCancel(context.WithValue(reading, meterKey{}, s.cfg.Outlet.meter))
	defer stop()
	defer context.AfterFunc(ctx, stop)() // a fenced source reads no more
	finished := make(chan struct{})
	g.Go(func() error {
		defer close(finished)
		if err := s.read(ctx, reading); err != nil {
			return err
		}
		if err := s.waitBelow(ctx, 0, demand{ended: 1}); err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.done = s.ended
		return nil
	})
	g.Go(func() error { return s.sendLowWater(ctx, finished) }) // ended by finished or ctx
	var writing sync.WaitGroup
	if s.receipts != nil {
		writing.Go(func() { s.receipts.run(ctx) }) // ended by ctx, so by Wait at the latest
	}
	if s.cfg.OnHighWater != nil {
		writing.Go(func() { s.publishHighWater(ctx) }) // likewise
	}
	err := g.Wait()
	if writing.Wait(); err == nil && s.receipts != nil {
		s.receipts.remove()
	}
	// The failure may have overtaken the last mark. Without that mark, the next generation would read acked records again.
	if m := s.lowWater(); err != nil && !errors.Is(err, ErrFenced) && m.Next > s.cfg.Next && s.cfg.OnLowWater != nil {
		s.watch(EventLowWater, m.Next)
		s.cfg.OnLowWater(m)
	}
	return err
}

// lowWater returns the mark below which all records are acked.
func (s *Source) lowWater() wire.LowWater {
	s.mu.Lock()
	defer s.mu.Unlock()
	return wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: s.roots.low, Position: s.roots.position}
}

// ErrFenced says that another node has a newer claim on the partition.
var ErrFenced = errors.New("the partition is another's now")

// fence ends Run with ErrFenced. It may be called by any goroutine and under any lock.
func (s *Source) fence() { wait.Notify(s.fenced) }

// read numbers what the reader returns and emits it.
func (s *Source) read(ctx, reading context.Context) (err error) {
	if s.cfg.Quota != nil {
		s.quota, err = s.cfg.Quota.Source(s.cfg.ID, s.cfg.Gen, s.cfg.Next)
		if err != nil {
			return err
		}
		defer s.quota.Close()
	}
	s.cfg.Outlet.meter.read(1, 1)
	defer s.cfg.Outlet.meter.read(-1, -1)
	path := rootPath(s.cfg.Outlet.cfg.Pipeline, s.cfg.Outlet.cfg.Role)
	items := []item{{rec: wire.Record{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Path: path, Attempt: 1}}}
	it := &items[0] // of each record in turn
	var sl *slab
	var positions []byte // positions are copied into it, many to one allocation
	for used := rootsPerSlab; ; used++ {
		var out Out
		position, err := s.readNext(ctx, reading, &out)
		if errors.Is(err, io.EOF) || errors.Is(err, errStopped) {
			s.abandon(sl, used)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.ended = !errors.Is(err, errStopped)
			return nil
		}
		gone := errors.Is(err, ErrGone)
		if err != nil && !gone {
			if s.finishesBefore(err) {
				return cmp.Or(s.waitBelow(ctx, 0, demand{blocked: 1}), err)
			}
			return err
		}
		if len(position) > positionBytesMax {
			return fmt.Errorf("read %s: a position of %d bytes: at most %d", s.cfg.Partition, len(position), positionBytesMax)
		}
		if err := s.cfg.Outlet.check(&out); err != nil {
			return fmt.Errorf("read %s: %w", s.cfg.Partition, err)
		}
		if len(positions)+len(position) > cap(positions) {
			positions = make([]byte, 0, 16<<10)
		}
		positions = append(positions, position...)
		gap, sum, receipt := gone && errors.Is(err, ErrGap), xxh3.Hash(out.Body), uint64(0)
		if s.receipts != nil && !gone {
			if receipt, gone = s.receipts.of(s.roots.next, sum); gone { // Only this goroutine changes next.
				gap, out = true, Out{}
			}
		}
		seq, span := s.number(positions[len(positions)-len(position):], receipt, &out, gap)
		if s.quota != nil {
			s.quota.Sent()
		}
		if span >= sourceSpan {
			if err := s.waitBelow(ctx, sourceSpan-1, demand{blocked: 1}); err != nil {
				return err
			}
		}
		gathered := s.cfg.Outlet.gathered()
		if gathered {
			if err := s.cfg.Outlet.awaitShare(ctx); err != nil {
				return err
			}
		}
		if used == rootsPerSlab {
			sl, used = s.cfg.Budget.slabs.get(rootsPerSlab, s, seq), 0
		}
		it.rec.Seq, it.rec.Key, it.rec.Body, it.rec.Header = seq, out.Key, out.Body, out.Header
		it.rec.Lineage = wire.Lineage{Origin: originOf(sum), Redelivered: seq < s.cfg.HighWater}
		it.port, it.t, it.at = out.Port, &sl.trees[used], place{}
		if gathered {
			it.at = place{of: rootTrail, root: true, none: gone, tombstone: tombstoneNothing, last: true}
		}
		if gathered || !gone {
			if err := s.cfg.Outlet.emit(ctx, items); err != nil {
				return err
			}
		}
		s.cfg.Budget.slabs.done(it.t) // the handler's part of the count
	}
}

// finishesBefore reports whether all records must be acked before an error of the reader ends the source. That is so where the input is
// wrong. It is also so where the input begins anew and roles ahead gather: they know no order of generations.
func (s *Source) finishesBefore(err error) bool {
	return ExitCode(err) == 65 || errors.Is(err, ErrReset) && s.cfg.Outlet.gathered()
}

// errStopped says that the reading was ended from outside.
var errStopped = errors.New("the source was stopped")

// readNext calls the reader's Next. The end of reading ends the wait for a record. A record that was read is delivered.
func (s *Source) readNext(ctx, reading context.Context, out *Out) (position Position, err error) {
	if reading.Err() != nil && ctx.Err() == nil {
		return nil, errStopped
	}
	*out, position, err = s.next(reading)
	var gone error
	if errors.Is(err, ErrGone) {
		gone, err = err, nil
	}
	if err == nil && !s.first && s.cfg.OnFirst != nil && len(position) <= positionBytesMax {
		s.first = true
		err = s.cfg.OnFirst(reading, position)
	}
	if err != nil && reading.Err() != nil && ctx.Err() == nil {
		err = errStopped
	}
	if err == nil {
		err = s.gate.pass(ctx, reading)
	}
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx) // what was read is not numbered, and comes again
	}
	return position, cmp.Or(err, gone)
}

// abandon counts the trees of a slab that are not needed as done.
func (s *Source) abandon(sl *slab, used int) {
	if left := rootsPerSlab - used; left > 0 && sl.live.Add(int32(-left)) == 0 {
		s.cfg.Budget.slabs.put(sl)
	}
}

// number gives a record its seq; span is how many there are from the low-water mark to it.
func (s *Source) number(position Position, receipt uint64, out *Out, gap bool) (seq, span uint64) {
	lines := out.lines()
	s.mu.Lock()
	defer s.mu.Unlock()
	if gap {
		s.gaps++
	} else {
		s.lines += lines
		s.bytes += uint64(len(out.Body)) + 1
	}
	seq = s.roots.push(position, receipt)
	wait.Notify(s.numbered)
	return seq, s.roots.next - s.roots.low
}

// Lines is the number of lines of a body: blocks have no final newline.
func Lines(body []byte) uint64 { return uint64(bytes.Count(body, []byte{'\n'})) + 1 }

// waitBelow waits until at most n records from the low-water mark on are there. Meanwhile the outlet counts the source as why says.
func (s *Source) waitBelow(ctx context.Context, n uint64, why demand) error {
	s.cfg.Outlet.count(why)
	defer s.cfg.Outlet.count(demand{ended: -why.ended, blocked: -why.blocked})
	s.cfg.Outlet.meter.wait(1)
	defer s.cfg.Outlet.meter.wait(-1)
	for {
		s.mu.Lock()
		there := s.roots.next - s.roots.low
		s.mu.Unlock()
		if there <= n {
			return nil
		}
		if err := wait.For(ctx, s.room); err != nil {
			return err
		}
	}
}

// ack is told by the tree that these roots are acked end to end.
func (s *Source) ack(lo, hi uint64) {
	var positions [64]Position // on the stack: the reader is told outside mu
	var receipts [len(positions)]uint64
	rose := false
	for lo < hi {
		n := min(hi-lo, uint64(len(positions)))
		s.mu.Lock()
		for i := range n {
			positions[i] = s.roots.at(lo + i).position
			receipts[i] = s.roots.at(lo + i).receipt
		}
		s.acked += n
		rose = s.roots.ack(lo, lo+n) || rose
		s.mu.Unlock()
		if s.receipts != nil {
			s.receipts.add(lo, receipts[:n])
		}
		for _, p := range positions[:n] {
			s.cfg.Reader.Done(p, nil)
		}
		lo += n
	}
	if rose {
		wait.Notify(s.room)
		wait.Notify(s.moved)
	}
}

// sendLowWater sends the low-water mark when it rose, at most once in lowWaterEvery.
func (s *Source) sendLowWater(ctx context.Context, finished <-chan struct{}) error {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		ended := false
		select {
		case <-s.moved:
		case <-finished:
			ended = true // the last mark may be before us
		case <-s.fenced:
			return ErrFenced
		case <-ctx.Done():
			return nil
		}
		m := s.lowWater()
		s.watch(EventLowWater, m.Next)
		s.cfg.Outlet.SendLowWater(m)
		if s.cfg.OnLowWater != nil {
			s.cfg.OnLowWater(m)
		}
		if ended {
			return nil
		}
		pause.Reset(lowWaterEvery)
		select {
		case <-pause.C:
		case <-s.fenced:
			return ErrFenced
		case <-ctx.Done():
			return nil
		}
	}
}

// SourceStats is what a source counts.
type SourceStats struct {
	Partition   string
	Read, Acked uint64 // records, of this Run
	Lines       uint64
	Bytes       uint64 // with the newline that a body lacks
	Done        bool   // ended, and all of it acked
}

// Stats returns the counts.
func (s *Source) Stats() SourceStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SourceStats{s.cfg.Partition, s.roots.next - s.cfg.Next - s.gaps, s.acked - min(s.gaps, s.acked), s.lines, s.bytes, s.done}
}
