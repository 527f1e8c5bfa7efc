package step

// This file runs the stateful steps that are declared with package kind, such as dedupe.

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/expr/jq"
	"weir/internal/state/operator"
	"weir/internal/step/kind"
	"weir/internal/step/window"
	"weir/stream"
)

// twoPassOperator adapts a kind.Step to operator.Operator.
//
// A stateful step must see its lines in order, but most of its work is parsing JSON and running jq filters, which can be
// done in parallel. Each batch is therefore processed in two passes:
//
//  1. firstPass calls Step.Read for every line, on all cores. Read extracts what the step needs from the line, such as
//     its key, and returns it as a LineData.
//  2. secondPass calls Step.ApplyLine, which applies a line to the state, for every line that was read successfully. It does
//     so in order, on one goroutine.
//
// Only the second pass changes state or emits output.
//
// In this package, a worker is the object with which one goroutine processes records. It splits a record into lines,
// hands each to its lineProcessor, and sends the outputs and failed lines to a destination. The first pass has several
// workers, and the second pass has one.
type twoPassOperator[LineData any] struct {
	kind.Step[LineData]
	fieldpath.MissingCounter // counts how often the fields that the filters read were missing
	readWorkers              workerGroup
	readResults              []readResult[LineData] // indexed like the records of the batch
	secondPass               *secondPass[LineData]
}

// readResult is the outcome of the first pass for one record.
type readResult[LineData any] struct {
	lines  []parsedLine[LineData]
	failed []stream.FailedLine
}

// parsedLine is the result of Step.Read for one line.
type parsedLine[LineData any] struct {
	offset int // of the line's first byte within its record
	data   LineData
}

func newTwoPassOperator[LineData any](cfg *Config, filters *jq.Program, s kind.Step[LineData]) *twoPassOperator[LineData] {
	o := &twoPassOperator[LineData]{Step: s, MissingCounter: filters, secondPass: &secondPass[LineData]{step: s}}
	readsOnlyMeta := filters.SourceUsage().Meta && filters.Reads().IgnoresLine()
	o.readWorkers = newWorkerGroup(cfg, func() lineProcessor {
		doc := kind.Document{Machine: filters.NewMachine(cfg.maxLineOutputBytes())}
		return &firstPass[LineData]{step: s, doc: doc, readsOnlyMeta: readsOnlyMeta}
	})
	o.secondPass.worker = newWorker(cfg, o.secondPass)
	o.secondPass.worker.forwardsOnly = true
	o.secondPass.line.Output = &o.secondPass.lineOutput
	return o
}

func (o *twoPassOperator[LineData]) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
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
		dest = &sourceTaggingDestination{txDestination{tx}, rs, make(map[string]string)}
	}
	err := workerGroup{p.worker}.forEach(ctx, len(rs), func(w *worker, i int) error {
		p.pending = o.readResults[i].lines
		// Origin tells the step which partition the line came from. If the input is unbounded (Endless), Origin also
		// distinguishes the files of one partition.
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
func (o *twoPassOperator[LineData]) runFirstPass(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	o.readResults = append(o.readResults[:0], make([]readResult[LineData], len(rs))...)
	for _, w := range o.readWorkers {
		p := w.processor.(*firstPass[LineData])
		p.tx = tx
		p.lines = p.lines[:0]
		p.failed = nil
	}
	return o.readWorkers.forEach(ctx, len(rs), func(w *worker, i int) error {
		p := w.processor.(*firstPass[LineData])
		linesStart, failedStart := len(p.lines), len(p.failed)
		err := w.processRecord(ctx, p, rs, i)
		o.readResults[i] = readResult[LineData]{p.lines[linesStart:], p.failed[failedStart:]}
		return err
	})
}

// firstPass is both the lineProcessor and the destination of one parallel worker. It buffers results and failed lines
// instead of emitting them.
type firstPass[LineData any] struct {
	readResult[LineData] // accumulated over all records of the batch that this worker handled
	step                 kind.Step[LineData]
	doc                  kind.Document
	tx                   *operator.Tx
	readsOnlyMeta        bool // the filters use $meta, and nothing of the line
}

// SetSource tells the jq interpreter where to find out about the origin of the current line. Filters read that through
// the jq builtins $meta and input_filename.
func (p *firstPass[LineData]) SetSource(s jq.LineSource) { p.doc.Machine.SetSource(s) }

func (p *firstPass[LineData]) processLine(ctx context.Context, w *worker, line []byte) error {
	// A message such as a form need not be JSON if the filters ignore it. That does not hold for a part of a message: all
	// its lines have the same $meta, so dedupe would silently drop all but the first.
	if err := p.doc.Machine.Load(line); err != nil && !(p.readsOnlyMeta && w.isEntireMessage(line)) {
		return err
	}
	data, err := p.step.Read(ctx, &p.doc)
	if err == nil {
		p.lines = append(p.lines, parsedLine[LineData]{w.lineOffset, data})
	}
	return err
}

// At implements destination. It returns the line numbers that the lines of record i had in the pipeline's input, so that
// a failed line can be reported by its number.
func (p *firstPass[LineData]) At(i int) string { return p.tx.At(i) }

// emit discards its output. Step.Read emits nothing, but a worker itself forwards any record that is a Kafka message
// without a value. The worker of the second pass does that again, so nothing is lost here.
func (p *firstPass[LineData]) emit(context.Context, int, stream.Out) error { return nil }

// PoisonLine buffers a failed line, which Apply later makes a dead letter.
func (p *firstPass[LineData]) PoisonLine(_ context.Context, _ int, l stream.FailedLine) error {
	l.Body = bytes.Clone(l.Body)
	p.failed = append(p.failed, l)
	return nil
}

// secondPass is the lineProcessor that updates the step's state. Its processLine stores any error in err, and never
// returns it. A worker responds to a returned error by making the line a dead letter or by trying it again, but the line
// may already have changed the state.
type secondPass[LineData any] struct {
	lineOutput
	step    kind.Step[LineData]
	tx      *operator.Tx
	pending []parsedLine[LineData] // the lines of the current record that have not been processed yet
	err     error                  // a fatal error, which stops the operator
}

func (p *secondPass[LineData]) processLine(ctx context.Context, w *worker, line []byte) error {
	if p.err != nil || len(p.pending) == 0 || p.pending[0].offset != w.lineOffset {
		return nil // The step has failed, or this line failed in the first pass.
	}
	p.line.Text, p.failure = line, nil
	p.err = p.step.ApplyLine(p.tx, &p.line, p.pending[0].data)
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
		l.dropped++ // Nothing is connected to the port, so the line is dropped.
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
