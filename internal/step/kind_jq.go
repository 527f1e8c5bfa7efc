package step

import (
	"bytes"
	"context"

	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/record/docbuffer"
	"weir/internal/step/kind"
)

// jqKind declares the jq step, which runs a jq filter on each line and emits every result as a line.
var jqKind = Kind{
	Name: "jq",
	Keys: func(s *Settings) configkey.Set {
		return configkey.Set{
			"jq":  kind.Filter.Bind(&s.JQ, configkey.ChangesResults, "A jq filter for each line. Put it in single quotes."),
			"raw": configkey.Bool.Bind(&s.Raw, configkey.ChangesResults, "Whether jq writes strings without quotes, as jq -r does."),
		}
	},
	// Refuses lists the keys that a role in the pipeline file must not have together with "jq", and the reason to show.
	Refuses: []RejectedKeys{{Keys: []string{"output", "under"}, Why: "a filter adds fields by itself, as in '. + {n: (.items | length)}'"}},
	isSet:   func(s *Settings) bool { return s.JQ != "" },
	traits:  func(s *Settings) Traits { return Traits{ReadsJSON: true} },
	// sourceUsage reports whether the filter asks where a line came from. It can do so with input_filename, or with $meta,
	// which holds metadata such as the offset of a Kafka message.
	sourceUsage: func(s *Settings) jq.SourceUsage { return sourceUsageOf(s.JQ) },
	// fieldsRead reports which fields of a line the filter reads.
	fieldsRead: func(s *Settings) jq.FieldUsage {
		if p, err := jq.Compile(s.JQ); err == nil {
			return p.Reads()
		}
		return jq.FieldUsage{}
	},
	compile: func(cfg *Config) (func() lineProcessor, error) {
		p, err := cfg.compileFilters(cfg.JQ)
		return func() lineProcessor { return jqProcessor{p.NewMachine(cfg.maxLineOutputBytes()), cfg.Raw} }, err
	},
}

// compileFilters compiles the jq filters of a step. It enables the warnings about strings that look like numbers and
// about fields that no line has.
func (c *Config) compileFilters(filters ...string) (*jq.Program, error) {
	p, err := jq.Compile(filters...)
	if err != nil {
		return nil, err
	}
	c.guardNumbers(p)
	// Have p count the lines that lack a field which a filter reads. The step reports those counts through fieldCounter.
	p.WatchFields()
	c.fieldCounter = p
	return p, nil
}

// jqProcessor is the lineProcessor of the jq step.
type jqProcessor struct {
	machine *jq.Machine // runs the compiled filter
	raw     bool        // emit strings without quotes, like jq -r
}

// SetSource tells the filter where to get the values of $meta and input_filename for the current line.
func (p jqProcessor) SetSource(s jq.LineSource) { p.machine.SetSource(s) }

// processLine runs the filter on a line, and appends its results to the output buffer of w. Here a worker is the code that
// splits a step's records into lines, and packs the output lines into records.
func (p jqProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if err := p.machine.Load(line); err != nil {
		return err
	}
	values, err := p.machine.Run(ctx, 0) // 0 is the index of the only filter
	if err != nil || len(values) == 0 {
		return err
	}
	out, lines := w.defaultOutput, len(values)
	text := out.text
	for _, v := range values {
		start := len(text)
		if p.raw {
			text = v.AppendText(text)
			lines += bytes.Count(text[start:], newline)
		} else {
			text = v.AppendJSON(text)
		}
		if size := len(text) - start; docbuffer.Exceeds(text[start:], w.cfg.RecordMax) {
			return outputTooLongError(size, w.cfg.RecordMax)
		}
		text = append(text, '\n')
	}
	// Output that exceeds RecordMax is normally split into several records. That is impossible if the input record is an entire
	// file: all those records would carry the same file name, and would overwrite each other in a sink. With OneToOne, each
	// output line is a record of its own anyway, so only the limit on single lines above applies.
	if w.isWholeFile && !w.cfg.OneToOne && len(text)-1 > w.cfg.RecordMax {
		return outputTooLongError(len(text)-1, w.cfg.RecordMax)
	}
	w.extendOutput(out, text, lines)
	return nil
}

// MovedFields is jq.MovedFields, for the plan.
func MovedFields(filter string) (names []string, isKnown bool) { return jq.MovedFields(filter) }
