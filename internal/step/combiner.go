package step

import (
	"bytes"
	"context"
	"errors"

	"weir/internal/base/keys"
	"weir/internal/step/aggregate"
)

var aggregateKind = Kind{
	Name: "aggregate",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{"aggregate": aggregateType.Into(&s.Aggregate, "Groups lines and gives a row for each group.")}
	},
	ReadsJSON: true,
	Refuses:   []Refusal{{[]string{"order"}, "the result of an aggregate does not depend on the order of its lines"}},
	isSet:     func(s *Settings) bool { return s.Aggregate != nil },
	compile: func(cfg *Config) (func() taker, error) {
		a, err := aggregate.Compile(*cfg.Aggregate)
		if err != nil {
			return nil, err
		}
		a.WarnTo(cfg.Log.With("role", cfg.Role))
		cfg.fields = a
		return func() taker { return &combiner{Combiner: a.Combiner()} }, nil
	},
}

var aggregateType = keys.Reading(aggregateKeys(new(aggregate.Spec), nil).Schema(), readAggregate)

// aggregateKeys keep the fields in the order of the file. They note the expression of each in written, by the field's name.
func aggregateKeys(a *aggregate.Spec, written map[string]expression) keys.Set {
	fields := func(example string) keys.Type[[]aggregate.Field] {
		return keys.Reading(keys.MapOf(keys.TextSchema), func(d *keys.Decoder, n keys.Node, key string) (all []aggregate.Field, err error) {
			if !keys.IsMapping(n) {
				return nil, d.Fail(n, "%s must give each field a name, as in %s, not %s", key, example, keys.Shape(n))
			}
			err = d.Each(n, key, func(name string, at, v keys.Node) error {
				if _, twice := written[name]; twice {
					return d.Fail(at, "%s is in by and in into, and a row can have it only once: rename one", name)
				}
				e, err := readExpression(d, v, key+" "+name)
				written[name] = e
				warnOfAssignment(d, e, false)
				all = append(all, aggregate.Field{Name: name, Expr: e.text})
				return err
			})
			return all, err
		})
	}
	return keys.Set{
		"by":   fields("{url: .url}").Into(&a.By, "The fields of a group and their jq filters, as in {url: .url}."),
		"into": fields("{hits: count}").Into(&a.Into, "The fields that are computed for each group, as in {hits: count}."),
	}
}

// readAggregate reads an aggregate and compiles it.
func readAggregate(d *keys.Decoder, n keys.Node, key string) (*aggregate.Spec, error) {
	var a aggregate.Spec
	written := make(map[string]expression)
	if err := d.Mapping(n, key, aggregateKeys(&a, written)); err != nil || !d.Checks() {
		return &a, err
	}
	_, err := aggregate.Compile(a)
	if bad, ok := errors.AsType[*aggregate.FieldError](err); ok && written[bad.Name].node != nil {
		return nil, mistake(d, written[bad.Name], bad.Offset, bad.Text)
	} else if err != nil {
		return nil, d.Fail(n, "aggregate: %v", err)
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
