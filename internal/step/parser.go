package step

import (
	"cmp"
	"context"
	"regexp"

	"weir/internal/base/keys"
	"weir/internal/step/parse"
)

var parseKind = Kind{
	Name: "parse",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{"parse": formatType.Into(&s.Parse, "How a line of text becomes a JSON object.")}
	},
	isSet: func(s *Settings) bool { return s.Parse != nil },
	compile: func(cfg *Config) (func() taker, error) {
		p, err := parse.Compile(*cfg.Parse)
		return func() taker { return parser{p} }, err
	},
}

var formatType = keys.Object[parse.Spec]{
	Keys: func(f *parse.Spec) keys.Set {
		return keys.Set{
			"format":  keys.Text.Into(&f.Format, "The name of a format."),
			"regex":   keys.Reading(keys.TextSchema, readRegex).Into(&f.Regex, "A regular expression whose named groups become fields."),
			"fields":  keys.Names.Into(&f.Fields, "The names of the fields of a line, in order."),
			"sep":     keys.Separator.Into(&f.Sep, "The text between two fields."),
			"numbers": keys.Names.Into(&f.Numbers, "The fields that become numbers."),
		}
	},
	Short: "format",
}.Type().Checked(checkFormat)

// readRegex reads a regular expression, in which the value of a variable is plain text.
func readRegex(d *keys.Decoder, n keys.Node, key string) (string, error) {
	text, err := d.Text(n, key)
	if err != nil {
		return "", err
	}
	return d.ExpandBy(n, text, func(_, value, _ string) string { return regexp.QuoteMeta(value) })
}

func checkFormat(d *keys.Decoder, n keys.Node, f *parse.Spec) error {
	if !d.Checks() || d.Unresolved(f.Regex) {
		return nil
	}
	if _, err := parse.Compile(*f); err != nil {
		return d.Fail(cmp.Or(keys.ValueOf(n, "regex"), n), "parse: %v", err)
	}
	return nil
}

// parser is the step parse.
type parser struct{ *parse.Parser }

func (p parser) take(ctx context.Context, w *worker, line []byte) error {
	text, err := p.Append(ctx, w.plain.text, line)
	if err != nil {
		return err
	}
	if size := len(text) - len(w.plain.text); size > w.cfg.RecordMax {
		return tooLong(size, w.cfg.RecordMax)
	}
	w.add(w.plain, append(text, '\n'), 1)
	return nil
}
