package step

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/brokermsg"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/window"
	"weir/stream"
)

// rowBlockBytes ends a block of rows, so that the steps downstream can share the rows of one window.
const rowBlockBytes = 64 << 10

// windower is the step aggregate with a window, where the input does not end. It is also the taker of its only worker.
type windower struct {
	*window.Windows
	fieldpath.MissingCounter
	cfg    *Config
	worker *worker
	routed bool // The port late has an edge.
}

func newWindower(cfg *Config) (operator.Operator, error) {
	a, err := aggregate.Compile(*cfg.Aggregate)
	if err != nil {
		return nil, err
	}
	a.WarnTo(cfg.Log.With("role", cfg.Role))
	windows := window.New(window.Config{Aggregate: a, Window: *cfg.Aggregate.Window, Inputs: cfg.Inputs, Hooks: cfg.Hooks})
	x := &windower{Windows: windows, MissingCounter: a, cfg: cfg}
	x.worker = newWorker(cfg, x)
	return x, nil
}

func (x *windower) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	x.routed = tx.HasEdge(portLate)
	x.SetNow(time.Now())
	err := crew{x.worker}.each(ctx, len(rs), func(w *worker, i int) error {
		x.BeginRecord(ctx, &rs[i])
		return w.apply(ctx, toLate{toTx{tx}}, rs, i)
	})
	if err != nil {
		return err
	}
	return x.Flush(tx)
}

func (x *windower) take(ctx context.Context, w *worker, line []byte) error {
	err := x.Add(ctx, line)
	if _, late := errors.AsType[*window.LateError](err); late && x.routed {
		w.pass(&w.outputs[0], line)
		return nil
	}
	return err
}

func (x *windower) Advance(ctx context.Context, tx *operator.Tx) (more bool, err error) {
	e := window.AdvanceInput{Now: time.Now(), Ended: tx.InputEnded(), Stamps: make(map[uint64][]byte)}
	for _, m := range tx.LowWaterMarks() {
		e.Stamps[m.Source] = operator.StampOf(m.Position)
	}
	if x.cfg.Flow != nil && x.cfg.Aggregate.Window.Idle > 0 {
		e.Flow = x.cfg.Flow()
	}
	rows := rowCutter{cfg: x.cfg, tx: tx}
	rows.fail = func(row []byte, why error) error { return x.failRow(ctx, tx, row, why) }
	more, err = x.Windows.Advance(tx, e, &rows)
	rows.flush()
	return more, err
}

// Watermark and WarnOfLoss implement operator.Windowed.
func (x *windower) Watermark() *state.Watermark {
	st := x.Status()
	return &state.Watermark{Time: st.Watermark, HeldBy: st.HeldBy, Silent: st.Silent, Late: st.Late}
}

func (x *windower) WarnOfLoss() {
	if x.Status().Open {
		x.cfg.Log.Warn("open windows have no rows yet, and end with this process: --data-dir keeps them", "role", x.cfg.Role)
	}
}

// failRow makes a dead letter of a row that is too large, so that the other groups and later windows continue.
func (x *windower) failRow(ctx context.Context, tx *operator.Tx, row []byte, why error) error {
	switch {
	case tx.HasEdge(stream.PortDead):
		header := map[string]string{stream.HeaderRole: x.cfg.Role, stream.HeaderAttempts: "1", stream.HeaderReason: fmt.Sprintf("%.500v", why)}
		tx.Emit(stream.Out{Body: row[:min(len(row), x.cfg.RecordMax)], Header: header, Port: stream.PortDead})
		return nil
	case x.cfg.DeadRow == nil:
		return stream.Poison(why)
	}
	return x.cfg.DeadRow(ctx, row, why)
}

// rowCutter makes records of rows. Those of a record have the same header.
type rowCutter struct {
	cfg    *Config
	tx     *operator.Tx
	fail   func(row []byte, why error) error
	text   []byte
	header string
}

func (c *rowCutter) EmitRow(line []byte, header string, tooLarge error) error {
	row := bytes.TrimSuffix(line, newline)
	if tooLarge == nil && len(row) > c.cfg.RecordMax {
		tooLarge = fmt.Errorf("the row that begins %.120s has %d bytes, and a record at most %d: raise record-max", row, len(row), c.cfg.RecordMax)
	}
	if tooLarge != nil {
		return c.fail(row, tooLarge)
	}
	if c.cfg.OneToOne || header != c.header || len(c.text)+len(row) > min(c.cfg.RecordMax, rowBlockBytes) {
		c.flush()
	}
	c.header = header
	c.text = append(c.text, line...)
	return nil
}

func (c *rowCutter) Annotate(note []byte) {
	c.flush()
	c.tx.Stamp(note)
}

func (c *rowCutter) flush() {
	if len(c.text) == 0 {
		return
	}
	out := stream.Out{Body: c.text[:len(c.text)-1]}
	if c.header != "" {
		out.Header = map[string]string{brokermsg.HeaderWindow: c.header}
	}
	c.tx.Emit(out)
	c.text = c.text[:0]
}

// toLate is the destination of late lines. For a window downstream, their origin is this role.
type toLate struct{ toTx }

func (t toLate) emit(ctx context.Context, i int, out stream.Out) error {
	out.Header = maps.Clone(out.Header)
	maps.DeleteFunc(out.Header, func(name, _ string) bool { return brokermsg.IsOriginHeader(name) && name != brokermsg.HeaderFile })
	return t.toTx.emit(ctx, i, out)
}

// toWindow is the destination of a step with state upstream of a window, which must know the partition of each line.
type toWindow struct {
	toTx
	records []stream.Record
	header  map[string]string // used again
}

func (t *toWindow) emit(ctx context.Context, i int, out stream.Out) error {
	clear(t.header)
	maps.Copy(t.header, out.Header)
	t.header[brokermsg.HeaderSource] = window.SourceHeader(&t.records[i])
	if !hasRoom(t.header, 0, 0) {
		delete(t.header, stream.HeaderAt)
	}
	if hasRoom(t.header, 0, 0) {
		out.Header = t.header
	}
	return t.toTx.emit(ctx, i, out)
}
