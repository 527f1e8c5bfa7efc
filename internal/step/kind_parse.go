package step

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/expr/parse"
	"weir/internal/step/kind"
)

// parseKind declares the parse step, which converts a line of text, such as a log line, to a JSON object.
var parseKind = Kind{
	Name: "parse",
	Keys: func(s *Settings) configkey.Set {
		// ChangesResults says what an edit of a key does: later lines get different results, but positions and state stay valid.
		return configkey.Set{"parse": parseSpecType.Bind(&s.Parse, configkey.ChangesResults, "How a line of text becomes a JSON object.")}
	},
	isSet: func(s *Settings) bool { return s.Parse != nil },
	traits: func(s *Settings) Traits {
		// From is the key "from". If it is set, each line is a JSON object, and the step parses the field that it selects.
		// Otherwise the step converts each entire line to JSON.
		return Traits{ReadsJSON: s.Parse.From != "" || s.Parse.Format == "json", MakesJSON: s.Parse.From == ""}
	},
	// compile returns a function that creates the lineProcessor for each goroutine that runs the step.
	filters: func(s *Settings) []string { return []string{s.Parse.From} },
	compile: func(cfg *Config) (func() lineProcessor, error) {
		p, err := parse.Compile(*cfg.Parse)
		shared := parseProcessor{p}
		if err != nil || cfg.Parse.From == "" {
			return func() lineProcessor { return shared }, err
		}
		from, err := jq.Compile(cfg.Parse.From)
		return func() lineProcessor {
			return &fieldParseProcessor{lineParser: shared, machine: from.NewMachine(cfg.maxLineOutputBytes())}
		}, err
	},
}

var parseSpecType = configkey.Object[parse.Spec]{
	Keys: func(f *parse.Spec) configkey.Set {
		return configkey.Set{
			"format": configkey.Text.Bind(&f.Format, configkey.ChangesResults, "combined, logfmt, syslog or json."),
			"from": configkey.NewType(configkey.TextSchema, readFromKey).Bind(&f.From, configkey.ChangesResults,
				"The field of a JSON line that has the text, as in .message. The parsed fields are added to the line."),
			"zone": configkey.ExpandedText.Bind(&f.Zone, configkey.ChangesResults,
				"The time zone of syslog timestamps without one, as in Europe/Berlin (default: UTC)."),
			"regex": configkey.NewType(configkey.TextSchema, readRegex).Bind(&f.Regex, configkey.ChangesResults,
				"A regular expression whose named groups become fields."),
			"fields":  configkey.FieldNames.Bind(&f.Fields, configkey.ChangesResults, "The names of the fields of a line, in order."),
			"sep":     configkey.Separator.Bind(&f.Sep, configkey.ChangesResults, "The text between two fields."),
			"numbers": configkey.FieldNames.Bind(&f.Numbers, configkey.ChangesResults, "The fields that become numbers."),
		}
	},
	Short: "format", // shorthand: "parse: logfmt" means "parse: {format: logfmt}"
}.Type().WithCheck(checkParseSpec)

// readFromKey decodes the key "from", which is the jq path of a field.
func readFromKey(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	if text, _ := configkey.Scalar(n); !strings.HasPrefix(text, ".") {
		return "", d.Errorf(n, "from must be the path of a field, as in .message")
	}
	return kind.Filter.Read(d, n, key)
}

// readRegex decodes a regular expression. The values of ${VAR} references in it are escaped, so they match literally.
func readRegex(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	text, err := d.Text(n, key)
	if err != nil {
		return "", err
	}
	return d.ExpandFunc(n, text, func(_, value, _ string) string { return regexp.QuoteMeta(value) })
}

// checkParseSpec compiles the settings to check them, unless they refer to a variable whose value is not known here.
func checkParseSpec(d *configkey.Decoder, n configkey.Node, f *parse.Spec) error {
	if !d.ShouldValidate() || d.IsUnresolved(f.Regex) || d.IsUnresolved(f.Zone) {
		return nil
	}
	if _, err := parse.Compile(*f); err != nil {
		return d.Errorf(cmp.Or(configkey.ValueOf(n, "regex"), n), "parse: %v", err)
	}
	return nil
}

// parseProcessor is the lineProcessor of a parse step that parses entire lines. The type worker holds the state of one
// goroutine that runs the step. All workers share one parseProcessor.
type parseProcessor struct {
	*parse.Parser
}

func (p parseProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if !w.isWholeFile && p.HasCRLineEndings(ctx, line) { // A record that is an entire file may contain any line endings.
		return errors.New(`it is several lines that end in CR alone: convert the input first, as with tr '\r' '\n'`)
	}
	// Append the JSON object to the output buffer of the default port.
	text, err := p.Append(ctx, w.defaultOutput.text, line)
	if err != nil {
		return err
	}
	return w.extendDefaultOutput(text)
}

// fieldParseProcessor is the lineProcessor of a parse step with the key "from". It parses one field of a JSON line, and
// adds the resulting members to that line.
type fieldParseProcessor struct {
	lineParser parseProcessor
	machine    *jq.Machine // the jq interpreter that holds the current line, and evaluates the path in "from"

	text, parsed []byte // reused across lines
}

func (p *fieldParseProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if err := p.machine.Load(line); err != nil {
		return err
	}
	if err := p.parseField(ctx, w); err != nil {
		return fmt.Errorf("from %s: %w", w.cfg.Parse.From, err)
	}
	text, err := p.machine.AppendMerged(w.defaultOutput.text, p.parsed)
	if err != nil {
		return err
	}
	return w.extendDefaultOutput(text)
}

// parseField parses the selected field of the loaded line into p.parsed. Like a blank line, a blank field is not an
// error; it yields an empty object.
func (p *fieldParseProcessor) parseField(ctx context.Context, w *worker) error {
	values, err := p.machine.Run(ctx, 0) // 0 is the index of the only filter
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
	if jsonl.IsBlank(p.text) {
		p.parsed = append(p.parsed[:0], "{}"...)
		return nil
	}
	// Unlike Append, AppendEvent accepts a text of several lines. The field may hold one, such as a log message with a stack
	// trace.
	p.parsed, err = p.lineParser.AppendEvent(ctx, p.parsed[:0], p.text)
	return err
}
