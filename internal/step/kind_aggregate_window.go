package step

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/record/brokermsg"
	"weir/internal/state"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/window"
	"weir/stream"
)

// maxRowBlockBytes limits the size of a block of rows, so that downstream steps can process the rows of one window in
// parallel.
const maxRowBlockBytes = 64 << 10

// windowOperator runs a windowed aggregate over unbounded input. The embedded window.Windows holds the open windows and
// the watermark. Apply adds lines to them, and Advance turns the results of closed windows, one row for each group, into
// records.
//
// A line is late if its window has already closed. Such a line leaves through the port "late" (portLate).
type windowOperator struct {
	*window.Windows
	fieldpath.MissingCounter
	cfg         *Config
	worker      *worker // splits records into lines, and calls processLine with each; it runs no program
	lateHasEdge bool    // an edge is connected to portLate
}

func newWindowOperator(cfg *Config) (operator.Operator, error) {
	a, err := aggregate.Compile(*cfg.Aggregate)
	if err != nil {
		return nil, err
	}
	cfg.guardNumbers(a.Program())
	windows := window.New(window.Config{Aggregate: a, Window: *cfg.Aggregate.Window, Inputs: cfg.Inputs, PlantedBug: cfg.PlantedBug})
	op := &windowOperator{Windows: windows, MissingCounter: a, cfg: cfg}
	op.worker = newWorker(cfg, op)
	return op, nil
}

// Apply implements operator.Operator. It adds the lines of the records to their windows.
func (op *windowOperator) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	op.lateHasEdge = tx.HasEdge(portLate)
	op.SetNow(time.Now())
	err := workerGroup{op.worker}.forEach(ctx, len(rs), func(w *worker, i int) error {
		op.BeginRecord(ctx, &rs[i])
		return w.processRecord(ctx, lateLineDestination{txDestination{tx}}, rs, i)
	})
	if err != nil {
		return err
	}
	return op.Flush(tx)
}

// processLine adds a line to its windows. A late line goes to portLate if that has an edge, and fails otherwise.
func (op *windowOperator) processLine(ctx context.Context, w *worker, line []byte) error {
	err := op.Add(ctx, line)
	if _, late := errors.AsType[*window.LateError](err); late && op.lateHasEdge {
		w.passThrough(&w.outputs[0], line) // outputs[0] is the buffer of portLate
		return nil
	}
	return err
}

// Advance implements operator.Operator. It moves the watermark, and emits some of the rows of closed windows.
func (op *windowOperator) Advance(ctx context.Context, tx *operator.Tx) (more bool, err error) {
	// If an upstream role is a windowed aggregate too, it annotates the positions of its output with its own watermark (see
	// rowBatcher.Annotate). Each low-water mark carries such a position. Stamps collects these annotations, by source.
	input := window.AdvanceInput{Now: time.Now(), Ended: tx.InputEnded(), IsLastRun: tx.IsLastRun(), Stamps: make(map[uint64][]byte)}
	for _, m := range tx.LowWaterMarks() {
		input.Stamps[m.Source] = operator.AnnotationOf(m.Position)
	}
	// A partition that sends nothing for the duration Window.Idle no longer holds the watermark back. A partition whose lines
	// are only delayed must still do so. cfg.Flow tells the two apart by reporting which records are in flight to this role.
	if op.cfg.Flow != nil && op.cfg.Aggregate.Window.Idle > 0 {
		input.Flow = op.cfg.Flow()
	}
	rows := rowBatcher{cfg: op.cfg, tx: tx}
	rows.onTooLarge = func(row []byte, reason error) error { return op.deadLetterRow(ctx, tx, row, reason) }
	more, err = op.Windows.Advance(tx, input, &rows)
	rows.flush()
	return more, err
}

// Watermark implements operator.Windowed. It reports the watermark, the input that holds it back, whether that input has
// sent nothing yet, and the number of late lines.
func (op *windowOperator) Watermark() *state.Watermark {
	st := op.Status()
	return &state.Watermark{Time: st.Watermark, HeldBy: st.HeldBy, Silent: st.Silent, Late: st.Late}
}

// WarnOfLoss warns that the lines in the open windows, if there are any, are about to be lost. It is called when the role
// stops and its store is not durable.
func (op *windowOperator) WarnOfLoss() {
	if op.Status().Open {
		op.cfg.Log.Warn("open windows have no rows yet, and are lost when this process exits: --data-dir keeps them", "role", op.cfg.Role)
	}
}

// deadLetterRow dead-letters a row that is too large, so that other groups and later windows are not affected.
func (op *windowOperator) deadLetterRow(ctx context.Context, tx *operator.Tx, row []byte, reason error) error {
	switch {
	case tx.HasEdge(stream.PortDead):
		header := map[string]string{stream.HeaderRole: op.cfg.Role, stream.HeaderAttempts: "1", stream.HeaderReason: fmt.Sprintf("%.500v", reason)}
		tx.Emit(stream.Out{Body: row[:min(len(row), op.cfg.RecordMax)], Header: header, Port: stream.PortDead})
		return nil
	// cfg.DeadRow puts the row into this node's dead letter store. It is nil if the node has no such store.
	case op.cfg.DeadRow == nil:
		return stream.Poison(reason)
	}
	return op.cfg.DeadRow(ctx, row, reason)
}

// rowBatcher implements window.Output by packing rows into records. All rows of a record have the same window header.
type rowBatcher struct {
	cfg        *Config
	tx         *operator.Tx
	onTooLarge func(row []byte, reason error) error
	text       []byte // pending rows, each with its newline
	header     string // the brokermsg.HeaderWindow of the pending rows
}

func (b *rowBatcher) EmitRow(line []byte, header string, tooLarge error) error {
	row := bytes.TrimSuffix(line, newline)
	if tooLarge == nil && len(row) > b.cfg.RecordMax {
		tooLarge = fmt.Errorf("the row that begins %.120s has %d bytes, but the limit for a record is %d: raise record-max", row, len(row), b.cfg.RecordMax)
	}
	if tooLarge != nil {
		return b.onTooLarge(row, tooLarge)
	}
	// OneToOne is set if each row must be a record of its own.
	if b.cfg.OneToOne || header != b.header || len(b.text)+len(row) > min(b.cfg.RecordMax, maxRowBlockBytes) {
		b.flush()
	}
	b.header = header
	b.text = append(b.text, line...)
	return nil
}

// Annotate attaches this role's encoded watermark to the positions of its output, starting after the rows emitted so far.
// A windowed aggregate downstream reads it there.
func (b *rowBatcher) Annotate(annotation []byte) {
	b.flush()
	b.tx.Annotate(annotation)
}

func (b *rowBatcher) flush() {
	if len(b.text) == 0 {
		return
	}
	out := stream.Out{Body: b.text[:len(b.text)-1]}
	if b.header != "" {
		out.Header = map[string]string{brokermsg.HeaderWindow: b.header}
	}
	b.tx.Emit(out)
	b.text = b.text[:0]
}

// lateLineDestination receives the late lines from the worker, and emits them in the current transaction. For a windowed
// aggregate downstream, these lines come from this role, like its rows. The headers that would attribute them to an
// upstream partition or window are therefore removed. The header with the file name stays, for jq filters that use it.
type lateLineDestination struct{ txDestination }

func (d lateLineDestination) emit(ctx context.Context, i int, out stream.Out) error {
	out.Header = maps.Clone(out.Header)
	maps.DeleteFunc(out.Header, func(name, _ string) bool { return brokermsg.IsOriginHeader(name) && name != brokermsg.HeaderFile })
	return d.txDestination.emit(ctx, i, out)
}

// sourceTaggingDestination emits the outputs of a stateful step, such as dedupe, that is upstream of a windowed aggregate.
// To compute its watermark, the aggregate must know which partition each line was read from. The step's outputs have new
// IDs that do not show this, so each of them gets the header brokermsg.HeaderSource.
type sourceTaggingDestination struct {
	txDestination
	records []stream.Record
	header  map[string]string // reused across calls
}

func (d *sourceTaggingDestination) emit(ctx context.Context, i int, out stream.Out) error {
	clear(d.header)
	maps.Copy(d.header, out.Header)
	d.header[brokermsg.HeaderSource] = window.SourceHeader(&d.records[i])
	// A record's headers are limited in number and size. If they exceed the limits, make space by dropping stream.HeaderAt,
	// which holds the input line numbers for error messages. The zeros say that no further headers are to be added.
	if !headersFit(d.header, 0, 0) {
		delete(d.header, stream.HeaderAt)
	}
	if headersFit(d.header, 0, 0) {
		out.Header = d.header
	}
	return d.txDestination.emit(ctx, i, out)
}
