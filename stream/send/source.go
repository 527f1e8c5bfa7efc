package send

import (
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
	"weir/internal/record/docbuffer"
	"weir/internal/record/linelimit"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/errclass"
	"weir/stream/internal/idpath"
	"weir/stream/internal/lineage"
	"weir/stream/internal/meter"
	"weir/stream/internal/recordconv"
	"weir/stream/internal/rolectx"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/sourcestate"
	"weir/stream/wire"
)

const (
	// lowWaterInterval is the minimum time between two low-water marks of a source. On an idle link, a mark then
	// arrives within 10 ms, including the time for its hops.
	lowWaterInterval = 5 * time.Millisecond
	// maxPositionBytes limits the size of a tap's Position.
	maxPositionBytes = 4 << 10
	// sourceRecordsPerSlab is how many ack trackers are allocated together, in one slab. Each record has a tracker, a
	// reference count that calls sourceOwner.Ack once all that was sent for the record is acked.
	sourceRecordsPerSlab = 256
)

// SourceConfig configures a Source. The fields above Claim are required. Only one generation of a source may read at a
// time, because a downstream ordered role forgets an old generation when a new one arrives.
type SourceConfig struct {
	ID, Gen   uint64 // the partition's hash, and the generation (epoch) of its record numbering
	Partition string
	Reader    stream.Reader
	Outlet    *Outlet
	Budget    *datapath.Budget

	Claim    uint64          // fencing token for the partition; goes into each record and low-water mark
	Next     uint64          // sequence number of the first record
	Position stream.Position // where Reader was opened, which is just before the record Next
	// OnLowWater is called with each low-water mark that is sent, and with the final mark if Run fails. It must not
	// block.
	OnLowWater func(wire.LowWater)
	// OnFirst is called with the position after the first record, which is valid only during the call. If it returns an
	// error, the source stops before that record is sent.
	OnFirst func(context.Context, stream.Position) error
	// ReceiptsDir is a directory in which the source stores a receipt for each acked record, so that it does not resend
	// the record after a crash. If it is "", the source keeps no ack receipts.
	ReceiptsDir string
	// Quota limits the lines that the tap may read in this run. nil means no limit. The caller must end the reading
	// when the quota is used up.
	Quota *linelimit.TapQuota
	// ReadsLines says that Reader joins independent lines into blocks. Otherwise each record is a message, and one that
	// consists of a single JSON value is a document.
	ReadsLines bool

	// OnHighWater is called with an upper bound of the high-water mark, the first sequence number that the source has not
	// sent. The source stays below that bound until the next call. If OnHighWater is nil, the mark is not sent downstream
	// either, and the roles there do not count the calls that are repeated after a crash of the tap.
	OnHighWater func(next uint64)
	// HighWater is the last value that OnHighWater received before a crash, or 0.
	HighWater uint64
	// ReaderLost means that the previous reader of this generation may have crashed, and that HighWater does not cover it.
	ReaderLost bool
}

// Source reads one partition of a tap, and emits its records into an Outlet. It gives each record the next sequence
// number, and tracks which are acked end to end.
//
// From that it derives the low-water mark, the sequence number below which all records are acked. The mark is sent
// downstream, where it bounds the state for deduplication. It is also reported to the caller, which stores it as the
// checkpoint from which the tap resumes.
type Source struct {
	cfg      SourceConfig
	gate     sourcestate.PauseGate    // blocks the reading while the source is paused
	receipts *sourcestate.ReceiptFile // nil if the source keeps no ack receipts
	quota    *linelimit.SourceQuota   // nil if there is no quota; used only by the reading goroutine
	// reservedBelow is the last bound that OnHighWater has received. Only the reading goroutine uses it.
	reservedBelow uint64

	mu              sync.Mutex
	window          sourcestate.Window
	acked           uint64
	gaps            uint64 // sequence numbers that were skipped and do not count as read; see readLoop
	lines           uint64
	bytes           uint64
	reachedEOF      bool          // the reader has returned io.EOF
	done            bool          // reachedEOF is set, and all records are acked
	firstReported   bool          // OnFirst has been called; used only by the reading goroutine
	windowAdvanced  chan struct{} // wakes waitForAcks when the low-water mark has advanced
	lowWaterChanged chan struct{} // wakes lowWaterLoop for the same reason

	highWaterChanged chan struct{} // wakes highWaterLoop when window.Next has advanced
	fenced           chan struct{} // signaled when a newer claim has taken over the partition
	returned         atomic.Bool   // Run has returned, so nobody awaits acks
}

// NewSource returns a source, which reads nothing until Run is called.
func NewSource(cfg SourceConfig) *Source {
	s := &Source{cfg: cfg, windowAdvanced: make(chan struct{}, 1), lowWaterChanged: make(chan struct{}, 1), fenced: make(chan struct{}, 1)}
	s.highWaterChanged = make(chan struct{}, 1)
	s.receipts = sourcestate.OpenReceipts(cfg.ReceiptsDir, cfg.ID, cfg.Gen, cfg.Next)
	s.window.Low, s.window.Next = cfg.Next, cfg.Next
	s.window.Position = cfg.Position
	if cfg.Next > 0 {
		wait.Notify(s.lowWaterChanged) // the first mark announces where the source resumes
	}
	return s
}

// Run reads records until the reader ends, or until readCtx, which must be a child of ctx, is done. It then waits until
// all records are acked, and returns nil. It returns an error if the reader fails or ctx is done, and ErrFenced if
// there is a newer claim on the partition.
func (s *Source) Run(ctx, readCtx context.Context) error {
	defer s.returned.Store(true)
	s.traceEvent(datapath.EventSource, s.cfg.Next)
	// The outlet counts how many of its sources are running, blocked or ended, to decide when to ask sinks to flush.
	s.cfg.Outlet.addSourceCounts(sourceCounts{running: 1})
	defer s.cfg.Outlet.addSourceCounts(sourceCounts{running: -1})
	g, ctx := errgroup.WithContext(ctx)
	// Through its context, the reader can ask downstream sinks to flush, and report to the meter of the role's utilization.
	readCtx, stop := context.WithCancel(rolectx.With[rolectx.Source](readCtx, readerEnv{s.cfg.Outlet.meter, s.cfg.Outlet}))
	defer stop()
	defer context.AfterFunc(ctx, stop)() // a fenced source stops reading
	if s.cfg.OnHighWater != nil {
		s.startHighWater()
	}
	finished := make(chan struct{})
	g.Go(func() error {
		defer close(finished)
		if err := s.readLoop(ctx, readCtx); err != nil {
			return err
		}
		if err := s.waitForAcks(ctx, 0, sourceCounts{ended: 1}); err != nil {
			return err
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.done = s.reachedEOF
		return nil
	})
	g.Go(func() error { return s.lowWaterLoop(ctx, finished) }) // exits on finished or ctx
	var background sync.WaitGroup
	if s.receipts != nil {
		background.Go(func() { s.receipts.Run(ctx) }) // exits on ctx, which g.Wait cancels at the latest
	}
	if s.cfg.OnHighWater != nil {
		background.Go(func() { s.highWaterLoop(ctx) }) // also exits on ctx
	}
	err := g.Wait()
	if background.Wait(); err == nil && s.receipts != nil {
		s.receipts.Remove()
	}
	// A failure may have preempted the last low-water mark. Report it, or the next generation would reread acked
	// records.
	if m := s.lowWater(); err != nil && !errors.Is(err, ErrFenced) && m.Next > s.cfg.Next && s.cfg.OnLowWater != nil {
		s.traceEvent(datapath.EventLowWater, m.Next)
		s.cfg.OnLowWater(m)
	}
	return err
}

// readerEnv implements rolectx.Source.
type readerEnv struct {
	*meter.Utilization
	*Outlet
}

// lowWater returns the current low-water mark.
func (s *Source) lowWater() wire.LowWater {
	s.mu.Lock()
	defer s.mu.Unlock()
	return wire.LowWater{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Next: s.window.Low, Position: s.window.Position}
}

// ErrFenced means that another node has a newer claim on the partition.
var ErrFenced = errors.New("the partition now belongs to another node")

// sourceOwner is a Source as the acktrack.Owner of its records. It keeps those methods out of the public API.
type sourceOwner struct{ *Source }

// Fence implements acktrack.Owner. It is called when a receiver has rejected a record because of a newer claim. It makes Run
// return ErrFenced, and may be called from any goroutine, with any lock held.
func (s sourceOwner) Fence() { wait.Notify(s.fenced) }

// readLoop numbers and emits the records that the reader returns, until the input ends or the reading is stopped. It limits
// the rate of a link of small records, so it avoids even the calls of errors.Is for a nil error.
func (s *Source) readLoop(ctx, readCtx context.Context) (err error) {
	if s.cfg.Quota != nil {
		s.quota, err = s.cfg.Quota.Source(s.cfg.ID, s.cfg.Gen, s.cfg.Next)
		if err != nil {
			return err
		}
		defer s.quota.Close()
	}
	s.cfg.Outlet.meter.AddSources(1, 1) // one more source, which is busy reading
	defer s.cfg.Outlet.meter.AddSources(-1, -1)
	path := idpath.Root(s.cfg.Outlet.cfg.Pipeline, s.cfg.Outlet.cfg.Role) // the part of the ID that all records of this tap share
	items := []Output{{Record: wire.Record{Source: s.cfg.ID, Gen: s.cfg.Gen, Claim: s.cfg.Claim, Path: path, Attempt: 1}}}
	item := &items[0] // reused for every record
	var slab *acktrack.Slab
	var positions []byte // backing array for the copies of many positions
	var hasAnnounced bool
	for used := sourceRecordsPerSlab; ; used++ {
		var out stream.Out
		position, err := s.readNext(ctx, readCtx, &out)
		if err != nil && (errors.Is(err, io.EOF) || errors.Is(err, errStopped)) {
			s.cfg.Budget.Slabs.ReleaseUnused(slab, sourceRecordsPerSlab-used)
			s.mu.Lock()
			defer s.mu.Unlock()
			s.reachedEOF = !errors.Is(err, errStopped)
			return nil
		}
		// With ErrGone, the reader skips a record, which still uses up its sequence number. ErrGap is a kind of ErrGone for a
		// number that never had a record, and such a gap does not count as read.
		skip := err != nil && errors.Is(err, stream.ErrGone)
		if err != nil && !skip {
			if s.mustDrainBefore(err) {
				return cmp.Or(s.waitForAcks(ctx, 0, sourceCounts{blocked: 1}), err)
			}
			return err
		}
		if len(position) > maxPositionBytes {
			return fmt.Errorf("read %s: a position of %d bytes: at most %d", s.cfg.Partition, len(position), maxPositionBytes)
		}
		if err := s.cfg.Outlet.CheckOutput(&out); err != nil {
			return fmt.Errorf("read %s: %w", s.cfg.Partition, err)
		}
		if len(positions)+len(position) > cap(positions) {
			positions = make([]byte, 0, 16<<10)
		}
		positions = append(positions, position...)
		gap, sum, receipt := skip && errors.Is(err, stream.ErrGap), xxh3.Hash(out.Body), uint64(0)
		// A record with an ack receipt was acked before a restart, so it is skipped, and treated as a gap.
		if s.receipts != nil && !skip {
			if receipt, skip = s.receipts.Lookup(s.window.Next, sum); skip { // no lock needed: only this goroutine changes next
				gap, out = true, stream.Out{}
			}
		}
		seq, span := s.assignSeq(positions[len(positions)-len(position):], receipt, &out, gap)
		s.reserveSeq(seq, span)
		if s.quota != nil {
			s.quota.Sent() // commit the lines that were reserved for this record
		}
		if span >= sourcestate.MaxSpan {
			if err := s.waitForAcks(ctx, sourcestate.MaxSpan-1, sourceCounts{blocked: 1}); err != nil {
				return err
			}
		}
		// A downstream merge or ordered role needs each record's sequence path, and a tombstone for each skipped record.
		sequenced := s.cfg.Outlet.FeedsAssembler()
		if sequenced {
			if err := s.cfg.Outlet.waitUntilWithinBudget(ctx); err != nil {
				return err
			}
		}
		if used == sourceRecordsPerSlab {
			slab, used = s.cfg.Budget.Slabs.Get(sourceRecordsPerSlab, sourceOwner{s}, seq), 0
		}
		item.Record.Seq, item.Record.Key, item.Record.Body, item.Record.Header = seq, out.Key, out.Body, out.Header
		// The lineage identifies the record's content to sinks, and says whether it may have been sent before a crash.
		item.Record.Lineage = wire.Lineage{Origin: lineage.OriginHash(sum), Redelivered: seq < s.cfg.HighWater}
		item.Port, item.Tracker, item.Position = out.Port, &slab.Trackers[used], seqpath.Position{}
		if sequenced {
			item.Position = seqpath.Position{ParentPath: seqpath.Root, IsRoot: true, NoOutput: skip, TombstoneKind: seqpath.TombstoneNoOutput, Last: true}
		}
		if !skip && !hasAnnounced {
			hasAnnounced = true
			s.cfg.Outlet.AnnounceInput()
		}
		if sequenced || !skip {
			if err := s.cfg.Outlet.Emit(ctx, items); err != nil {
				return err
			}
		}
		s.cfg.Budget.Slabs.ReleaseOne(item.Tracker) // drop the tracker's initial reference
	}
}

// mustDrainBefore reports whether all records must be acked before the reader's error may stop the source. That is
// required for bad input (exit code 65). It is also required if the input was reset and a merge or an ordered role is
// downstream, because those roles cannot order the generations of a source.
func (s *Source) mustDrainBefore(err error) bool {
	isRequested := errors.As(err, new(interface{ DrainsFirst() }))
	return isRequested || stream.ExitCode(err) == 65 || errors.Is(err, stream.ErrReset) && s.cfg.Outlet.FeedsAssembler()
}

// errStopped means that the reading was stopped from outside, and not by the end of the input.
var errStopped = errors.New("the source was stopped")

// readNext reads one record into out. When readCtx is done, it stops waiting for a record and returns errStopped, but
// it still returns a record that was already read.
func (s *Source) readNext(ctx, readCtx context.Context, out *stream.Out) (position stream.Position, err error) {
	if readCtx.Err() != nil && ctx.Err() == nil {
		return nil, errStopped
	}
	if s.quota == nil {
		position, err = s.readMarked(readCtx, out)
	} else {
		*out, position, err = s.nextWithinQuota(readCtx)
	}
	var skipErr error
	if err != nil && errors.Is(err, stream.ErrGone) {
		skipErr, err = err, nil
	}
	if err == nil && !s.firstReported && s.cfg.OnFirst != nil && len(position) <= maxPositionBytes {
		s.firstReported = true
		err = s.cfg.OnFirst(readCtx, position)
	}
	if err != nil && readCtx.Err() != nil && ctx.Err() == nil {
		err = errStopped
	}
	if err == nil {
		err = s.gate.WaitOpen(ctx, readCtx)
	}
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx) // the record gets no sequence number, and will be read again
	}
	if err != nil {
		return position, err
	}
	return position, skipErr
}

// readMarked stores the reader's next record in out, and marks it if it is a JSON document or has buffers.
func (s *Source) readMarked(readCtx context.Context, out *stream.Out) (position stream.Position, err error) {
	*out, position, err = s.cfg.Reader.Next(readCtx)
	out.Header = docbuffer.Unmark(out.Header) // A message from outside may have any header.
	if !s.cfg.ReadsLines {
		out.Header = recordconv.MarkedHeader(out)
	}
	if out.Buffers != nil && err == nil {
		out.Buffers = out.Buffers.UsedBy(out.Body)
		if err := s.cfg.Outlet.AwaitTypedValues(readCtx, out.Buffers); err != nil {
			return position, err
		}
		if err := s.cfg.Outlet.PrepareBuffers(out); err != nil {
			return position, &errclass.BadData{Err: &stream.ConfigError{Err: fmt.Errorf("read %s: %v", s.cfg.Partition, err)}}
		}
		*out = recordconv.Pack(*out)
	}
	return position, err
}

// assignSeq gives a record its sequence number, and counts it. span is the number of records from the low-water mark up
// to and including this one.
func (s *Source) assignSeq(position stream.Position, receipt uint64, out *stream.Out, gap bool) (seq, span uint64) {
	lines := out.LineCount()
	s.mu.Lock()
	defer s.mu.Unlock()
	if gap {
		s.gaps++
	} else {
		s.lines += lines
		s.bytes += recordconv.CountedBytes(out)
	}
	seq = s.window.Push(position, receipt)
	if s.cfg.OnHighWater != nil {
		wait.Notify(s.highWaterChanged)
	}
	return seq, s.window.Next - s.window.Low
}

// waitForAcks blocks until the source's window has at most maxSpan records. While it waits, the outlet counts the source
// as ended or as blocked, according to reason. That can make the outlet request a flush from a downstream BufferedSink,
// which withholds its acks until it has flushed.
func (s *Source) waitForAcks(ctx context.Context, maxSpan uint64, reason sourceCounts) error {
	s.cfg.Outlet.addSourceCounts(reason)
	defer s.cfg.Outlet.addSourceCounts(sourceCounts{ended: -reason.ended, blocked: -reason.blocked})
	s.cfg.Outlet.meter.AddBlocked(1)
	defer s.cfg.Outlet.meter.AddBlocked(-1)
	for {
		s.mu.Lock()
		span := s.window.Next - s.window.Low
		s.mu.Unlock()
		if span <= maxSpan {
			return nil
		}
		if err := wait.For(ctx, s.windowAdvanced); err != nil {
			return err
		}
	}
}

// Ack implements acktrack.Owner. It is called when the records [lo, hi) are acked end to end.
func (s sourceOwner) Ack(lo, hi uint64) {
	var positions [64]stream.Position // copied to the stack, so that Reader.Done runs without s.mu
	var receipts [len(positions)]uint64
	advanced := false
	for lo < hi {
		n := min(hi-lo, uint64(len(positions)))
		s.mu.Lock()
		for i := range n {
			positions[i] = s.window.EntryAt(lo + i).Position
			receipts[i] = s.window.EntryAt(lo + i).Receipt
		}
		s.acked += n
		advanced = s.window.MarkAcked(lo, lo+n) || advanced
		s.mu.Unlock()
		if s.receipts != nil {
			s.receipts.Add(lo, receipts[:n])
		}
		for _, p := range positions[:n] {
			s.cfg.Reader.Done(p, nil)
		}
		lo += n
	}
	if advanced {
		wait.Notify(s.windowAdvanced)
		wait.Notify(s.lowWaterChanged)
	}
}

// lowWaterLoop sends the low-water mark whenever it has advanced, at most once per lowWaterInterval.
func (s *Source) lowWaterLoop(ctx context.Context, finished <-chan struct{}) error {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		ended := false
		select {
		case <-s.lowWaterChanged:
		case <-finished:
			ended = true // the final mark may not have been sent yet
		case <-s.fenced:
			return ErrFenced
		case <-ctx.Done():
			return nil
		}
		m := s.lowWater()
		s.traceEvent(datapath.EventLowWater, m.Next)
		s.cfg.Outlet.SendLowWater(m)
		if s.cfg.OnLowWater != nil {
			s.cfg.OnLowWater(m)
		}
		if ended {
			return nil
		}
		pause.Reset(lowWaterInterval)
		select {
		case <-pause.C:
		case <-s.fenced:
			return ErrFenced
		case <-ctx.Done():
			return nil
		}
	}
}

// SourceStats holds the counters of a source.
type SourceStats struct {
	Partition   string
	Read, Acked uint64 // records, in this Run
	Lines       uint64
	Bytes       uint64 // including one newline for each record that is not a file
	Done        bool   // the input has ended, and all of it is acked
}

// Stats returns the source's current statistics.
func (s *Source) Stats() SourceStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return SourceStats{s.cfg.Partition, s.window.Next - s.cfg.Next - s.gaps, s.acked - min(s.gaps, s.acked), s.lines, s.bytes, s.done}
}
