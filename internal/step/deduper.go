package step

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"weir/internal/base/field"
	"weir/internal/base/heap"
	"weir/internal/base/keys"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/dedupe"
	"weir/internal/step/jq"
	"weir/internal/step/window"
	"weir/stream"
)

// portDuplicate is the port of the lines that dedupe does not pass.
const portDuplicate = "duplicate"

// Dedupe says which lines are duplicates of each other.
type Dedupe struct {
	Key    string        // a filter
	Within time.Duration `json:",omitempty"` // 0: the whole input
	Time   string        `json:",omitempty"` // a filter; it is set if Within is
}

func (d *Dedupe) filters() []string {
	if d.Time == "" {
		return []string{d.Key}
	}
	return []string{d.Key, d.Time}
}

var dedupeKind = Kind{
	Name: "dedupe",
	Keys: func(s *Settings) keys.Set {
		settings := keys.Reading(dedupeKeys(new(Dedupe)).Schema(), readDedupe)
		return keys.Set{"dedupe": settings.Into(&s.Dedupe, "Passes the first line of each key.")}
	},
	ReadsJSON: true,
	Stateful:  true,
	Ports:     []string{portDuplicate},
	Refuses:   []Refusal{{[]string{"rate"}, "give the rate to the role downstream that needs it"}},
	isSet:     func(s *Settings) bool { return s.Dedupe != nil },
	operate:   newDeduper,
}

func dedupeKeys(s *Dedupe) keys.Set {
	filter := keys.Reading(keys.TextSchema, readFilter)
	return keys.Set{
		"key":    filter.Into(&s.Key, "The jq filter that gives a line's key, as in .id."),
		"within": timeSpan(time.Millisecond).Into(&s.Within, "How close in time a duplicate is to the first line, as in 1h (default: the whole input)."),
		"time":   filter.Into(&s.Time, "The jq filter that gives a line's time, in RFC 3339 or seconds since 1970."),
	}
}

func readDedupe(d *keys.Decoder, n keys.Node, key string) (*Dedupe, error) {
	if !keys.IsMapping(n) {
		return nil, d.Fail(n, "dedupe must name its key, as in {key: .id}, not %s", keys.Shape(n))
	}
	var s Dedupe
	if err := d.Mapping(n, key, dedupeKeys(&s)); err != nil {
		return nil, err
	}
	switch seen := keys.Of(n); {
	case seen["key"] == nil:
		return nil, d.Fail(n, "dedupe has no key: write key: .id, for example, or key: . for the whole line")
	case seen["within"] != nil && seen["time"] == nil:
		return nil, d.Fail(seen["within"], "dedupe has within, which goes by the time in each line: add time: .time, for example")
	case seen["time"] != nil && seen["within"] == nil:
		return nil, d.Fail(seen["time"], "dedupe has time, which goes with within: add within: 1h, for example")
	}
	return &s, nil
}

// deduper is the step dedupe. It goes over its records twice: all cores find the keys, and then one decides in the order of the lines.
type deduper struct {
	set      *dedupe.Set
	readers  crew
	sorter   *worker
	readings []reading // by record
}

// reading is what the first pass has found in a record.
type reading struct {
	lines  []keyedLine
	failed []stream.FailedLine
}

type keyedLine struct {
	offset int // in its record
	key    dedupe.Key
	time   int64
	first  bool
}

func newDeduper(cfg *Config) (operator.Operator, error) {
	p, err := jq.Compile(cfg.Dedupe.filters()...)
	if err != nil {
		return nil, err
	}
	p.WarnTo(cfg.Log.With("role", cfg.Role))
	p.WatchFields()
	heap.Tighten() // Its filter and the cache of the store will be most of the heap.
	d := &deduper{set: dedupe.NewSet(cfg.Dedupe.Within, cfg.Endless)}
	d.readers = newCrew(cfg, func() taker { return &keyReader{Machine: p.Machine(cfg.outputsMax())} })
	d.sorter = newWorker(cfg, new(sorter))
	return struct {
		operator.Operator
		field.Counter
	}{d, p}, nil
}

func (d *deduper) Advance(_ context.Context, tx *operator.Tx) (bool, error) {
	return false, d.set.Tidy(tx, tx.Ended())
}

func (d *deduper) Apply(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	if err := d.read(ctx, tx, rs); err != nil {
		return err
	}
	for i := range rs {
		for _, l := range d.readings[i].failed {
			tx.Fail(i, l)
		}
		origin := rs[i].ID.Source
		if d.sorter.cfg.Endless {
			origin = window.OriginID(&rs[i])
		}
		for k := range d.readings[i].lines {
			l := &d.readings[i].lines[k]
			first, err := d.set.Add(tx, origin, l.key, l.time)
			if err != nil {
				return err
			}
			l.first = first
		}
	}
	if err := d.set.Flush(tx); err != nil {
		return err
	}
	s := d.sorter.taker.(*sorter)
	s.duplicates = tx.HasEdge(portDuplicate)
	var to destination = toTx{tx}
	if inputs := d.sorter.cfg.Inputs; inputs != nil && inputs().FeedsWindow {
		to = &toWindow{toTx{tx}, rs, make(map[string]string)}
	}
	return crew{d.sorter}.each(ctx, len(rs), func(w *worker, i int) error {
		s.lines = d.readings[i].lines
		return w.apply(ctx, to, rs, i)
	})
}

// read is the first pass.
func (d *deduper) read(ctx context.Context, tx *operator.Tx, rs []stream.Record) error {
	d.readings = append(d.readings[:0], make([]reading, len(rs))...)
	for _, w := range d.readers {
		r := w.taker.(*keyReader)
		r.tx = tx
		r.lines = r.lines[:0]
		r.failed = nil
	}
	return d.readers.each(ctx, len(rs), func(w *worker, i int) error {
		r := w.taker.(*keyReader)
		lines, failed := len(r.lines), len(r.failed)
		err := w.apply(ctx, r, rs, i)
		d.readings[i] = reading{r.lines[lines:], r.failed[failed:]}
		return err
	})
}

// keyReader is the taker and the destination of the first pass.
type keyReader struct {
	*jq.Machine
	reading // of all records that it had of this batch
	tx      *operator.Tx
	text    []byte
}

func (r *keyReader) take(ctx context.Context, w *worker, line []byte) error {
	if err := r.Load(line); err != nil {
		return err
	}
	key, err := r.only(ctx, 0)
	if err != nil {
		return fmt.Errorf("key: %w", err)
	}
	if key.Kind() == jq.Null { // A misspelt field must not make all lines but one vanish.
		return errors.New("its key is null: correct the filter of key, or put it in [ ] if null is a key like any other")
	}
	r.text = key.AppendKey(r.text[:0])
	l := keyedLine{offset: w.offset, key: dedupe.KeyOf(r.text)}
	if w.cfg.Dedupe.Time != "" {
		t, err := r.only(ctx, 1)
		if err != nil {
			return fmt.Errorf("time: %w", err)
		}
		if l.time, err = aggregate.ReadTime(t, nil); err != nil {
			return fmt.Errorf("time %w", err)
		}
	}
	r.lines = append(r.lines, l)
	return nil
}

// only returns the one output of a filter.
func (r *keyReader) only(ctx context.Context, filter int) (jq.Value, error) {
	values, err := r.Run(ctx, filter)
	if err != nil {
		return jq.Value{}, err
	}
	if len(values) != 1 {
		return jq.Value{}, fmt.Errorf("the filter has %d outputs, and needs exactly one", len(values))
	}
	return values[0], nil
}

func (r *keyReader) At(i int) string { return r.tx.At(i) }

// emit gets only tombstones, which the second pass hands on.
func (r *keyReader) emit(context.Context, int, stream.Out) error { return nil }

func (r *keyReader) PoisonLine(_ context.Context, _ int, l stream.FailedLine) error {
	l.Body = bytes.Clone(l.Body)
	r.failed = append(r.failed, l)
	return nil
}

// sorter is the taker of the second pass.
type sorter struct {
	lines      []keyedLine // those of the record that it has yet to get
	duplicates bool        // Their port has an edge.
}

func (s *sorter) take(_ context.Context, w *worker, line []byte) error {
	if len(s.lines) == 0 || s.lines[0].offset != w.offset {
		return nil // The line has failed in the first pass.
	}
	if s.lines[0].first {
		w.pass(w.plain, line)
	} else if s.duplicates {
		w.pass(&w.outputs[0], line)
	}
	s.lines = s.lines[1:]
	return nil
}
