package step

// The part that steps have in leaving out unread fields. Package prune describes the whole.

import (
	"context"
	"fmt"
	"maps"
	"strings"

	"weir/internal/fieldprune"
	"weir/internal/step/jq"
	"weir/stream"
)

// Pruning says what a step does with marked records. With the zero value it treats them as any others.
type Pruning struct {
	Prunes bool // It writes only Fields. It must be a parse without from, or a filter that passes its lines.
	Fields []string
	Ends   bool // Its outputs lack nothing, so they lose the mark.
}

const (
	// growthMax is how many bytes of JSON a byte of a line can become: a key of logfmt that is one control character comes closest.
	growthMax = 8
	// formatNamesBytes is more than the names that any format adds to a line.
	formatNamesBytes = 256
)

// A pruner chooses between the two takers of a step that prunes.
type pruner struct {
	whole, narrow taker
	lineMax       int // A longer line stays whole, since it must fail if its whole output is above record-max.

	// Of the record.
	probing bool // Its first output will decide.
	narrows bool
}

// withPruning wraps the takers of a compiled step.
func (c *Config) withPruning(newTaker func() taker) func() taker {
	var members jq.Projection
	if c.JQ != "" {
		members = c.fields.(*jq.Program).Project(c.Pruning.Fields)
	}
	lineMax := c.RecordMax / growthMax
	if p := c.Parse; p != nil {
		copies := 1 + strings.Count(p.Regex, "(") // Groups may nest.
		lineMax = lineMax/copies - len(fmt.Sprint(p.Regex, p.Fields)) - formatNamesBytes
	}
	return func() taker {
		p := &pruner{whole: newTaker(), lineMax: lineMax}
		switch whole := p.whole.(type) {
		case parser:
			p.narrow = parser{whole.Only(c.Pruning.Fields), whole.warned}
		case filter:
			p.narrow = projector{whole, members}
		}
		return p
	}
}

// beginPruning looks at the mark of the worker's record.
func (w *worker) beginPruning() {
	marked := w.record.Header[fieldprune.Header] != ""
	if p, ok := w.taker.(*pruner); ok {
		p.narrows = false
		// The next step quotes a line that has no number, and a header has room for so many numbers.
		p.probing = marked && w.numbered && stream.Lines(w.record.Body) <= fieldprune.MaxNumberedLines
	}
	if marked && w.cfg.Pruning.Ends {
		w.record = new(*w.record) // The original is only lent.
		w.record.Header = maps.Clone(w.record.Header)
		delete(w.record.Header, fieldprune.Header)
		if len(w.record.Header) == 0 {
			w.record.Header = nil
		}
	}
}

func (p *pruner) take(ctx context.Context, w *worker, line []byte) error {
	if p.narrows && len(line) <= p.lineMax {
		return p.narrow.take(ctx, w, line)
	}
	err := p.whole.take(ctx, w, line)
	if p.probing && len(w.plain.text) > 0 {
		p.probing = false
		p.narrows = fieldprune.HasAllFields(w.plain.text, w.cfg.Pruning.Fields)
	}
	return err
}

// A projector is a filter that passes on only some members of its lines, so that the next step need not scan the others again.
type projector struct {
	whole   filter
	members jq.Projection
}

func (p projector) take(ctx context.Context, w *worker, line []byte) error {
	if line[0] != '{' {
		return p.whole.take(ctx, w, line)
	}
	m := p.whole.machine
	if err := m.Load(line); err != nil {
		return err
	}
	values, err := m.Run(ctx, 0)
	if err != nil || len(values) == 0 {
		return err
	}
	return w.addObject(p.members.Append(w.plain.text, m))
}
