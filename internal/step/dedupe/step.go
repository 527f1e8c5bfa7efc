package dedupe

import (
	"context"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/configkey"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
)

// portDuplicate is the port of the lines that dedupe does not pass.
const portDuplicate = "duplicate"

// Settings says which lines are duplicates of each other.
type Settings struct {
	Key    string        // a filter
	Within time.Duration `json:",omitempty"` // 0: the whole input
	Time   string        `json:",omitempty"` // a filter; it is set if Within is
}

// Kind declares the step dedupe.
var Kind = kind.Kind[Settings, found]{
	Name:    "dedupe",
	Doc:     "Passes the first line of each key.",
	Type:    configkey.NewType(keysOf(new(Settings)).Schema(), readSettings),
	Refuses: []kind.RejectedKeys{{Keys: []string{"rate"}, Why: "give the rate to the role downstream that needs it"}},
	Traits: func(s *Settings) kind.Traits {
		return kind.Traits{Passes: true, Ports: []string{portDuplicate}, DropsRepeats: true, Forgets: s.Within > 0}
	},
	Filters: func(s *Settings) []string {
		if s.Time == "" {
			return []string{s.Key}
		}
		return []string{s.Key, s.Time}
	},
	Lasting: func(s Settings) Settings {
		s.Time = "" // Times compare whichever filter gives them.
		return s
	},
	Open: func(s *Settings, env kind.Env) kind.Step[found] {
		gctune.LimitHeapGrowth() // Its sieve and the cache of the store will be most of the heap.
		set := NewSet(s.Within, env.Endless)
		set.spill = spill{dir: env.SpillDir, onFail: func(err error) {
			env.Log.Warn("dedupe cannot write its temporary file, so repeats of old keys take longer", "err", err)
		}}
		return &step{set: set, timed: s.Time != "", wholeLine: strings.TrimSpace(s.Key) == "."}
	},
}

func keysOf(s *Settings) configkey.Set {
	return configkey.Set{
		"key":    kind.Filter.Bind(&s.Key, configkey.InvalidatesState, "The jq filter that gives a line's key, as in .id."),
		"within": kind.SpanType(time.Millisecond).Bind(&s.Within, configkey.InvalidatesState, "How close in time a duplicate is to the first line, as in 1h (default: the whole input)."),
		"time":   kind.Filter.Bind(&s.Time, configkey.ChangesResults, "The jq filter that gives a line's time, in RFC 3339 or seconds since 1970."),
	}
}

func readSettings(d *configkey.Decoder, n configkey.Node, key string) (*Settings, error) {
	if !configkey.IsMapping(n) {
		return nil, d.Errorf(n, "dedupe must name its key, as in {key: .id}, not %s", configkey.DescribeNode(n))
	}
	var s Settings
	if err := d.DecodeMapping(n, key, keysOf(&s)); err != nil {
		return nil, err
	}
	switch seen := configkey.KeyNodes(n); {
	case seen["key"] == nil:
		return nil, d.Errorf(n, "dedupe has no key: write key: .id, for example, or key: . for the whole line")
	case seen["within"] != nil && seen["time"] == nil:
		return nil, d.Errorf(seen["within"], "dedupe has within, which goes by the time in each line: add time: .time, for example")
	case seen["time"] != nil && seen["within"] == nil:
		return nil, d.Errorf(seen["time"], "dedupe has time, which goes with within: add within: 1h, for example")
	}
	return &s, nil
}

// step passes the lines that its Set has not seen.
type step struct {
	set       *Set
	timed     bool
	wholeLine bool // The key is the line itself, so an empty one lacks nothing.
}

// found is the key and the time of a line.
type found struct {
	key     Key
	time    int64
	repeats bool // An earlier batch had the key, and no time matters.
}

func (s *step) Read(ctx context.Context, doc *kind.Document) (f found, err error) {
	key, err := doc.One(ctx, 0)
	if err != nil {
		return f, fmt.Errorf("key: %w", err)
	}
	text := doc.Key(key)
	if !kind.IsValidKey(text) && !s.wholeLine { // A misspelt or missing field must not make different lines vanish.
		return f, noKey(text)
	}
	f.key = KeyOf(text)
	if !s.timed {
		f.repeats = s.set.IsKnownDuplicate(f.key)
		return f, nil
	}
	t, err := doc.One(ctx, 1)
	if err != nil {
		return f, fmt.Errorf("time: %w", err)
	}
	if f.time, err = aggregate.ParseEventTime(t, nil); err != nil {
		return f, fmt.Errorf("time %w", err)
	}
	return f, nil
}

// noKey is the error of a line whose filter gives this JSON.
func noKey(text []byte) error {
	what := "null"
	if jq.KindOf(text) != jq.Null {
		what = configkey.Truncate(string(text)) + ", which is wholly null or empty"
	}
	return fmt.Errorf("its key is %s: correct the filter of key, or add a constant, as in [.id, 0], if such lines repeat each other", what)
}

func (s *step) Take(tx *operator.Tx, line *kind.Line, f found) error {
	if f.repeats {
		line.Pass(portDuplicate)
		return nil
	}
	first, err := s.set.Add(tx, line.Origin, f.key, f.time)
	if first {
		line.Pass("")
	} else {
		line.Pass(portDuplicate)
	}
	return err
}

func (s *step) Flush(tx *operator.Tx) error { return s.set.Flush(tx) }

func (s *step) Advance(_ context.Context, tx *operator.Tx) (bool, error) {
	return false, s.set.Maintain(tx, tx.InputEnded())
}
