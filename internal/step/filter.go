package step

import (
	"bytes"
	"context"

	"weir/internal/configkey"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
)

var jqKind = Kind{
	Name: "jq",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{
			"jq":  kind.Filter.Bind(&s.JQ, keys.ChangesResults, "A jq filter for each line. Put it in single quotes."),
			"raw": keys.Bool.Bind(&s.Raw, keys.ChangesResults, "Whether jq writes strings without quotes, as jq -r does."),
		}
	},
	Refuses: []RejectedKeys{{Keys: []string{"output", "under"}, Why: "a filter adds fields by itself, as in '. + {n: (.items | length)}'"}},
	isSet:   func(s *Settings) bool { return s.JQ != "" },
	traits:  func(s *Settings) Traits { return Traits{ReadsJSON: true, Filters: s.JQ} },
	uses:    func(s *Settings) jq.Uses { return usesOf(s.JQ) },
	reads: func(s *Settings) jq.Reads {
		if p, err := jq.Compile(s.JQ); err == nil {
			return p.Reads()
		}
		return jq.Reads{}
	},
	compile: func(cfg *Config) (func() taker, error) {
		p, err := cfg.compileFilters(cfg.JQ)
		return func() taker { return filter{p.NewMachine(cfg.outputsMax()), cfg.Raw} }, err
	},
}

// compileFilters compiles the filters of a step, which then warns of text that looks like a number, and of fields that no line has.
func (c *Config) compileFilters(filters ...string) (*jq.Program, error) {
	p, err := jq.Compile(filters...)
	if err != nil {
		return nil, err
	}
	p.WarnTo(c.Log.With("role", c.Role))
	p.WatchFields()
	c.fields = p
	return p, nil
}

// filter is the step jq.
type filter struct {
	machine *jq.Machine
	raw     bool
}

func (f filter) SetSource(s jq.Source) { f.machine.SetSource(s) }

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
