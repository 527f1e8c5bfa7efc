package step

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/step/aggregate"
	"weir/internal/step/kind"
)

// aggregateKind declares the aggregate step, which groups lines and computes one row per group.
//
// The step normally runs in two phases, like the combiner and the reducer of MapReduce. First, combineProcessor turns
// each record into partial results. Then a second role, which weir adds to the pipeline, reduces those to rows. With a
// window over unbounded input, the step runs as a single stateful windowOperator instead.
var aggregateKind = Kind{
	Name: "aggregate",
	Keys: func(s *Settings) configkey.Set {
		return configkey.Set{"aggregate": aggregateType.Bind(&s.Aggregate, configkey.InvalidatesState, "Groups lines and emits a row for each group.")}
	},
	// A role with this step is rejected if it also has the key "order".
	Refuses: []RejectedKeys{{Keys: []string{"order"}, Why: "the result of an aggregate does not depend on the order of its lines"}},
	// Messages to the user call the step's state "windows".
	Keeps:  "windows",
	isSet:  func(s *Settings) bool { return s.Aggregate != nil },
	traits: aggregateTraits,
	// sourceUsage reports whether the step's jq filters use $meta or input_filename, which tell where a line came from.
	sourceUsage: func(s *Settings) jq.SourceUsage {
		// Most filters use neither. Search the text of the settings for those names first, to avoid compiling.
		if mayUseSource(fmt.Sprint(s.Aggregate, s.Aggregate.Window)) {
			if a, err := aggregate.Compile(*s.Aggregate); err == nil {
				return a.SourceUsage()
			}
		}
		return jq.SourceUsage{}
	},
	// fieldsRead reports which fields of the input lines the filters read.
	fieldsRead: func(s *Settings) jq.FieldUsage {
		if a, err := aggregate.Compile(*s.Aggregate); err == nil {
			return a.Reads()
		}
		return jq.FieldUsage{}
	},
	// stateSettings returns the settings that the stored state depends on. It clears the window's settings "late" and
	// "idle", which may change between runs.
	stateSettings: func(s Settings) Settings {
		a, w := *s.Aggregate, *s.Aggregate.Window
		w.Late = 0
		w.HasLate = false
		w.Idle = 0
		a.Window = &w
		return Settings{Aggregate: &a}
	},
	newOperator: newWindowOperator,
	compile: func(cfg *Config) (func() lineProcessor, error) {
		a, err := aggregate.Compile(*cfg.Aggregate)
		if err != nil {
			return nil, err
		}
		cfg.guardNumbers(a.Program())
		cfg.fieldCounter = a // a counts, for each input field, the lines in which it is null or missing
		// This node also reduces the partial results, in a hash table that may make up most of the heap. Keep the garbage
		// collector from letting such a heap double.
		gctune.LimitHeapGrowth()
		return func() lineProcessor { return &combineProcessor{Combiner: a.NewCombiner()} }, nil
	},
}

// portLate is the port on which a windowed aggregate emits late lines. With bounded input, no line is late.
const portLate = "late"

func aggregateTraits(s *Settings) Traits {
	// Sums marks the step as an aggregate, with its two phases. Without fields in "by", all lines form one group.
	t := Traits{ReadsJSON: true, Sums: true, OneGroup: len(s.Aggregate.By) == 0}
	if w := s.Aggregate.Window; w != nil {
		t.Ports = []string{portLate}
		// Live means that the window is meant for unbounded input. That is inferred from two settings which apply only to such
		// input: "late", the allowed lateness, and "idle", the timeout for partitions without new lines.
		t.Window = &Window{Live: w.HasLate || w.Late+w.Idle > 0, Idle: w.Idle, Sessions: w.Gap > 0}
	}
	return t
}

var aggregateType = configkey.NewType(aggregateKeys(new(aggregate.Spec), nil).Schema(), readAggregate)

// aggregateKeys returns the YAML keys of an aggregate. "by" and "into" each map the fields of the output rows to
// expressions. Decoding preserves the order of those fields. It also records each expression in expressions, by field
// name, so that a compile error can point to its position in the file.
func aggregateKeys(a *aggregate.Spec, expressions map[string]kind.Expression) configkey.Set {
	fields := func(example string) configkey.Type[[]aggregate.Field] {
		return configkey.NewType(configkey.MapOf(configkey.TextSchema), func(d *configkey.Decoder, n configkey.Node,
			key string) (all []aggregate.Field, err error) {
			if !configkey.IsMapping(n) {
				return nil, d.Errorf(n, "%s must give each field a name, as in %s, not %s", key, example, configkey.DescribeNode(n))
			}
			err = d.ForEachPair(n, key, func(name string, nameNode, v configkey.Node) error {
				if _, duplicate := expressions[name]; duplicate {
					return d.Errorf(nameNode, "%s is in by and in into, and a row can have it only once: rename one", name)
				}
				e, err := kind.ReadExpression(d, v, key+" "+name)
				expressions[name] = e
				// Warn if a condition inside the expression has = in place of ==. The argument false says that the expression as a
				// whole is not a condition.
				e.WarnOfAssignment(d, false)
				all = append(all, aggregate.Field{Name: name, Expr: e.Text})
				return err
			})
			return all, err
		})
	}
	return configkey.Set{
		"by": withFieldNames(fields("{url: .url}")).Bind(&a.By, configkey.InvalidatesState,
			"The fields of a group, as in [url, status], or their names and jq filters, as in {url: .request.url}."),
		"into": fields("{hits: count}").Bind(&a.Into, configkey.InvalidatesState, "The fields that are computed for each group, as in {hits: count}."),
		"window": windowType(expressions).Bind(&a.Window, configkey.InvalidatesState,
			"Divides the groups by the time of their lines, as in {size: 1m, time: .time}."),
	}
}

// withFieldNames extends the type of the key by to the name of a field, or a list of names.
func withFieldNames(mapping configkey.Type[[]aggregate.Field]) configkey.Type[[]aggregate.Field] {
	schema := configkey.AnyOf(mapping.Schema, configkey.TextSchema, configkey.ListOf(configkey.TextSchema))
	return configkey.NewType(schema, func(d *configkey.Decoder, n configkey.Node, key string) (fields []aggregate.Field, _ error) {
		names := []configkey.Node{n}
		if configkey.IsList(n) && len(n.Content) > 0 {
			names = n.Content
		}
		for _, node := range names {
			text, _ := configkey.Scalar(node)
			name := strings.TrimPrefix(text, ".")
			if !plainFieldName.MatchString(name) {
				return mapping.Read(d, n, key)
			}
			fields = append(fields, aggregate.Field{Name: name, Expr: "." + name})
		}
		return fields, nil
	})
}

var (
	plainFieldName = regexp.MustCompile(`^[A-Za-z_]\w*$`)
	// undefinedName matches jq's error for a word without arguments, which is how users of SQL write a field.
	undefinedName = regexp.MustCompile(`^function not defined: (\w+)/0$`)
)

// describeWithField returns an aggregate as a role of a pipeline file, in which the word name has become the field .name.
func describeWithField(a aggregate.Spec, name string) string {
	word := regexp.MustCompile(`(^|[^\w.$"])` + name + `\b`)
	var keys []string
	for i, fields := range [][]aggregate.Field{a.By, a.Into} {
		var members []string
		for _, f := range fields {
			members = append(members, fmt.Sprintf("%s: '%s'", f.Name, strings.ReplaceAll(word.ReplaceAllString(f.Expr, "${1}."+name), "'", "''")))
		}
		if members != nil {
			keys = append(keys, []string{"by", "into"}[i]+": {"+strings.Join(members, ", ")+"}")
		}
	}
	if a.Window != nil {
		keys = append(keys, "window: ...")
	}
	return "{aggregate: {" + strings.Join(keys, ", ") + "}}"
}

// windowType returns the decoder for the window key. It records the time expression in expressions.
func windowType(expressions map[string]kind.Expression) configkey.Type[*aggregate.Window] {
	filter := configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
		e, err := kind.ReadExpression(d, n, aggregate.TimeField)
		expressions[aggregate.TimeField] = e
		return e.Text, err
	})
	windowKeys := func(w *aggregate.Window) configkey.Set {
		length := kind.SpanType(time.Millisecond)
		return configkey.Set{
			"time": filter.Bind(&w.Time, configkey.InvalidatesState, "A jq filter that gives the time of a line: RFC 3339, or seconds since 1970."),
			"size": calendarDurationType(w, &w.Months).Bind(&w.Size, configkey.InvalidatesState,
				"The length of a window, as in 1m, 1d, 1w (from Monday) or 1mo (a calendar month)."),
			"step": calendarDurationType(w, &w.StepMonths).Bind(&w.Step, configkey.InvalidatesState,
				"The time between the starts of overlapping windows. It must divide size (default: size)."),
			"gap":  length.Bind(&w.Gap, configkey.InvalidatesState, "In place of size: a session ends when its group has had no line for this long."),
			"zone": configkey.Text.Bind(&w.Zone, configkey.InvalidatesState, "The time zone to which windows are aligned (default: UTC)."),
			"late": kind.SpanType(0).Bind(&w.Late, configkey.ChangesResults,
				"How far a line of unbounded input may lag behind the earlier ones of its partition (default: 0s)."),
			"idle": length.Bind(&w.Idle, configkey.ChangesResults, "How long a partition may be silent before windows stop waiting for it (default: no limit)."),
		}
	}
	return configkey.NewType(windowKeys(new(aggregate.Window)).Schema(), func(d *configkey.Decoder, n configkey.Node, key string) (*aggregate.Window, error) {
		if !configkey.IsMapping(n) {
			return nil, d.Errorf(n, "%s needs a size and a time, as in {size: 1m, time: .time}, not %s", key, configkey.DescribeNode(n))
		}
		w := aggregate.Window{HasLate: configkey.KeyNodes(n)["late"] != nil}
		err := d.DecodeMapping(n, key, windowKeys(&w))
		if err == nil {
			warnIfWeeksStartOnThursday(d, n, &w)
		}
		return &w, err
	})
}

// readAggregate decodes an aggregate, and compiles it to check for errors.
func readAggregate(d *configkey.Decoder, n configkey.Node, key string) (*aggregate.Spec, error) {
	var a aggregate.Spec
	expressions := make(map[string]kind.Expression)
	if err := d.DecodeMapping(n, key, aggregateKeys(&a, expressions)); err != nil || !d.ShouldValidate() {
		return &a, err
	}
	_, err := aggregate.Compile(a)
	if fieldErr, ok := errors.AsType[*aggregate.FieldError](err); ok {
		if match := undefinedName.FindStringSubmatch(fieldErr.Text); match != nil && fieldErr.Name != aggregate.TimeField {
			fieldErr.Text = fmt.Sprintf("%s is no function, and a field starts with a dot: write %s", match[1], describeWithField(a, match[1]))
		}
		if e, known := expressions[fieldErr.Name]; known {
			return nil, e.ErrorAt(d, fieldErr.Offset, fieldErr.Text)
		}
	}
	if err != nil {
		return nil, d.Errorf(n, "aggregate: %v", err)
	}
	return &a, nil
}

// combineProcessor is the first phase of the aggregate step. It emits one partial result for each group that occurs in
// a record.
type combineProcessor struct {
	*aggregate.Combiner
	// flushesEachLine makes the processor emit the partial results after every line, instead of once per record. That shows
	// which line has a result that is too large.
	flushesEachLine bool
}

// processLine adds a line to its groups. The partial results normally stay in the Combiner until the record ends. w is
// the part of a step that splits a record into lines and collects the output. It is unrelated to the workers that run
// programs.
func (c *combineProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	err := c.Add(ctx, line)
	if err != nil || !c.flushesEachLine {
		return err
	}
	text := c.Flush(w.defaultOutput.text)
	if size := longestLineLen(text[len(w.defaultOutput.text):]); size > w.cfg.RecordMax {
		return outputTooLongError(size, w.cfg.RecordMax)
	}
	w.extendOutput(w.defaultOutput, text, 0) // Count 0 added lines, because partial results get no line numbers.
	return nil
}

// combineRecord adds the partial results of the worker's current record to its output.
//
// If a partial result is too large for a record, it is not known which line caused that. The lines are then processed
// a second time, with a flush after each, so that only the offending line becomes a dead letter.
func (c *combineProcessor) combineRecord(ctx context.Context, w *worker) error {
	err := w.processLines(ctx)
	text := c.Flush(w.defaultOutput.text) // flush even after an error, so that the next record starts empty
	if err != nil || len(text) <= w.cfg.RecordMax || longestLineLen(text) <= w.cfg.RecordMax {
		w.defaultOutput.text = text
		return err
	}
	// The second time, skip the lines that have already become dead letters.
	c.flushesEachLine, w.linesToSkip = true, w.failedLines
	err = w.processLines(ctx)
	c.flushesEachLine, w.linesToSkip = false, nil
	return err
}

// longestLineLen returns the length of the longest line in text, excluding its newline.
func longestLineLen(text []byte) (longest int) {
	for line := range bytes.SplitSeq(text, newline) {
		longest = max(longest, len(line))
	}
	return longest
}
