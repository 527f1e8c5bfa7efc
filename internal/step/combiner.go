package step

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/configkey"
	"weir/internal/step/aggregate"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
)

var aggregateKind = Kind{
	Name: "aggregate",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{"aggregate": aggregateType.Bind(&s.Aggregate, keys.InvalidatesState, "Groups lines and gives a row for each group.")}
	},
	Refuses: []RejectedKeys{{Keys: []string{"order"}, Why: "the result of an aggregate does not depend on the order of its lines"}},
	Keeps:   "windows",
	isSet:   func(s *Settings) bool { return s.Aggregate != nil },
	traits:  aggregateTraits,
	uses: func(s *Settings) jq.Uses {
		if mayUse(fmt.Sprint(s.Aggregate, s.Aggregate.Window)) {
			if a, err := aggregate.Compile(*s.Aggregate); err == nil {
				return a.Uses()
			}
		}
		return jq.Uses{}
	},
	reads: func(s *Settings) jq.Reads {
		if a, err := aggregate.Compile(*s.Aggregate); err == nil {
			return a.Reads()
		}
		return jq.Reads{}
	},
	lasting: func(s Settings) Settings { // A window's late and idle may change between runs.
		a, w := *s.Aggregate, *s.Aggregate.Window
		w.Late = 0
		w.HasLate = false
		w.Idle = 0
		a.Window = &w
		return Settings{Aggregate: &a}
	},
	operate: newWindower,
	compile: func(cfg *Config) (func() taker, error) {
		a, err := aggregate.Compile(*cfg.Aggregate)
		if err != nil {
			return nil, err
		}
		a.WarnTo(cfg.Log.With("role", cfg.Role))
		cfg.fields = a
		gctune.LimitHeapGrowth() // This node also adds up the partial results, and their table may be most of the heap.
		return func() taker { return &combiner{Combiner: a.NewCombiner()} }, nil
	},
}

// portLate is the port of an aggregate with a window. In an input that ends, no line is late.
const portLate = "late"

func aggregateTraits(s *Settings) Traits {
	t := Traits{ReadsJSON: true, Sums: true, OneGroup: len(s.Aggregate.By) == 0}
	if w := s.Aggregate.Window; w != nil {
		t.Ports = []string{portLate}
		t.Window = &Window{Live: w.HasLate || w.Late+w.Idle > 0, Idle: w.Idle, Sessions: w.Gap > 0}
	}
	return t
}

var aggregateType = keys.NewType(aggregateKeys(new(aggregate.Spec), nil).Schema(), readAggregate)

// aggregateKeys keep the fields in the order of the file. They note the expression of each in written, by the field's name.
func aggregateKeys(a *aggregate.Spec, written map[string]kind.Expression) keys.Set {
	fields := func(example string) keys.Type[[]aggregate.Field] {
		return keys.NewType(keys.MapOf(keys.TextSchema), func(d *keys.Decoder, n keys.Node, key string) (all []aggregate.Field, err error) {
			if !keys.IsMapping(n) {
				return nil, d.Errorf(n, "%s must give each field a name, as in %s, not %s", key, example, keys.DescribeNode(n))
			}
			err = d.ForEachPair(n, key, func(name string, at, v keys.Node) error {
				if _, twice := written[name]; twice {
					return d.Errorf(at, "%s is in by and in into, and a row can have it only once: rename one", name)
				}
				e, err := kind.ReadExpression(d, v, key+" "+name)
				written[name] = e
				e.WarnOfAssignment(d, false)
				all = append(all, aggregate.Field{Name: name, Expr: e.Text})
				return err
			})
			return all, err
		})
	}
	return keys.Set{
		"by":     fields("{url: .url}").Bind(&a.By, keys.InvalidatesState, "The fields of a group and their jq filters, as in {url: .url}."),
		"into":   fields("{hits: count}").Bind(&a.Into, keys.InvalidatesState, "The fields that are computed for each group, as in {hits: count}."),
		"window": windowType(written).Bind(&a.Window, keys.InvalidatesState, "Divides the groups by the time of their lines, as in {size: 1m, time: .time}."),
	}
}

// windowType notes the expression of the time in written.
func windowType(written map[string]kind.Expression) keys.Type[*aggregate.Window] {
	filter := keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, _ string) (string, error) {
		e, err := kind.ReadExpression(d, n, aggregate.TimeField)
		written[aggregate.TimeField] = e
		return e.Text, err
	})
	windowKeys := func(w *aggregate.Window) keys.Set {
		length := kind.SpanType(time.Millisecond)
		return keys.Set{
			"time": filter.Bind(&w.Time, keys.InvalidatesState, "A jq filter that gives the time of a line: RFC 3339, or seconds since 1970."),
			"size": calendarSpan(w, &w.Months).Bind(&w.Size, keys.InvalidatesState, "The length of a window, as in 1m, 1d, 1w (from Monday) or 1mo (a calendar month)."),
			"step": calendarSpan(w, &w.StepMonths).Bind(&w.Step, keys.InvalidatesState, "The time between the starts of overlapping windows. It must divide size (default: size)."),
			"gap":  length.Bind(&w.Gap, keys.InvalidatesState, "In place of size: a session ends when its group has had no line for so long."),
			"zone": keys.Text.Bind(&w.Zone, keys.InvalidatesState, "The time zone by whose clock windows begin (default: UTC)."),
			"late": kind.SpanType(0).Bind(&w.Late, keys.ChangesResults, "How far a line of an endless input may be behind the earlier ones of its partition (default: 0s)."),
			"idle": length.Bind(&w.Idle, keys.ChangesResults, "A partition that is silent for so long holds no window open (default: it does)."),
		}
	}
	return keys.NewType(windowKeys(new(aggregate.Window)).Schema(), func(d *keys.Decoder, n keys.Node, key string) (*aggregate.Window, error) {
		if !keys.IsMapping(n) {
			return nil, d.Errorf(n, "%s needs a size and a time, as in {size: 1m, time: .time}, not %s", key, keys.DescribeNode(n))
		}
		w := aggregate.Window{HasLate: keys.KeyNodes(n)["late"] != nil}
		err := d.DecodeMapping(n, key, windowKeys(&w))
		if err == nil {
			warnOfThursday(d, n, &w)
		}
		return &w, err
	})
}

// readAggregate reads an aggregate and compiles it.
func readAggregate(d *keys.Decoder, n keys.Node, key string) (*aggregate.Spec, error) {
	var a aggregate.Spec
	written := make(map[string]kind.Expression)
	if err := d.DecodeMapping(n, key, aggregateKeys(&a, written)); err != nil || !d.ShouldValidate() {
		return &a, err
	}
	_, err := aggregate.Compile(a)
	if bad, ok := errors.AsType[*aggregate.FieldError](err); ok {
		if e, known := written[bad.Name]; known {
			return nil, e.ErrorAt(d, bad.Offset, bad.Text)
		}
	}
	if err != nil {
		return nil, d.Errorf(n, "aggregate: %v", err)
	}
	return &a, nil
}

// combiner is the first half of the step aggregate: it makes a partial result for each group that a record has lines of.
type combiner struct {
	*aggregate.Combiner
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
