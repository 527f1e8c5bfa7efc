package step

// This file implements the steps' part of field pruning, an optimization that omits the fields that no downstream step
// reads. The tap marks each block that may be pruned, by setting the record header fieldprune.Header. The first step that
// writes JSON then leaves out the unneeded fields, and a later step removes the mark.
//
// Without pruning, a run that counts lines by one field takes 1.3 times the CPU time after `parse: combined`, and 1.7
// times after a jq select.

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"sync"

	"weir/internal/expr/jq"
	"weir/internal/record/fieldprune"
	"weir/stream"
)

// Pruning configures how a step handles records that are marked for pruning. With the zero value, they are handled
// like any other record.
type Pruning struct {
	// Prunes makes the step write only the fields that are listed in Fields. Two kinds of step support that: a `parse` step
	// that parses each entire line, and a jq filter that outputs its input lines unchanged.
	Prunes bool
	Fields []string
	Ends   bool // pruning ends at this step: its outputs lack nothing even if its input was pruned, so it removes the mark
	// WholeRows is set if the dead letters of marked records are stored, and so need the columns that the tap has omitted.
	WholeRows *WholeRows
}

// WholeRows gives the workers of a step one reader of whole rows, since a reader may hold a row group of Parquet.
type WholeRows struct {
	// mu is held from a record's first failed line to its end, so that Read gets ascending lines. A holder may wait for later
	// steps, which have their own.
	mu   sync.Mutex
	Read fieldprune.RowReader
}

// restoreRow gives a failed line of a pruned record its whole row. number is the line's number in the input.
func (w *worker) restoreRow(l *stream.FailedLine, number uint64) (err error) {
	rows := w.cfg.Pruning.WholeRows
	if rows == nil || w.pruneMark == "" {
		return nil
	}
	if number == 0 {
		return &stream.ConfigError{Err: fmt.Errorf("%w; its row cannot be found again: list the columns of the tap under columns", l.Err)}
	}
	if !w.holdsWholeRows {
		rows.mu.Lock()
		w.holdsWholeRows = true
	}
	if l.Original, err = rows.Read(fieldprune.PrunedRow{Text: w.record.Buffers.Untyped(l.Body), Path: w.numbering.file, Line: number, Mark: w.pruneMark}); err != nil {
		return &stream.ConfigError{Err: err} // Any other error would make a dead letter of the pruned block.
	}
	if l.Header == nil {
		l.Header = make(map[string]string)
	}
	l.Header[fieldprune.Header] = ""
	return nil
}

func (w *worker) releaseWholeRows() {
	if w.holdsWholeRows {
		w.holdsWholeRows = false
		w.cfg.Pruning.WholeRows.mu.Unlock()
	}
}

const (
	// maxJSONExpansion bounds the bytes of JSON that a parse step can produce from one input byte. The worst case is a key in
	// the logfmt format that consists of one control character, which JSON writes as an escape of six bytes.
	maxJSONExpansion = 8
	// maxFormatNamesBytes bounds the total size of the field names that any parse format adds to a line.
	maxFormatNamesBytes = 256
)

// A lineProcessor runs a step on one line at a time. A pruningProcessor has two of them, and chooses for each line
// between the one that writes all fields and the one that writes only the wanted fields.
//
// Lines are processed in full until the record has its first output. The rest are pruned only if that output has all
// the wanted fields. If one is missing, the user may have misspelled it. A later step then warns and suggests a similar
// name from the line's other fields, so those must still be there.
type pruningProcessor struct {
	full, pruned lineProcessor
	// maxLineBytes is the longest line that is pruned. The full output of a longer line might exceed `record-max`, which is
	// an error, and pruning must not hide that error.
	maxLineBytes int

	// State of the current record.
	awaitingFirstOutput bool // the record's first output, which decides whether to prune, is still to come
	pruning             bool
}

// withPruning wraps a compiled step's factory so that it creates pruningProcessors.
func (c *Config) withPruning(newProcessor func() lineProcessor) func() lineProcessor {
	var projection jq.Projection
	if c.JQ != "" {
		// In a jq step, the compiled filter is stored in c.fieldCounter, because it also counts the lines that lack a field.
		// Project derives from it a Projection, which writes only the given fields of a line.
		projection = c.fieldCounter.(*jq.Program).Project(c.Pruning.Fields)
	}
	maxLineBytes := c.RecordMax / maxJSONExpansion
	if p := c.Parse; p != nil {
		copies := 1 + strings.Count(p.Regex, "(") // Capture groups may nest, so each can repeat the entire line.
		maxLineBytes = maxLineBytes/copies - len(fmt.Sprint(p.Regex, p.Fields)) - maxFormatNamesBytes
	}
	return func() lineProcessor {
		p := &pruningProcessor{full: newProcessor(), maxLineBytes: maxLineBytes}
		switch full := p.full.(type) {
		case parseProcessor:
			// SelectMembers returns a parser that omits all other fields.
			p.pruned = parseProcessor{full.SelectMembers(c.Pruning.Fields)}
		case jqProcessor:
			p.pruned = projectingProcessor{full, projection}
		}
		return p
	}
}

// preparePruning checks whether the current record is marked for pruning, and removes the mark if Pruning.Ends is set.
// In this package, a worker is the state of one goroutine that runs the step. Its defaultOutput collects the lines for the
// default port.
func (w *worker) preparePruning() {
	w.pruneMark = w.record.Header[fieldprune.Header]
	marked := w.pruneMark != ""
	if p, ok := w.processor.(*pruningProcessor); ok {
		p.pruning = false
		// An error in the next step identifies a line by its number or, failing that, by quoting it. A pruned line would be
		// misquoted, so its number must be known. Line numbers travel in a record header of limited size, which is why a record
		// with too many lines is not pruned.
		p.awaitingFirstOutput = marked && w.tracksLineNumbers && stream.Lines(w.record.Body) <= fieldprune.MaxNumberedLines
	}
	if marked && w.cfg.Pruning.Ends {
		w.record = new(*w.record) // The original record belongs to the caller.
		w.record.Header = maps.Clone(w.record.Header)
		delete(w.record.Header, fieldprune.Header)
		if len(w.record.Header) == 0 {
			w.record.Header = nil
		}
	}
}

func (p *pruningProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if p.pruning && len(line) <= p.maxLineBytes {
		return p.pruned.processLine(ctx, w, line)
	}
	err := p.full.processLine(ctx, w, line)
	if p.awaitingFirstOutput && len(w.defaultOutput.text) > 0 {
		p.awaitingFirstOutput = false
		p.pruning = fieldprune.HasAllFields(w.defaultOutput.text, w.cfg.Pruning.Fields)
	}
	return err
}

// A projectingProcessor runs a filter that selects lines, and emits only the wanted fields of each selected line. The
// next step then does not have to scan the other fields again.
type projectingProcessor struct {
	full       jqProcessor
	projection jq.Projection
}

func (p projectingProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if line[0] != '{' {
		return p.full.processLine(ctx, w, line)
	}
	m := p.full.machine
	if err := m.Load(line); err != nil {
		return err
	}
	values, err := m.Run(ctx, 0) // 0 is the index of the only filter
	if err != nil || len(values) == 0 {
		return err
	}
	return w.extendDefaultOutput(p.projection.Append(w.defaultOutput.text, m))
}
