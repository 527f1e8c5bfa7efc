package postgres

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/badinput"
	"weir/internal/connector"
	"weir/internal/linelimit"
	"weir/stream"
)

// tableTap reads a table in the order of its cursor. Rows change, so a reader can number records as an earlier one did only by that
// one's journal. A reader without it resets, or sinks would drop new rows as seen. The ledger is the acked position.
type tableTap struct {
	*source
	gauge  *gauge
	ledger []byte
}

// errReread is the reset of a reader that lacks the journal of its generation.
const errReread = connector.RoutineReset("the rows of a table may have changed since they were read")

func (t tableTap) partition() string { return t.database + "/" + t.Table }

// Partitions implements stream.Tap.
func (t tableTap) Partitions(context.Context) ([]string, error) { return []string{t.partition()}, nil }

// Open continues a generation, or begins one after what the ledger has. It connects in the first Next.
func (t tableTap) Open(_ context.Context, _ string, at stream.Position) (stream.Reader, error) {
	if len(at) > 0 {
		m := parseMark(at)
		return t.resume(m.journal, m.number)
	}
	j, err := newJournal(t)
	if err != nil {
		return nil, t.named(err)
	}
	r := t.newReader(j)
	r.mark = parseMark(t.ledger)
	r.mark.journal = j.id
	r.mark.number = 0
	r.continues = !r.mark.atStart()
	return r, nil
}

// Again implements stream.Comparer.
func (t tableTap) Again(_ context.Context, _ string, first stream.Position) (stream.Reader, error) {
	return t.resume(parseMark(first).journal, 0)
}

// resume returns a reader that begins with the record of a journal that has the number next.
func (t tableTap) resume(id, next int64) (stream.Reader, error) {
	j := findJournal(t, id)
	if j == nil {
		return nil, errReread
	}
	j.trim(next)
	r := t.newReader(j)
	r.unread = slices.Clone(j.pages)
	r.next = next
	r.acked.Store(next)
	return r, nil
}

func (t tableTap) newReader(j *journal) *tableReader {
	t.gauge.reading(true)
	return &tableReader{view: newView(t.source), cutter: newCutter(&t.Config), gauge: t.gauge, journal: j, pageRows: pageRowsFirst}
}

// Beyond implements stream.RereadTap.
func (t tableTap) Beyond(ledger []byte) stream.Tap {
	t.ledger = ledger
	return t
}

// Ledger implements stream.RereadTap.
func (t tableTap) Ledger(_ context.Context, _ string, ledger []byte, at stream.Position) ([]byte, error) {
	if len(at) > 0 {
		return at, nil
	}
	return ledger, nil
}

// Unread implements stream.RereadTap. It leaves all errors to the reader, which knows whether to wait.
func (t tableTap) Unread(ctx context.Context, _ string, ledger []byte) (bool, error) {
	m := parseMark(ledger)
	if t.Poll > 0 || m.to.key != "" {
		return true, nil
	}
	v := newView(t.source)
	defer v.close()
	var top bound
	err := v.try(ctx, func(ctx context.Context) (err error) {
		if _, err = v.look(ctx, &m); err == nil {
			top, err = v.top(ctx, m)
		}
		return err
	})
	if err == nil && top.key == "" {
		v.warnOfOrder()
	}
	return err != nil || top.key != "", nil
}

// Input implements stream.RereadTap. Several keeps a node from reading without a leader, by a State that may not know that the
// generation was begun.
func (t tableTap) Input(partition string) stream.Input {
	ours := partition == t.partition()
	return stream.Input{Several: ours, Watched: ours && t.Poll > 0}
}

// Replaced implements connector.TapCapabilities.Replaced, so that an aggregate does not add a new table to the rows of the old one.
func (t tableTap) Replaced(string) int { return int(t.restarts.Load()) }

// Lag implements stream.LagTap.
func (t tableTap) Lag(ctx context.Context, _ string, acked stream.Position) (stream.Lag, error) {
	if len(acked) == 0 {
		acked = t.ledger
	}
	return t.gauge.measure(ctx, parseMark(acked))
}

// tableReader reads in rounds. Each takes the rows up to the greatest cursor value that the table had at its start, page by page.
type tableReader struct {
	*view
	cutter
	gauge *gauge

	journal *journal
	unread  []int64      // the pages of the journal that are yet to be replayed
	next    int64        // the number of the record that Next returns next
	acked   atomic.Int64 // all records below this number are acked

	mark      mark      // of the last record
	pageRows  int64     // to ask for
	lastPage  bool      // the round has no rows beyond the spool
	began     time.Time // the last round; zero: this reader has begun none
	warned    bool      // of the layout
	continues bool      // an earlier generation has read rows
	position  []byte
}

// Next implements stream.Reader.
func (r *tableReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	body, err := r.record(ctx)
	if err == nil && len(body) > r.RecordMax {
		err = r.refuse(ctx, body)
		body = nil
	}
	if err != nil {
		return stream.Out{}, nil, err
	}
	r.next++
	m := r.mark
	m.number = r.next
	r.position = m.append(r.position[:0])
	if len(body) == 0 {
		return stream.Out{}, r.position, stream.ErrGap
	}
	return stream.Out{Body: body}, r.position, nil
}

// record returns the record with the number next. It is empty if its rows are gone, or if it was acked and has left the journal.
func (r *tableReader) record(ctx context.Context) (body []byte, err error) {
	for r.mark.number <= r.next {
		if r.empty() {
			if err := r.advance(ctx); err != nil {
				return nil, err
			}
			if begins := !r.empty() && r.mark.atStart() && r.mark.number >= r.next; begins && (r.continues || r.mark.number > 0) {
				r.restarts.Add(1)
			}
			body = nil
			continue
		}
		r.rowsMax = linelimit.LineCapAt(ctx, uint64(r.mark.number))
		if body, err = r.cut(&r.Config); err != nil {
			return nil, r.named(err)
		}
		r.mark.after = key(r.cutter.key)
		r.mark.number++
	}
	return body, nil
}

// advance takes one step toward the next rows, when the spool is empty.
func (r *tableReader) advance(ctx context.Context) error {
	r.revise = nil
	if len(r.unread) > 0 {
		return r.replay(ctx)
	}
	r.journal.trim(r.acked.Load())
	switch {
	case r.mark.number < r.next: // The data directory is a copy that is older than the position.
		return errReread
	case r.lastPage:
		r.lastPage = false
		r.mark.from = r.mark.to
		r.mark.to = bound{}
		r.mark.after = ""
		return nil
	case r.mark.to.key != "":
		return r.nextPage(ctx)
	case r.Poll == 0 && !r.began.IsZero():
		return io.EOF
	}
	return r.beginRound(ctx)
}

// refuse returns the error of a record that is too large. A tap that polls sets the row aside instead.
func (r *tableReader) refuse(ctx context.Context, body []byte) error {
	if stream.Lines(body) > 1 {
		return fmt.Errorf("%w: a block has outgrown record-max", stream.ErrReset)
	}
	row := "a row"
	if !r.tied {
		columns := "the key"
		if r.l != nil { // A replay does not look at the table.
			columns = names(r.l.key, plain)
		}
		row = fmt.Sprintf("the row with %s = %.80q", columns, r.mark.after.values())
	}
	err := r.tooLarge(row, len(body))
	if r.Poll == 0 {
		return err
	}
	badinput.Report(ctx, err)
	return nil
}

// Acked implements stream.AckedReader.
func (r *tableReader) Acked(at stream.Position) { r.acked.Store(parseMark(at).number) }

// Done notes the ack of a block, which may be far ahead of the checkpoint.
func (r *tableReader) Done(at stream.Position, err error) {
	if err == nil && r.Block && r.journal.id != 0 {
		r.journal.receipts.note(parseMark(at).number-1, true)
	}
}

// Close ends the connections. If all rows are acked, it leaves none in the journal.
func (r *tableReader) Close() error {
	finished := r.empty() && len(r.unread) == 0 && r.acked.Load() == r.mark.number
	r.gauge.reading(false)
	r.close()
	r.clear()
	defer r.journal.trim(r.acked.Load())
	switch {
	case len(r.journal.pages) == 0:
		return nil
	case finished:
		return r.journal.write(r.mark, &r.cutter, r.lastPage)
	}
	return r.journal.markStale()
}

// Ledger implements stream.LedgerReader.
func (r *tableReader) Ledger(_ context.Context, at stream.Position, done bool) ([]byte, error) {
	if done {
		return r.mark.append(nil), nil
	}
	return at, nil
}
