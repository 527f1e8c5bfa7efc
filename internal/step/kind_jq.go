package step

import (
	"bytes"
	"context"

	"weir/internal/configkey"
	"weir/internal/step/jq"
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
	// Refuses lists the role keys that this step rejects.
	Refuses: []RejectedKeys{{Keys: []string{"output", "under"}, Why: "a filter adds fields by itself, as in '. + {n: (.items | length)}'"}},
	isSet:   func(s *Settings) bool { return s.JQ != "" },
	traits:  func(s *Settings) Traits { return Traits{ReadsJSON: true, Filters: s.JQ} },
	// sourceUsage reports whether the filter uses $meta or input_filename, which tell where a line came from. fieldsRead
	// reports which fields of a line it reads.
	sourceUsage: func(s *Settings) jq.SourceUsage { return sourceUsageOf(s.JQ) },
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
	p.SetWarningLogger(c.Log.With("role", c.Role))
	p.WatchFields()
	c.fieldCounter = p
	return p, nil
}

// jqProcessor is the lineProcessor of the jq step.
type jqProcessor struct {
	machine *jq.Machine // runs the compiled filter
	raw     bool        // emit strings without quotes, like jq -r
}

// SetSource sets the provider of $meta and input_filename for the filter.
func (p jqProcessor) SetSource(s jq.LineSource) { p.machine.SetSource(s) }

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
		if size := len(text) - start; size > w.cfg.RecordMax {
			return outputTooLongError(size, w.cfg.RecordMax)
		}
		text = append(text, '\n')
	}
	// The output for a record that is an entire file cannot be split: records with the same file name would overwrite each
	// other. The limit does not apply with OneToOne, the setting that emits each output line as a record of its own.
	if w.isWholeFile && !w.cfg.OneToOne && len(text)-1 > w.cfg.RecordMax {
		return outputTooLongError(len(text)-1, w.cfg.RecordMax)
	}
	w.extendOutput(out, text, lines)
	return nil
}
