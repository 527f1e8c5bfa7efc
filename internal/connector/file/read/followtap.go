package read

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewFollowGlobTap is a tap that follows each file that matches a pattern, as NewFollowFileTap does. It finds new files, and forgets those that are
// gone. All are one partition, in which they take turns.
func NewFollowGlobTap(patterns []string, cfg text.Config, fromEnd bool) (stream.Tap, error) {
	listed := cfg
	listed.Watch = true
	tap, err := NewGlobTap(patterns, listed)
	if err != nil {
		return nil, err
	}
	matcher := tap.(*filesTap)
	return newTailsTap(&followTap{PartitionScope: matcher.PartitionScope, cfg: cfg, path: matcher.partition, fromEnd: fromEnd}, matcher), nil
}

// tailsTap follows one file or many, where the records depend on timing: blocks, events, or the lines of several files. No reader can
// number them as an earlier one did, and sinks would drop its records for others that had their numbers. Therefore a generation has one
// reader of the files. The next one only repeats the journal, and the ledger takes the bookmarks to a new generation.
type tailsTap struct {
	*followTap
	matcher *filesTap     // finds the files of a glob; nil: the tap follows one name
	until   bool          // It stops at the present end.
	left    *sync.Map     // With until, it has the error of each path that is left for the next run.
	open    *atomic.Int64 // With until, so many bytes wait for the end of their line or event.
	ledger  []byte
	first   *atomic.Pointer[stream.Position] // what Again was last given
	live    *atomic.Pointer[tails]           // the reader of the files, while there is one
}

func newTailsTap(t *followTap, matcher *filesTap) tailsTap {
	return tailsTap{
		followTap: t, matcher: matcher, left: new(sync.Map), open: new(atomic.Int64),
		first: new(atomic.Pointer[stream.Position]), live: new(atomic.Pointer[tails]),
	}
}

// Open begins a generation after what the ledger has. From a position, it repeats the journal.
func (t tailsTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	switch err := t.has(partition); {
	case err != nil:
		return nil, err
	case t.beganInLines(at):
		return t.endLines(t.followTap.Open(ctx, partition, at))
	case len(at) > 0:
		return t.repeat(at, true)
	case t.fromEnd && t.book(t.ledger).kind == 0:
		return nil, connector.RoutineReset("the ends of the followed files are noted first")
	}
	return newTails(t), nil
}

// Again implements stream.Comparer. More records than the first may have gone out.
func (t tailsTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	t.first.Store(&first)
	if t.beganInLines(first) {
		return t.endLines(t.followTap.Again(ctx, partition, first))
	}
	return t.repeat(first, false)
}

// beganInLines reports whether a position is of a generation that has a record for each line. Those are blocks too, so it continues.
func (t tailsTap) beganInLines(at stream.Position) bool {
	was, err := parseMark(at)
	return err == nil && t.matcher == nil && t.cfg.Events == nil && was.how == t.lineRule().Hash("follow")
}

func (t tailsTap) repeat(at stream.Position, acked bool) (stream.Reader, error) {
	r := t.recover(t.ledger, at, acked)
	if len(r.records) == 0 {
		return nil, connector.RoutineReset("the records of followed files cannot be cut again as before")
	}
	return r, nil
}

// recover returns a reader of what the journal has after a position, or from the start of its generation unless it is acked.
func (t tailsTap) recover(ledger []byte, at stream.Position, acked bool) *repeater {
	b, of := t.book(ledger), parseBook(at)
	if t.matcher == nil {
		of = parseBook(append([]byte{ledgerBehind}, at...))
	}
	if !acked {
		of.count = 0
		of.kind = ledgerWithin
	}
	switch {
	case t.matcher != nil:
		b.kind = ledgerGlob
	case acked || b.kind == 0:
		of.remember(b.gone()...)
		b = of
	}
	if b.run != of.run {
		b.serial = serial{run: of.run}
	}
	r := &repeater{tap: t, book: b}
	if j := t.journal(of.run); j != nil {
		r.book, r.records = j.recover(b)
	}
	for r.book.count < of.count && len(r.records) > 0 {
		r.book.apply(r.records[0].changes)
		r.records = r.records[1:]
	}
	if i := slices.IndexFunc(r.records, func(r journaled) bool { return len(r.body) > text.MaxRecordBytes(t.cfg) }); i >= 0 {
		r.records = r.records[:i] // The user has lowered record-max.
	}
	r.teller = newTeller(r.book, of.serial)
	return r
}

// journal returns that of a generation, or nil on a node without a data directory.
func (t tailsTap) journal(run uint64) *journal {
	if t.cfg.LedgerDir == "" {
		return nil
	}
	return &journal{dir: filepath.Join(t.cfg.LedgerDir, fmt.Sprintf("%016x.follow", keyOf(t.path))), run: run}
}

// book reads a ledger. If the log has cut it short, the node that made it has all of it.
func (t tailsTap) book(ledger []byte) book {
	b := parseBook(ledger)
	if j := t.journal(0); b.partial && j != nil {
		if whole, _ := os.ReadFile(filepath.Join(j.dir, "ledger")); bytes.HasPrefix(whole, ledger) {
			return parseBook(whole)
		}
	}
	return b
}

// handOver returns the ledger with which the next generation begins, and keeps a copy of a large one.
func (t tailsTap) handOver(b book) ([]byte, error) {
	ledger, j := b.ledger(), t.journal(0)
	if j == nil || len(ledger) < shelfBytesMin {
		return ledger, nil
	}
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return nil, err
	}
	return ledger, atomicfile.Write(filepath.Join(j.dir, "ledger"), ledger)
}

// Beyond implements stream.RereadTap.
func (t tailsTap) Beyond(ledger []byte) stream.Tap {
	t.ledger = ledger
	return t
}

// Ledger implements stream.RereadTap.
func (t tailsTap) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	switch first := t.first.Swap(nil); {
	case len(at) > 0:
		return t.handOver(t.recover(ledger, at, true).book)
	case first != nil:
		return t.handOver(t.recover(ledger, *first, false).book)
	case t.fromEnd && t.book(ledger).kind == 0:
		b, err := t.ends()
		if err != nil {
			return nil, err
		}
		return t.handOver(b)
	}
	return ledger, nil
}

// Unread implements stream.RereadTap. It is the reader that waits for lines.
func (t tailsTap) Unread(context.Context, string, []byte) (bool, error) { return true, nil }

// Input implements stream.RereadTap. Watched has the node wait until the cluster keeps ledgers. Several keeps it from reading without a
// leader, by a State that may not know that the generation was begun.
func (t tailsTap) Input(partition string) stream.Input {
	ours := t.has(partition) == nil
	return stream.Input{Several: ours, Watched: ours && !t.until}
}

// teller makes the results of Next from the records of a journal.
type teller struct {
	told   serial
	prefix []byte // of a position: the bookmark of the only file, or ledgerGlob
	header map[string]string
}

func newTeller(b book, told serial) teller {
	t := teller{told, []byte(b.entries[keyOnly]), make(map[string]string)}
	if b.kind == ledgerGlob {
		t.prefix = []byte{ledgerGlob}
	}
	return t
}

func (t *teller) tell(r journaled) (stream.Out, stream.Position, error) {
	out := stream.Out{Body: r.body}
	clear(t.header)
	for name, value := range r.header.all {
		t.header[string(name)] = string(value)
		out.Header = t.header
	}
	for key, value := range r.changes.all {
		if string(key) == keyOnly {
			t.prefix = append(t.prefix[:0], value...)
		}
	}
	t.told.count++
	t.prefix = slices.Grow(t.prefix, serialBytes)
	return out, t.told.append(t.prefix), r.outcome
}

// repeater reads a journal. Then it ends its generation, in which later numbers may have been used.
type repeater struct {
	teller
	tap     tailsTap
	book    book // before the records
	records []journaled
}

func (r *repeater) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.told.count < r.book.count { // The record was acked after the last checkpoint.
		return r.tell(journaled{outcome: stream.ErrGap})
	}
	if len(r.records) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	record := r.records[0]
	r.records = r.records[1:]
	r.book.apply(record.changes)
	return r.tell(record)
}

func (r *repeater) Done(stream.Position, error) {}

func (r *repeater) Close() error { return nil }

// Ledger implements stream.LedgerReader.
func (r *repeater) Ledger(_ context.Context, _ stream.Position, done bool) ([]byte, error) {
	if !done {
		return nil, nil
	}
	return r.tap.handOver(r.book)
}
