package postgres

import (
	"context"
	"fmt"
	"io"
	"time"

	"weir/stream"
)

// tableTap reads a table in the order of its cursor. Rows change, so no reader can number records as an earlier one did, and sinks would
// drop new rows as seen. Therefore a generation has one reader: the next one resets, and the ledger is the acked position.
type tableTap struct {
	*source
	gauge  *gauge
	ledger []byte
}

// rereadError is the reset with which each later reader of a generation begins.
type rereadError struct{}

func (rereadError) Error() string { return "the rows of a table may have changed since they were read" }
func (rereadError) Unwrap() error { return stream.ErrReset }

// Routine says that nobody has to be warned.
func (rereadError) Routine() bool { return true }

func (t tableTap) partition() string { return t.database + "/" + t.Table }

// Partitions implements stream.Tap.
func (t tableTap) Partitions(context.Context) ([]string, error) { return []string{t.partition()}, nil }

// Open begins a generation after what the ledger has. It connects in the first Next.
func (t tableTap) Open(_ context.Context, _ string, at stream.Position) (stream.Reader, error) {
	if len(at) > 0 {
		return nil, rereadError{}
	}
	r := &tableReader{view: newView(t.source), cutter: newCutter(t.Dir), gauge: t.gauge, pageRows: pageRowsFirst}
	r.mark = parseMark(t.ledger)
	t.gauge.reading(true)
	return r, nil
}

// Again resets too: more records than the first may have gone out.
func (t tableTap) Again(context.Context, string, stream.Position) (stream.Reader, error) {
	return nil, rereadError{}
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

	mark     mark      // of the last record
	pageRows int64     // to ask for
	lastPage bool      // the round has no rows beyond the spool
	began    time.Time // the last round; zero: this reader has begun none
	warned   bool      // of the layout
	position []byte
}

// Next implements stream.Reader.
func (r *tableReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.empty() {
		var err error
		switch {
		case r.lastPage:
			r.mark.from, r.mark.to, r.mark.after, r.lastPage = r.mark.to, bound{}, "", false
		case r.mark.to.key != "":
			err = r.insist(ctx, r.page)
		case r.Poll == 0 && !r.began.IsZero():
			err = io.EOF
		default:
			err = r.beginRound(ctx)
		}
		if err != nil {
			r.clear()
			return stream.Out{}, nil, err
		}
	}
	body, err := r.cut(&r.Config, r.rowInWords)
	if err != nil {
		return stream.Out{}, nil, r.named(err)
	}
	r.mark.after = key(r.cutter.key)
	r.position = r.mark.append(r.position[:0])
	return stream.Out{Body: body}, r.position, nil
}

func (r *tableReader) rowInWords(k []byte) string {
	if len(k) == 0 {
		return "a row"
	}
	return fmt.Sprintf("the row with %s = %.80q", names(r.l.key, plain), key(k).values())
}

// Done has nothing to do: the place is in the position.
func (r *tableReader) Done(stream.Position, error) {}

// Close ends the connections.
func (r *tableReader) Close() error {
	r.gauge.reading(false)
	r.close()
	r.clear()
	return nil
}

// Ledger implements stream.LedgerReader.
func (r *tableReader) Ledger(_ context.Context, at stream.Position, done bool) ([]byte, error) {
	if done {
		return r.mark.append(nil), nil
	}
	return at, nil
}
