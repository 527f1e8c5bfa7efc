package step

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync/atomic"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/keys"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
	"weir/internal/step/parse"
)

var parseKind = Kind{
	Name: "parse",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{"parse": formatType.Into(&s.Parse, keys.Computes, "How a line of text becomes a JSON object.")}
	},
	isSet: func(s *Settings) bool { return s.Parse != nil },
	traits: func(s *Settings) Traits {
		return Traits{ReadsJSON: s.Parse.From != "" || s.Parse.Format == "json", MakesJSON: s.Parse.From == ""}
	},
	compile: func(cfg *Config) (func() taker, error) {
		p, err := parse.Compile(*cfg.Parse)
		shared := parser{p, new(atomic.Bool)}
		if err != nil || cfg.Parse.From == "" {
			return func() taker { return shared }, err
		}
		from, err := jq.Compile(cfg.Parse.From)
		return func() taker { return &fieldParser{parser: shared, machine: from.Machine(cfg.outputsMax())} }, err
	},
}

var formatType = keys.Object[parse.Spec]{
	Keys: func(f *parse.Spec) keys.Set {
		return keys.Set{
			"format":  keys.Text.Into(&f.Format, keys.Computes, "combined, logfmt, syslog or json."),
			"from":    keys.Reading(keys.TextSchema, readFrom).Into(&f.From, keys.Computes, "The field of a JSON line that has the text, as in .message. What is found is added to the line."),
			"zone":    keys.Expanded.Into(&f.Zone, keys.Computes, "The time zone of syslog's times that have none, as in Europe/Berlin (default: UTC)."),
			"regex":   keys.Reading(keys.TextSchema, readRegex).Into(&f.Regex, keys.Computes, "A regular expression whose named groups become fields."),
			"fields":  keys.Names.Into(&f.Fields, keys.Computes, "The names of the fields of a line, in order."),
			"sep":     keys.Separator.Into(&f.Sep, keys.Computes, "The text between two fields."),
			"numbers": keys.Names.Into(&f.Numbers, keys.Computes, "The fields that become numbers."),
		}
	},
	Short: "format",
}.Type().Checked(checkFormat)

// readFrom reads the path of a field, in the language of jq.
func readFrom(d *keys.Decoder, n keys.Node, key string) (string, error) {
	if text, _ := keys.Scalar(n); !strings.HasPrefix(text, ".") {
		return "", d.Fail(n, "from must be the path of a field, as in .message")
	}
	return kind.Filter.Read(d, n, key)
}

// readRegex reads a regular expression, in which the value of a variable is plain text.
func readRegex(d *keys.Decoder, n keys.Node, key string) (string, error) {
	text, err := d.Text(n, key)
	if err != nil {
		return "", err
	}
	return d.ExpandBy(n, text, func(_, value, _ string) string { return regexp.QuoteMeta(value) })
}

func checkFormat(d *keys.Decoder, n keys.Node, f *parse.Spec) error {
	if !d.Checks() || d.Unresolved(f.Regex) || d.Unresolved(f.Zone) {
		return nil
	}
	if _, err := parse.Compile(*f); err != nil {
		return d.Fail(cmp.Or(keys.ValueOf(n, "regex"), n), "parse: %v", err)
	}
	return nil
}

// parser is the step parse.
type parser struct {
	*parse.Parser
	warned *atomic.Bool // of bytes that are not UTF-8
}

func (p parser) take(ctx context.Context, w *worker, line []byte) error {
	if !w.file && p.EndsInCR(ctx, line) {
		return errors.New(`it is several lines that end in CR alone: convert the input first, as with tr '\r' '\n'`)
	}
	text, err := p.Append(ctx, w.plain.text, line)
	if err != nil {
		return err
	}
	p.warnOfBytes(w, text[len(w.plain.text):], line)
	return w.addObject(text)
}

// warnOfBytes warns once if an object has U+FFFD in place of bytes of the text that it was made of.
func (p parser) warnOfBytes(w *worker, object, text []byte) {
	replacement := []byte("\ufffd")
	if bytes.IndexByte(object, replacement[0]) < 0 || p.warned.Load() || !bytes.Contains(object, replacement) {
		return
	}
	remedy := "set encoding on the tap, as in encoding: gbk"
	if utf8.Valid(text) {
		if bytes.Contains(text, replacement) || !bytes.Contains(text, []byte(`\x`)) {
			return
		}
		remedy = `the line has them as escapes such as \xe4, which the encoding of a tap does not decode: parse it by regex to keep these`
	}
	if !p.warned.Swap(true) {
		w.cfg.Log.Warn("bytes that are not UTF-8 become U+FFFD", "role", w.cfg.Role, "remedy", remedy)
	}
}

// fieldParser is the step parse with from.
type fieldParser struct {
	parser  parser
	machine *jq.Machine

	text, found []byte // used again
}

func (p *fieldParser) take(ctx context.Context, w *worker, line []byte) error {
	if err := p.machine.Load(line); err != nil {
		return err
	}
	if err := p.find(ctx, w); err != nil {
		return fmt.Errorf("from %s: %w", w.cfg.Parse.From, err)
	}
	text, err := p.machine.AppendSum(w.plain.text, p.found)
	if err != nil {
		return err
	}
	return w.addObject(text)
}

// find parses the field of the loaded line. A blank field has nothing to find, as a blank line has.
func (p *fieldParser) find(ctx context.Context, w *worker) error {
	values, err := p.machine.Run(ctx, 0)
	switch {
	case err != nil:
		return err
	case len(values) > 1:
		return fmt.Errorf("it has %d values: name one field", len(values))
	case len(values) == 0 || values[0].Kind() == jq.Null:
		return errors.New("the line has no such field")
	case values[0].Kind() != jq.String && w.cfg.Parse.Format != "json":
		return fmt.Errorf("it is a JSON %s, not a string", values[0].Kind())
	}
	p.text = values[0].AppendText(p.text[:0])
	if jsonl.Blank(p.text) {
		p.found = append(p.found[:0], "{}"...)
		return nil
	}
	p.found, err = p.parser.AppendEvent(ctx, p.found[:0], p.text)
	p.parser.warnOfBytes(w, p.found, p.text)
	return err
}

// addObject takes text for the plain output's, with one more line at its end that lacks its newline.
func (w *worker) addObject(text []byte) error {
	if size := len(text) - len(w.plain.text); size > w.cfg.RecordMax {
		return tooLong(size, w.cfg.RecordMax)
	}
	w.add(w.plain, append(text, '\n'), 1)
	return nil
}
