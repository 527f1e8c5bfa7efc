package read

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"weir/internal/badinput"
	"weir/internal/brokermsg"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// tailsEvery is how often the files that have changed are read.
	tailsEvery = 100 * time.Millisecond
	// A file's turn ends after so many bytes of lines or of blocks, so that a busy file does not starve the others.
	turnLineBytes  = 32 << 10
	turnBlockBytes = text.DefaultMaxBlockBytes
	// batchTurns is how many full turns share one sync of the journal.
	batchTurns = 4
	// The cluster gets a glob's ledger each second, but at most ledgerRate bytes a second, since every node receives it. If only this
	// node can continue, and has a journal, that happens ledgerSlack times less often.
	ledgerRate  = 16 << 10
	ledgerSlack = 30
)

// tails is the reader of a tailsTap's files. It has no goroutine: Next gives a turn to each tail that may have text, writes their records
// to the journal, and then returns these one by one.
type tails struct {
	teller
	tap     tailsTap
	log     *slog.Logger
	set     *tailSet // nil: the tap follows one name
	journal *journal // nil: the node has no data directory
	warned  sync.Once

	ready   []*tail   // They wait for their turn.
	resting []*tail   // They are ready again at the next tick.
	ticked  time.Time // the last tick
	buffers text.SharedBuffers
	names   logrotate.DirCache
	gone    goneList // It is ahead of the acked one.
	changes pairs    // They go with the next record.
	scratch pairs
	batch   []byte
	records []journaled // of batch
	next    int         // the first of them that Next has not returned

	mu        sync.Mutex
	acked     book
	unacked   []flight  // the records after those of acked
	unsaved   bool      // The cluster lacks changes of acked.
	ledgerDue time.Time // It gets them no earlier.
	rested    time.Time // when no file last had anything
}

// flight is a record that has left.
type flight struct {
	changes pairs
	done    bool
}

func newTails(t tailsTap) *tails {
	b := t.book(t.ledger)
	b.serial = serial{run: rand.Uint64() | 1}
	r := &tails{tap: t, log: text.Logger(t.cfg), journal: t.journal(b.run), gone: b.gone()}
	if b.partial {
		r.log.Warn("the list of followed files is too long for the cluster, and this node has no copy: some are read again", "glob", t.path)
	}
	if t.matcher != nil {
		b.kind = ledgerGlob
		r.set = newTailSet(r, b)
	} else {
		b.kind = cmp.Or(b.kind, ledgerBehind)
		from, _ := parseBookmark(b.entries[keyOnly]) // Without one, all is read.
		only := newTail(r, t.path, from)
		only.again = only.lost && b.kind == ledgerWithin
		r.wake(only)
	}
	r.teller = newTeller(b, b.serial)
	r.acked = b
	t.open.Store(0)
	t.live.Store(r)
	return r
}

func (r *tails) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.next == len(r.records) {
		if err := r.fill(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	record := r.records[r.next]
	r.next++
	r.mu.Lock()
	r.unacked = append(r.unacked, flight{changes: bytes.Clone(record.changes)})
	r.mu.Unlock()
	return r.tell(record)
}

// fill makes the next batch. If the files have nothing, it waits for the next tick.
func (r *tails) fill(ctx context.Context) (err error) {
	r.batch = r.batch[:0]
	if time.Since(r.ticked) >= tailsEvery {
		r.ticked = time.Now()
		r.ready = append(r.ready, r.resting...)
		r.resting = nil
		r.names = logrotate.DirCache{} // The clock of a file server may be wrong.
		if r.set != nil {
			err = r.set.tick()
			r.set.announce()
		}
	}
	for began := time.Now(); err == nil && len(r.ready) > 0; {
		if len(r.batch) >= batchTurns*r.turnBytes() || len(r.batch) > 0 && time.Since(began) >= tailsEvery {
			break
		}
		t := r.ready[0]
		r.ready = r.ready[1:]
		err = r.turn(ctx, t)
	}
	if err != nil && len(r.batch) == 0 && r.tap.until { // The only listing would not meet it again.
		return err
	}
	if r.finished() && r.set != nil {
		r.set.closeBook()
	}
	if len(r.changes) > 0 && (r.set != nil || r.tap.until) || len(r.batch) == 0 && r.owesLedger() {
		r.add(stream.Out{}, stream.ErrGap) // Only an ack moves the book, and makes a checkpoint.
	}
	switch {
	case len(r.batch) > 0: // The next batch meets any error again.
	case err != nil:
		return err
	case r.finished():
		return io.EOF
	default:
		r.mu.Lock()
		r.rested = time.Now()
		r.mu.Unlock()
		return text.SleepIdle(ctx, tailsEvery-time.Since(r.ticked))
	}
	if r.journal != nil {
		if err := r.journal.write(r.told.count, r.batch, r.ackedBook); err != nil {
			r.warned.Do(func() {
				r.log.Warn("the records of followed files are not kept in the data directory: a crash may repeat lines", "err", err)
			})
		}
	}
	r.records = parseRecords(r.records[:0], r.batch)
	r.next = 0
	return nil
}

func (r *tails) turnBytes() int {
	if r.tap.cfg.Block {
		return turnBlockBytes
	}
	return turnLineBytes
}

// wake gives a tail a turn, unless it waits for one.
func (r *tails) wake(t *tail) {
	if !t.awake {
		t.awake = true
		r.ready = append(r.ready, t)
	}
}

// turn adds the records of one tail to the batch, and decides when it has its next turn.
func (r *tails) turn(ctx context.Context, t *tail) error {
	t.quota = r.turnBytes()
	err := r.cut(ctx, t)
	waits := errors.Is(err, text.ErrWouldBlock) || errors.Is(err, errYield)
	switch {
	case ctx.Err() != nil, !waits && r.set == nil:
		r.ready = append(r.ready, t)
		return cmp.Or(context.Cause(ctx), err)
	case !waits:
		if !t.over {
			badinput.Report(ctx, err)
			r.set.refuse(t.path)
			r.leave(t.path, err)
		}
		r.set.forget(t)
	case t.quota == 0:
		r.ready = append(r.ready, t)
	case r.tap.until && errors.Is(err, text.ErrWouldBlock):
		return r.finish(t)
	case !r.tap.until && r.set != nil && r.set.lull(t):
		t.awake = false
	default:
		r.resting = append(r.resting, t)
	}
	return nil
}

// cut adds a tail's records to the batch, and returns why it has no more.
func (r *tails) cut(ctx context.Context, t *tail) error {
	t.cutter.AcquireBuffers(&r.buffers)
	defer t.cutter.ReleaseBuffers(&r.buffers)
	for {
		out, err := t.cutter.Next(ctx)
		made := slices.Contains(outcomes, err)
		t.note(made)
		if !made {
			return err
		}
		r.add(out, err)
	}
}

func (r *tails) add(out stream.Out, outcome error) {
	r.scratch = r.scratch[:0]
	for name, value := range out.Header {
		r.scratch.add(name, []byte(value))
	}
	if r.set != nil && r.set.files.header != nil {
		r.scratch.add(brokermsg.HeaderFiles, r.set.files.header)
	}
	r.batch = journaled{outcome, out.Body, r.scratch, r.changes}.append(r.batch)
	r.changes = r.changes[:0]
}

// Done moves the book past the records that are acked without a hole.
func (r *tails) Done(at stream.Position, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unacked[serialOf(at).count-r.acked.count-1].done = true
	for len(r.unacked) > 0 && r.unacked[0].done {
		r.acked.apply(r.unacked[0].changes)
		switch changes := r.unacked[0].changes; {
		case changes.has(keyList), r.set == nil && changes.has(keyGone): // A window waits for the first, and a position lacks the second.
			r.unsaved = true
			r.ledgerDue = time.Time{}
		case r.set != nil && len(changes) > 0:
			r.unsaved = true
		}
		r.unacked = r.unacked[1:]
	}
}

func (r *tails) ackedBook() book {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.acked.clone()
}

// owesLedger reports whether a ledger is due, and no ack is to come that would bring it to the cluster.
func (r *tails) owesLedger() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ledgerDueLocked() && len(r.unacked) == 0
}

func (r *tails) ledgerDueLocked() bool {
	return r.unsaved && !time.Now().Before(r.ledgerDue)
}

// Interim returns a ledger if one is due, since a position has no room for the whole book. See connector.ReaderCapabilities.
func (r *tails) Interim() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.ledgerDueLocked() {
		return nil
	}
	ledger := r.acked.ledger()
	pause := time.Second * time.Duration(1+len(ledger)/ledgerRate)
	if r.journal != nil && !r.tap.Shared() {
		pause *= ledgerSlack
	}
	r.unsaved = false
	r.ledgerDue = time.Now().Add(pause)
	return ledger
}

// Ledger implements stream.LedgerReader.
func (r *tails) Ledger(context.Context, stream.Position, bool) ([]byte, error) {
	return r.ackedBook().ledger(), nil
}

func (r *tails) Close() error {
	r.tap.live.CompareAndSwap(r, nil)
	for _, t := range slices.Concat(r.ready, r.resting) {
		_ = t.Close() // It has only read.
	}
	if r.set != nil {
		r.set.close()
	}
	if r.journal != nil && r.journal.file != nil {
		if acked := r.ackedBook(); acked.count == r.told.count {
			_ = r.journal.begin(acked.count, acked) // This removes the records, which otherwise only take room.
		}
		r.journal.close()
	}
	return nil
}
