package stream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/stream/wire"
)

// Sink is where records end. One goroutine at a time calls its methods. A Sink may also implement [FileSink] and [BufferedSink].
type Sink interface {
	// Load returns the Bytes of all that Write was given for the source since the last Whole one, one after the
	// other; nil: nothing.
	Load(ctx context.Context, source uint64) ([]byte, error)
	// Write stores records of one source, and seen with them; nil says that both survive a power cut. An error that
	// is a Retry is about the store (a full disk, a server that is away): the same Write is tried again until it
	// succeeds, and the role takes nothing meanwhile. An error that is a Poison, a Defer or a Doubt is about
	// one of the records: Writes of fewer records find which. [FailedLines] and [PoisonLines] give up only some of its lines.
	Write(ctx context.Context, rs []Record, seen Seen) error
	Close() error
}

// FileSink may be implemented by a Sink that replaces what is there when a run of its pipeline begins. Path names what
// it writes to. Begin is called before the first Write of each start; fresh says that no sink has begun Path in this run.
type FileSink interface {
	Path() string
	Begin(ctx context.Context, fresh bool) error
}

// Seen is what a sink has had of one source, for the next start of the sink. Only this package reads it. A store that
// refuses an ID that it has (a unique key) need not keep it.
type Seen struct {
	Source uint64
	Bytes  []byte // lent until Write returns
	Whole  bool   // Bytes replaces all before; else it follows them
}

const (
	// sinkRetryMin and sinkRetryMax bound the pauses between two attempts at one Write: a disk
	// that has space again is noticed within a second.
	sinkRetryMin = 100 * time.Millisecond
	sinkRetryMax = time.Second
	// latePagesMax is how many pages of IDs a sink behind a lossy edge makes before it forgets those below the low-water marks: 1 MiB.
	latePagesMax = 4096
)

// SinkHandlerConfig says where an inlet's records end. Sink is needed.
type SinkHandlerConfig struct {
	Sink  Sink
	Log   *slog.Logger // nil = discard
	Hooks *Hooks       // nil but in the simulator
}

// SinkHandler gives the records of an inlet (Serial, OnLowWater = ForgetBelow, and OnFlush) to a sink, each once. It drops records that the
// sink has had (seen.go), also before the sink's last start if the sink keeps what it has seen. While a Write is tried again,
// all later ones wait.
type SinkHandler struct {
	cfg    SinkHandlerConfig
	writes writeClock
	buffer *buffer  // nil: the sink is no BufferedSink
	step   stepSink // nil: the sink is none

	// Handle's alone.
	at     []int    // indices of a batch's records
	some   []Record // those of them that are new, where some are not
	code   []byte   // of what was seen
	others uint64   // of the records that are pending: those that may repeat lines
	failed error    // of a Write whose records come again, and which the later ones of the batch must not overtake

	mu      sync.Mutex
	sources map[uint64]*seen // at most sourcesMax
	batches uint64           // that came
	pages   pages            // of all sources
	late    bool             // records may come when their roots are acked
	stats   SinkStats
	bytes   uint64 // written
	stored  totals // of what is written, where the sink buffers
	storing bool   // all that the sink buffers is being stored
}

// NewSinkHandler wraps a sink.
func NewSinkHandler(cfg SinkHandlerConfig) *SinkHandler {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	h := &SinkHandler{cfg: cfg, sources: make(map[uint64]*seen)}
	h.step, _ = cfg.Sink.(stepSink)
	if sink, ok := cfg.Sink.(BufferedSink); ok {
		h.buffer = &buffer{sink: sink, changed: make(chan struct{}, 1)}
	}
	return h
}

// Handle writes the new records of a batch, which all have one source. A record that the sink refuses is nacked alone. An error
// of Handle is not about the records.
func (h *SinkHandler) Handle(ctx context.Context, b *Batch) error {
	if h.buffer != nil {
		return h.handleBuffered(ctx, b)
	}
	return h.handle(ctx, b)
}

func (h *SinkHandler) handle(ctx context.Context, b *Batch) error {
	source := b.Records[0].ID.Source
	if h.buffer == nil {
		h.writes.nextBatch(ctx)
	}
	if err := h.load(ctx, source); err != nil {
		return err
	}
	h.at, h.failed = h.at[:0], nil
	for i := range b.Records {
		h.at = append(h.at, i)
	}
	h.settle(ctx, b, h.at)
	if h.step != nil {
		return h.finishStep(ctx, b)
	}
	return nil
}

// load has the sink tell what it has seen of a source when its first record comes.
func (h *SinkHandler) load(ctx context.Context, source uint64) error {
	h.mu.Lock()
	s := h.source(source)
	h.batches++
	s.used = h.batches
	loaded := s.loaded
	h.mu.Unlock()
	if loaded {
		return nil
	}
	var kept []byte
	err := h.Insist(ctx, func() (err error) {
		kept, err = h.cfg.Sink.Load(ctx, source)
		return err
	})
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := s.load(kept); err != nil {
		return &keptError{&ConfigError{fmt.Errorf("what the sink has seen cannot be read: %w", err)}}
	}
	return nil
}

// keptError is a ConfigError, so that the run stops at once; its exit code is that of bad data.
type keptError struct{ error }

func (e *keptError) Unwrap() error { return e.error }

// ExitCode is EX_DATAERR of sysexits.h.
func (e *keptError) ExitCode() int { return 65 }

// source returns what was seen of a source. Where there are too many sources, it forgets the one that was not used for
// longest. A sink that keeps what it has seen loads that again.
func (h *SinkHandler) source(source uint64) *seen {
	s := h.sources[source]
	if s != nil {
		return s
	}
	if len(h.sources) == sourcesMax {
		oldest, at := uint64(0), ^uint64(0)
		for id, other := range h.sources {
			if other.used < at {
				oldest, at = id, other.used
			}
		}
		delete(h.sources, oldest)
	}
	s = &seen{pool: &h.pages}
	h.sources[source] = s
	return s
}

// settle writes the new ones of the records with these indices, and nacks those that the sink refuses. Where the same record is
// there twice, the second one waits until the first is written: an earlier ack might lose the record.
func (h *SinkHandler) settle(ctx context.Context, b *Batch, at []int) {
	for len(at) > 0 {
		fresh, pending, seen := h.sort(b, at)
		if h.step != nil {
			h.prepareStep(b, fresh)
		}
		err := h.failed
		if err == nil {
			err = h.write(ctx, h.records(b, fresh), seen)
		}
		switch lines, _ := errors.AsType[FailedLines](err); {
		case err == nil:
			h.written(b, fresh)
		case len(fresh) > 1 && (IsPoison(err) || IsDeferred(err)):
			h.cfg.Hooks.Sometimes("a sink looks for the record that it refuses")
			h.undo(seen.Source)
			h.settle(ctx, b, fresh[:len(fresh)/2])
			h.settle(ctx, b, fresh[len(fresh)/2:])
		case len(lines) > 0 && IsPoison(err) && len(fresh) == 1:
			h.undo(seen.Source) // if the block comes again, its letters may not be kept yet
			h.wrote(&b.Records[fresh[0]], uint64(len(lines)), lines.bytes())
			b.poisonLines(ctx, fresh[0], lines)
		default:
			h.undo(seen.Source)
			if poison, ok := errors.AsType[*poisonError](err); ok && poison.lines != nil {
				h.wrote(&b.Records[fresh[0]], Lines(poison.lines.body), len(poison.lines.body)+1)
			}
			if b.keyed && h.failed == nil && !IsPoison(err) {
				h.failed = Retry(0, err) // the later records were not tried
			}
			for _, i := range fresh {
				b.Nack(i, err)
			}
		}
		at = pending
	}
}

// sort returns which of the records with these indices are new, and which are the same as one of these. The new ones are
// pending then, and code is what the sink is to keep of them. Records that the sink had are only counted. It reuses at.
func (h *SinkHandler) sort(b *Batch, at []int) (fresh, pending []int, code Seen) {
	h.mu.Lock()
	defer h.mu.Unlock()
	code.Source = b.Records[at[0]].ID.Source
	s := h.source(code.Source)
	fresh = at[:0]
	h.others = 0
	for _, i := range at {
		id := &b.Records[i].ID
		switch outcome := s.admit(id, b.lineage(i)); {
		case outcome == had && h.late && id.Seq < s.last.low:
			fresh = append(fresh, i)
		case outcome == had:
			h.stats.Duplicates++
			h.cfg.Hooks.Sometimes("a sink drops what it had")
		case outcome == samePending:
			pending = append(pending, i)
		case outcome == otherwise:
			h.others++
			fallthrough
		default:
			fresh = append(fresh, i)
		}
	}
	if len(fresh) > 0 {
		h.code, code.Whole = s.append(h.code[:0])
		code.Bytes = h.code
	}
	return fresh, pending, code
}

// records are those of a batch with these indices, which ascend.
func (h *SinkHandler) records(b *Batch, at []int) []Record {
	n := len(at)
	if n == 0 {
		return nil
	}
	if at[n-1]-at[0] == n-1 {
		return b.Records[at[0] : at[0]+n]
	}
	clear(h.some[:cap(h.some)]) // it pins no buffers longer than it must
	h.some = h.some[:0]
	for _, i := range at {
		h.some = append(h.some, b.Records[i])
	}
	return h.some
}

// written notes that records are durable, and counts them.
func (h *SinkHandler) written(b *Batch, at []int) {
	lines, bytes := uint64(0), 0
	for _, i := range at {
		r := &b.Records[i]
		all, refused := r.lines(), h.buffer.refused(r)
		if h.step != nil {
			all = min(all, filledLines(r.Body))
			refused, _ = h.step.Failed(r.ID) // finishStep meets the error too.
		}
		lines += all - min(all, uint64(len(refused)))
		bytes += len(r.Body) + 1 - refused.bytes()
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.source(b.Records[0].ID.Source)
	s.commit()
	if h.others > 0 {
		h.cfg.Hooks.Sometimes("an output comes again with another body")
	}
	h.stats.Nondeterministic += h.others
	h.stats.Records += uint64(len(at))
	h.stats.Lines += lines
	h.bytes += uint64(bytes)
	h.watchSeen(s.last, b.Records[0].ID.Source)
}

// wrote counts what the sink has taken of a record, of which so many lines and bytes are poisoned.
func (h *SinkHandler) wrote(r *Record, lines uint64, bytes int) {
	all := r.lines()
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stats.Lines += all - min(lines, all)
	h.bytes += uint64(max(len(r.Body)+1-bytes, 0))
}

// undo forgets what was pending of a source.
func (h *SinkHandler) undo(source uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.source(source).undo()
}

// write tries a Write until it succeeds, or fails because of a record.
func (h *SinkHandler) write(ctx context.Context, rs []Record, seen Seen) error {
	if len(rs) == 0 {
		return nil
	}
	if h.buffer != nil {
		err := h.Insist(ctx, func() error { return h.cfg.Sink.Write(ctx, rs, seen) })
		if err == nil {
			h.buffer.writes++
		}
		return err
	}
	ctx = h.writes.ctx
	err := context.Cause(ctx)
	if !errors.Is(err, health.ErrAbandoned) {
		err = h.insist(ctx, func() error { return h.cfg.Sink.Write(ctx, rs, seen) })
		h.writes.end(err == nil)
	}
	if err != nil && errors.Is(context.Cause(ctx), health.ErrAbandoned) {
		return Retry(0, health.ErrAbandoned) // It costs no attempt, since the records may be another sender's.
	}
	return err
}

// Insist calls do until its error is no Retry about the store, or ctx is done. Stats says why it waits.
func (h *SinkHandler) Insist(ctx context.Context, do func() error) error {
	defer h.writes.end(false)
	return h.insist(ctx, do)
}

// insist is Insist for a caller that notes the end of the write itself.
func (h *SinkHandler) insist(ctx context.Context, do func() error) error {
	h.writes.begin()
	for pause, tries := (wait.Backoff{Min: sinkRetryMin, Max: sinkRetryMax}), 0; ; tries++ {
		err := do()
		after, ok := RetryAfter(err)
		if !ok || IsDeferred(err) {
			if tries > 0 {
				h.waits("")
				h.cfg.Log.Info("sink goes on", "err", err)
			}
			return err
		}
		if tries == 0 && ctx.Err() == nil {
			h.cfg.Hooks.Sometimes("a sink waits for its store")
			h.cfg.Log.Warn("sink waits", "err", err)
		}
		h.waits(err.Error())
		h.writes.refused(err)
		if err := wait.Sleep(ctx, max(pause.Next(), min(after, retryAfterMax))); err != nil {
			h.waits("")
			return err
		}
	}
}

func (h *SinkHandler) waits(why string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stats.Waits = why
}

// ForgetBelow forgets what the sink had below a low-water mark: it does not come again.
func (h *SinkHandler) ForgetBelow(m wire.LowWater) {
	if h.cfg.Hooks.Has(BugNoMarks) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.sources[m.Source] == nil && len(h.sources) == sourcesMax {
		return
	}
	if !h.late {
		h.source(m.Source).forgetBelow(m.Gen, m.Next)
		return
	}
	h.source(m.Source).generation(m.Gen).mark = m.Next
	if h.pages.made < latePagesMax {
		return
	}
	h.pages.made = 0
	for _, s := range h.sources {
		for _, l := range s.generations {
			s.forgetBelow(l.gen, l.mark)
		}
	}
}

// TakeLate says whether records may come after their roots were acked, since a lossy edge leads here. Then a low-water mark does not
// tell which records the sink had. It only tells what the sink may forget, which it does when it remembers much: a record that comes
// again after that is written again.
func (h *SinkHandler) TakeLate(on bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.late = on
}

// SinkStats is what a sink counts, and why it waits.
type SinkStats struct {
	Records, Lines   uint64 // written
	Duplicates       uint64 // records that it had, and dropped
	Nondeterministic uint64 // records written although it had another result of their root, or a part of one
	Held             int    // IDs that it remembers above the low-water marks
	Waits            string // why a Write is tried again; empty: it is not
}

// Stats returns the counts.
func (h *SinkHandler) Stats() SinkStats {
	h.mu.Lock()
	defer h.mu.Unlock()
	st := h.stats
	if h.buffer != nil {
		st.Records, st.Lines = h.stored.records, h.stored.lines
	}
	for _, s := range h.sources {
		st.Held += s.held()
	}
	return st
}

// BytesWritten returns the size of the records that the sink has written. Like a source, it counts a newline for each.
func (h *SinkHandler) BytesWritten() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.buffer != nil {
		return h.stored.bytes
	}
	return h.bytes
}

// watchSeen tells the hooks how much of a generation is remembered; the caller has mu.
func (h *SinkHandler) watchSeen(l *generation, source uint64) {
	if w := h.cfg.Hooks; w != nil {
		most, past := l.size()
		w.Watch(Event{Kind: EventSeen, Hello: Hello{Generation: l.gen}, Lo: source, Hi: past, Held: int64(most)})
	}
}
