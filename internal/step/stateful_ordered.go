package step

// This file runs the stateful steps that are declared with package kind, such as dedupe.

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/state/operator"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
	"weir/internal/step/window"
	"weir/stream"
)

// orderedOperator adapts a kind.Step to operator.Operator.
//
// A stateful step must see its lines in order, but most of its work is parsing JSON and running filters, which can be
// done in parallel. Each batch is therefore processed in two passes:
//
//  1. firstPass calls Step.Read for every line, on all cores. Read extracts what the step needs from the line, such as
//     its key. The type parameter Found is the type of that result.
//  2. secondPass calls Step.ApplyLine, which applies a line to the state, for every line that was read successfully. It does
//     so in order, on one goroutine.
//
// Only the second pass changes state or emits output. Both passes use the type worker, which splits a record into
// lines, hands each to a lineProcessor, and sends the outputs and failed lines to a destination.
type orderedOperator[Found any] struct {
	kind.Step[Found]
	fieldpath.MissingCounter // counts how often the fields that the filters read were missing
	readWorkers              workerGroup
	readResults              []readResult[Found] // indexed like the records of the batch
	secondPass               *secondPass[Found]
}

// readResult is the outcome of the first pass for one record.
type readResult[Found any] struct {
	lines  []parsedLine[Found]
	failed []stream.FailedLine
}

// parsedLine is the result of Step.Read for one line.
type parsedLine[Found any] struct {
	offset int // of the line's first byte within its record
	found  Found
}

func newOrderedOperator[Found any](cfg *Config, p *jq.Program, s kind.Step[Found]) *orderedOperator[Found] {
	o := &orderedOperator[Found]{Step: s, MissingCounter: p, secondPass: &secondPass[Found]{step: s}}
	o.readWorkers = newWorkerGroup(cfg, func() lineProcessor {
		return &firstPass[Found]{step: s, doc: kind.Document{Machine: p.NewMachine(cfg.maxLineOutputBytes())}}
	})
	o.secondPass.worker = newWorker(cfg, o.secondPass)
	o.secondPass.line.Output = &o.secondPass.lineOutput
	return o
}

func (o *orderedOperator[Found]) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	if err := o.runFirstPass(ctx, tx, rs); err != nil {
		return err
	}
	for i := range rs {
		for _, l := range o.readResults[i].failed {
			tx.FailLine(i, l)
		}
	}
	p, cfg := o.secondPass, o.secondPass.worker.cfg
	p.tx = tx
	p.dropped = 0
	p.portHasEdge = p.portHasEdge[:0]
	for _, port := range cfg.traits.Ports {
		p.portHasEdge = append(p.portHasEdge, tx.HasEdge(port))
	}
	var dest destination = txDestination{tx}
	// If a windowed aggregate is downstream, tag each output with the partition that its line came from. The aggregate
	// tracks event time for each partition.
	if cfg.Inputs != nil && cfg.Inputs().FeedsWindow {
		dest = &windowFeedDestination{txDestination{tx}, rs, make(map[string]string)}
	}
	err := workerGroup{p.worker}.forEach(ctx, len(rs), func(w *worker, i int) error {
		p.pending = o.readResults[i].lines
		// Origin identifies the line's partition and, with unbounded (Endless) input, also its file.
		p.line.Origin = rs[i].ID.Source
		if cfg.Endless {
			p.line.Origin = window.OriginID(&rs[i])
		}
		err := w.processRecord(ctx, dest, rs, i)
		return cmp.Or(p.err, err)
	})
	if err != nil {
		return err
	}
	tx.CountDropped(p.dropped)
	return o.Flush(tx)
}

// runFirstPass reads the lines of all records in parallel, and fills o.readResults.
func (o *orderedOperator[Found]) runFirstPass(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	o.readResults = append(o.readResults[:0], make([]readResult[Found], len(rs))...)
	for _, w := range o.readWorkers {
		p := w.processor.(*firstPass[Found])
		p.tx = tx
		p.lines = p.lines[:0]
		p.failed = nil
	}
	return o.readWorkers.forEach(ctx, len(rs), func(w *worker, i int) error {
		p := w.processor.(*firstPass[Found])
		lines, failed := len(p.lines), len(p.failed)
		err := w.processRecord(ctx, p, rs, i)
		o.readResults[i] = readResult[Found]{p.lines[lines:], p.failed[failed:]}
		return err
	})
}

// firstPass is both the lineProcessor and the destination of one parallel worker. It buffers results and failed lines
// instead of emitting them.
type firstPass[Found any] struct {
	readResult[Found] // accumulated over all records of the batch that this worker handled
	step              kind.Step[Found]
	doc               kind.Document
	tx                *operator.Tx
}

// SetSource sets the provider of $meta and input_filename for the filters.
func (p *firstPass[Found]) SetSource(s jq.LineSource) { p.doc.Machine.SetSource(s) }

func (p *firstPass[Found]) processLine(ctx context.Context, w *worker, line []byte) error {
	if err := p.doc.Machine.Load(line); err != nil {
		return err
	}
	found, err := p.step.Read(ctx, &p.doc)
	if err == nil {
		p.lines = append(p.lines, parsedLine[Found]{w.lineOffset, found})
	}
	return err
}

// At returns the header with the input line numbers of record i.
func (p *firstPass[Found]) At(i int) string { return p.tx.At(i) }

// emit discards its output. The first pass emits only tombstones, and the second pass forwards those.
func (p *firstPass[Found]) emit(context.Context, int, stream.Out) error { return nil }

// PoisonLine buffers a failed line, which Apply later makes a dead letter.
func (p *firstPass[Found]) PoisonLine(_ context.Context, _ int, l stream.FailedLine) error {
	l.Body = bytes.Clone(l.Body)
	p.failed = append(p.failed, l)
	return nil
}

// secondPass is the lineProcessor that updates the step's state. Its processLine never returns an error, because the
// worker would dead-letter the line or process it a second time. It stores the error in err instead.
type secondPass[Found any] struct {
	lineOutput
	step    kind.Step[Found]
	tx      *operator.Tx
	pending []parsedLine[Found] // the lines of the current record that have not been processed yet
	err     error               // a fatal error, which stops the operator
}

func (p *secondPass[Found]) processLine(ctx context.Context, w *worker, line []byte) error {
	if p.err != nil || len(p.pending) == 0 || p.pending[0].offset != w.lineOffset {
		return nil // The step has failed, or this line failed in the first pass.
	}
	p.line.Text, p.failure = line, nil
	p.err = p.step.ApplyLine(p.tx, &p.line, p.pending[0].found)
	p.pending = p.pending[1:]
	if p.err == nil && p.failure != nil {
		p.err = w.deadLetterLine(ctx, line, p.failure)
	}
	return nil
}

// lineOutput implements kind.Output on top of a worker's output buffers.
type lineOutput struct {
	worker      *worker
	portHasEdge []bool // indexed like Traits.Ports
	dropped     uint64 // lines of the batch that were passed to a port without an edge
	line        kind.Line
	failure     error // if set, the current line becomes a dead letter for this reason
}

// outputFor returns the output buffer of a port, or nil if no edge is connected to the port.
func (l *lineOutput) outputFor(port string) *portBuffer {
	if port == "" {
		return l.worker.defaultOutput
	}
	if i := slices.Index(l.worker.cfg.traits.Ports, port); l.portHasEdge[i] {
		return &l.worker.outputs[i]
	}
	return nil
}

// Pass forwards the current line, unchanged, to a port.
func (l *lineOutput) Pass(port string) {
	o := l.outputFor(port)
	if o == nil {
		l.dropped++
		return
	}
	l.worker.passThrough(o, l.line.Text)
}

func (l *lineOutput) Emit(port string, text []byte) {
	switch o, w := l.outputFor(port), l.worker; {
	case o == nil:
	case len(text) > w.cfg.RecordMax:
		l.Fail(outputTooLongError(len(text), w.cfg.RecordMax))
	default:
		w.appendOutput(o, text, 1+bytes.Count(text, newline))
	}
}

func (l *lineOutput) Fail(reason error) { l.failure = reason }
