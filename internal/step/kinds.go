package step

import (
	"bytes"
	"context"
	"fmt"

	"weir/internal/step/aggregate"
	"weir/internal/step/jq"
	"weir/internal/step/parse"
)

// kind is what a step does with a line. It belongs to one worker.
type kind interface {
	// take adds what comes of a line to the worker's outputs. After an error it has added nothing. ctx ends an endless filter.
	take(ctx context.Context, w *worker, line []byte) error
}

// tooLong is why a line fails whose output no record can hold.
func tooLong(size, recordMax int) error {
	return fmt.Errorf("its output has %d bytes, and a record at most %d: raise record-max", size, recordMax)
}

// filter is the step jq.
type filter struct {
	machine *jq.Machine
	raw     bool
}

func (f filter) take(ctx context.Context, w *worker, line []byte) error {
	if err := f.machine.Load(line); err != nil {
		return err
	}
	values, err := f.machine.Run(ctx, 0)
	if err != nil || len(values) == 0 {
		return err
	}
	out, lines := w.plain, len(values)
	text := out.text
	for _, v := range values {
		start := len(text)
		if f.raw {
			text = v.AppendText(text)
			lines += bytes.Count(text[start:], newline)
		} else {
			text = v.AppendJSON(text)
		}
		if size := len(text) - start; size > w.cfg.RecordMax {
			return tooLong(size, w.cfg.RecordMax)
		}
		text = append(text, '\n')
	}
	if w.file && !w.cfg.OneToOne && len(text)-1 > w.cfg.RecordMax { // several records with one name would overwrite each other
		return tooLong(len(text)-1, w.cfg.RecordMax)
	}
	w.add(out, text, lines)
	return nil
}

// router is the step route.
type router struct {
	machine *jq.Machine
	routes  []Route
}

func (r router) take(ctx context.Context, w *worker, line []byte) error {
	if err := r.machine.Load(line); err != nil {
		return err
	}
	for i := range r.routes {
		values, err := r.machine.Run(ctx, i)
		if err != nil {
			return fmt.Errorf("route %s: %w", r.routes[i].Port, err)
		}
		for _, v := range values { // as for select, any true output will do
			if v.Truthy() {
				w.pass(&w.outputs[i], line)
				return nil
			}
		}
	}
	w.pass(w.plain, line)
	return nil
}

// parser is the step parse.
type parser struct{ *parse.Parser }

func (p parser) take(_ context.Context, w *worker, line []byte) error {
	text, err := p.Append(w.plain.text, line)
	if err != nil {
		return err
	}
	if size := len(text) - len(w.plain.text); size > w.cfg.RecordMax {
		return tooLong(size, w.cfg.RecordMax)
	}
	w.add(w.plain, append(text, '\n'), 1)
	return nil
}

// combiner is the first half of the step aggregate: it makes a partial result for each group that a record has lines of.
type combiner struct {
	*aggregate.Combiner
	of    *aggregate.Aggregate
	apart bool // each line has a partial result of its own
}

func (c *combiner) take(ctx context.Context, w *worker, line []byte) error {
	err := c.Add(ctx, line)
	if err != nil || !c.apart {
		return err
	}
	text := c.Flush(w.plain.text)
	if size := longestLine(text[len(w.plain.text):]); size > w.cfg.RecordMax {
		return tooLong(size, w.cfg.RecordMax)
	}
	w.add(w.plain, text, 0) // partial results have no line numbers
	return nil
}

// combine adds the partial results of the worker's record to its output. A result that no record can hold does not say which line is to
// blame. Then the lines are taken once more, each by itself.
func (c *combiner) combine(ctx context.Context, w *worker) error {
	err := w.lines(ctx)
	text := c.Flush(w.plain.text) // also after an error, for the next record's sake
	if err != nil || len(text) <= w.cfg.RecordMax || longestLine(text) <= w.cfg.RecordMax {
		w.plain.text = text
		return err
	}
	c.apart, w.skip = true, w.failed
	err = w.lines(ctx)
	c.apart, w.skip = false, nil
	return err
}

// longestLine returns the length of the longest line of a text, without its newline.
func longestLine(text []byte) (most int) {
	for line := range bytes.SplitSeq(text, newline) {
		most = max(most, len(line))
	}
	return most
}
