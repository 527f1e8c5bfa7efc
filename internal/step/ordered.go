package step

// This file runs a step that is declared by package kind.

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

// ordered is the operator of a kind.Step. It goes over its records twice: all cores read the lines, and then one takes them in order.
type ordered[Found any] struct {
	kind.Step[Found]
	fieldpath.MissingCounter
	readers  crew
	readings []reading[Found] // by record
	second   *secondPass[Found]
}

// reading is what the first pass has found in a record.
type reading[Found any] struct {
	lines  []readLine[Found]
	failed []stream.FailedLine
}

type readLine[Found any] struct {
	offset int // in its record
	found  Found
}

func newOrdered[Found any](cfg *Config, p *jq.Program, s kind.Step[Found]) *ordered[Found] {
	o := &ordered[Found]{Step: s, MissingCounter: p, second: &secondPass[Found]{step: s}}
	o.readers = newCrew(cfg, func() taker {
		return &firstPass[Found]{step: s, doc: kind.Document{Machine: p.NewMachine(cfg.outputsMax())}}
	})
	o.second.worker = newWorker(cfg, o.second)
	o.second.line.Output = &o.second.lineOutput
	return o
}

func (o *ordered[Found]) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	if err := o.read(ctx, tx, rs); err != nil {
		return err
	}
	for i := range rs {
		for _, l := range o.readings[i].failed {
			tx.FailLine(i, l)
		}
	}
	p, cfg := o.second, o.second.worker.cfg
	p.tx = tx
	p.dropped = 0
	p.edged = p.edged[:0]
	for _, port := range cfg.traits.Ports {
		p.edged = append(p.edged, tx.HasEdge(port))
	}
	var to destination = toTx{tx}
	if cfg.Inputs != nil && cfg.Inputs().FeedsWindow {
		to = &toWindow{toTx{tx}, rs, make(map[string]string)}
	}
	err := crew{p.worker}.each(ctx, len(rs), func(w *worker, i int) error {
		p.lines = o.readings[i].lines
		p.line.Origin = rs[i].ID.Source
		if cfg.Endless {
			p.line.Origin = window.OriginID(&rs[i])
		}
		err := w.apply(ctx, to, rs, i)
		return cmp.Or(p.err, err)
	})
	if err != nil {
		return err
	}
	tx.CountDropped(p.dropped)
	return o.Flush(tx)
}

// read is the first pass.
func (o *ordered[Found]) read(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	o.readings = append(o.readings[:0], make([]reading[Found], len(rs))...)
	for _, w := range o.readers {
		p := w.taker.(*firstPass[Found])
		p.tx = tx
		p.lines = p.lines[:0]
		p.failed = nil
	}
	return o.readers.each(ctx, len(rs), func(w *worker, i int) error {
		p := w.taker.(*firstPass[Found])
		lines, failed := len(p.lines), len(p.failed)
		err := w.apply(ctx, p, rs, i)
		o.readings[i] = reading[Found]{p.lines[lines:], p.failed[failed:]}
		return err
	})
}

// firstPass is the taker and the destination of one core.
type firstPass[Found any] struct {
	reading[Found] // of all records that it had of this batch
	step           kind.Step[Found]
	doc            kind.Document
	tx             *operator.Tx
}

func (p *firstPass[Found]) SetSource(s jq.Source) { p.doc.Machine.SetSource(s) }

func (p *firstPass[Found]) take(ctx context.Context, w *worker, line []byte) error {
	if err := p.doc.Machine.Load(line); err != nil {
		return err
	}
	found, err := p.step.Read(ctx, &p.doc)
	if err == nil {
		p.lines = append(p.lines, readLine[Found]{w.offset, found})
	}
	return err
}

func (p *firstPass[Found]) At(i int) string { return p.tx.At(i) }

// emit gets only tombstones, which the second pass hands on.
func (p *firstPass[Found]) emit(context.Context, int, stream.Out) error { return nil }

func (p *firstPass[Found]) PoisonLine(_ context.Context, _ int, l stream.FailedLine) error {
	l.Body = bytes.Clone(l.Body)
	p.failed = append(p.failed, l)
	return nil
}

// secondPass is the taker that changes the state. It returns no error, since the worker would blame the line, and might take it again.
type secondPass[Found any] struct {
	lineOutput
	step  kind.Step[Found]
	tx    *operator.Tx
	lines []readLine[Found] // those of the record that it has yet to get
	err   error             // It ends the operator.
}

func (p *secondPass[Found]) take(ctx context.Context, w *worker, line []byte) error {
	if p.err != nil || len(p.lines) == 0 || p.lines[0].offset != w.offset {
		return nil // The step has ended, or the line has failed in the first pass.
	}
	p.line.Text, p.failure = line, nil
	p.err = p.step.Take(p.tx, &p.line, p.lines[0].found)
	p.lines = p.lines[1:]
	if p.err == nil && p.failure != nil {
		p.err = w.fail(ctx, line, p.failure)
	}
	return nil
}

// lineOutput implements kind.Output.
type lineOutput struct {
	worker  *worker
	edged   []bool // It tells for each of the step's ports whether an edge starts there.
	dropped uint64 // So many lines of the batch were passed to a port without an edge.
	line    kind.Line
	failure error // why the line is a dead letter
}

// at returns the output of a port, or nil if that has no edge.
func (l *lineOutput) at(port string) *output {
	if port == "" {
		return l.worker.plain
	}
	if i := slices.Index(l.worker.cfg.traits.Ports, port); l.edged[i] {
		return &l.worker.outputs[i]
	}
	return nil
}

func (l *lineOutput) Pass(port string) {
	o := l.at(port)
	if o == nil {
		l.dropped++
		return
	}
	l.worker.pass(o, l.line.Text)
}

func (l *lineOutput) Emit(port string, text []byte) {
	switch o, w := l.at(port), l.worker; {
	case o == nil:
	case len(text) > w.cfg.RecordMax:
		l.Fail(tooLong(len(text), w.cfg.RecordMax))
	default:
		w.addCopy(o, text, 1+bytes.Count(text, newline))
	}
}

func (l *lineOutput) Fail(why error) { l.failure = why }
