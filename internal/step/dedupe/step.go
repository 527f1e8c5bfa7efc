package dedupe

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/configkey"
	"weir/internal/expr/jq"
	"weir/internal/state/operator"
	"weir/internal/step/aggregate"
	"weir/internal/step/kind"
)

// portDuplicate is the port to which duplicate lines are sent.
const portDuplicate = "duplicate"

// Settings defines which lines are duplicates of each other.
type Settings struct {
	Key    string        // the jq filter that extracts the key
	Within time.Duration `json:",omitempty"` // the time limit: how far apart in event time duplicates may be; 0 means no limit
	Time   string        `json:",omitempty"` // the jq filter that extracts the event time; set if and only if Within is
}

// Kind declares the dedupe step, which passes the first line with each key and sends the others to portDuplicate.
var Kind = kind.Kind[Settings, lineKey]{
	Name: "dedupe",
	Doc:  "Passes the first line of each key.",
	Type: configkey.NewType(settingsKeys(new(Settings)).Schema(), readSettings),
	// Refuses lists the settings that a dedupe role must not have in the pipeline file.
	Refuses: []kind.RejectedKeys{{Keys: []string{"rate"}, Why: "give the rate to the role downstream that needs it"}},
	Traits: func(s *Settings) kind.Traits {
		// Passes declares that the step forwards lines unchanged. Forgets declares that it deletes old keys, which it does if
		// there is a time limit.
		return kind.Traits{Passes: true, Ports: []string{portDuplicate}, DropsRepeats: true, Forgets: s.Within > 0}
	},
	Filters: func(s *Settings) []string {
		if s.Time == "" {
			return []string{s.Key}
		}
		return []string{s.Key, s.Time}
	},
	// Lasting selects the settings that are stored with the keys. Key must not change. After an edit of Within, the step
	// converts its keys.
	Lasting: func(s Settings) Settings {
		s.Time = "" // Stored times stay comparable if the filter that extracts them changes.
		return s
	},
	Open: func(s *Settings, env kind.Env) kind.Step[lineKey] {
		// By default Go lets the heap double between collections. That would waste much memory here, because most of the heap
		// will be long-lived: the caches and the Bloom filter that speed up lookups in the set of keys seen.
		gctune.LimitHeapGrowth()
		set := NewSet(s.Within, env.Endless) // env.Endless means that the input is unbounded.
		// Hashes of keys that no longer fit in memory are cached in a temporary file.
		set.diskCache = diskHashCache{dir: env.SpillDir, onError: func(err error) {
			env.Log.Warn("dedupe cannot write its temporary file, so repeats of old keys take longer", "err", err)
		}}
		return &dedupeStep{set: set, settings: s, log: env.Log, hasTimeLimit: s.Time != "", keyIsEntireLine: strings.TrimSpace(s.Key) == "."}
	},
}

// ParseStateFormat returns the settings in a result of step.StateFormat, or nil if that does not describe a dedupe.
func ParseStateFormat(format string) *Settings {
	var step struct{ Dedupe *Settings }
	if json.Unmarshal([]byte(format), &step) != nil {
		return nil
	}
	return step.Dedupe
}

func settingsKeys(s *Settings) configkey.Set {
	return configkey.Set{
		"key": kind.Filter.Bind(&s.Key, configkey.InvalidatesState, "The jq filter that gives a line's key, as in .id."),
		"within": kind.SpanType(time.Millisecond).Bind(&s.Within, configkey.ChangesResults,
			"How close in time a duplicate is to the first line, as in 1h (default: the whole input)."),
		"time": kind.Filter.Bind(&s.Time, configkey.ChangesResults, "The jq filter that gives a line's time, in RFC 3339 or seconds since 1970."),
	}
}

func readSettings(d *configkey.Decoder, n configkey.Node, key string) (*Settings, error) {
	if !configkey.IsMapping(n) {
		return nil, d.Errorf(n, "dedupe must name its key, as in {key: .id}, not %s", configkey.DescribeNode(n))
	}
	var s Settings
	if err := d.DecodeMapping(n, key, settingsKeys(&s)); err != nil {
		return nil, err
	}
	switch keyNodes := configkey.KeyNodes(n); {
	case keyNodes["key"] == nil:
		return nil, d.Errorf(n, "dedupe has no key: write key: .id, for example, or key: . for the whole line")
	case keyNodes["within"] != nil && keyNodes["time"] == nil:
		return nil, d.Errorf(keyNodes["within"], "dedupe has within, which uses the time in each line: add time: .time, for example")
	case keyNodes["time"] != nil && keyNodes["within"] == nil:
		return nil, d.Errorf(keyNodes["time"], "dedupe has time, which is valid only with within: add within: 1h, for example")
	}
	return &s, nil
}

// dedupeStep implements kind.Step. It forwards the lines whose keys are not yet in set, the stored set of all keys seen.
// weir calls Read for many lines in parallel, then ApplyLine for each line in input order, and Flush at the end of a
// batch.
type dedupeStep struct {
	set             *Set
	settings        *Settings
	log             *slog.Logger
	converted       bool // the stored keys fit settings.Within
	warnedOfExpiry  bool
	hasTimeLimit    bool
	keyIsEntireLine bool // the key filter is ".", so an empty key does not indicate a missing field
}

// lineKey is what Read extracts from a line for ApplyLine.
type lineKey struct {
	key  Key
	time int64 // event time in microseconds; 0 without a time limit
	// cachedDuplicate means that Read, which runs in parallel, has already found the key in the set's caches, so ApplyLine
	// need not look it up. It is never set if there is a time limit.
	cachedDuplicate bool
}

func (s *dedupeStep) Read(ctx context.Context, doc *kind.Document) (lk lineKey, err error) {
	key, err := doc.RunFilter(ctx, 0) // runs filter 0, the key, which must have exactly one output
	if err != nil {
		return lk, fmt.Errorf("key: %w", err)
	}
	text := doc.Key(key) // the key's JSON, in the form in which keys are compared
	// Reject empty keys: otherwise a misspelled or missing field would make different lines look like duplicates.
	if !kind.IsValidKey(text) && !s.keyIsEntireLine {
		return lk, missingKeyError(text)
	}
	lk.key = KeyOf(text)
	if !s.hasTimeLimit {
		lk.cachedDuplicate = s.set.IsKnownDuplicate(lk.key)
		return lk, nil
	}
	t, err := doc.RunFilter(ctx, 1) // filter 1 is the time
	if err != nil {
		return lk, fmt.Errorf("time: %w", err)
	}
	if lk.time, err = aggregate.ParseEventTime(t, nil); err != nil { // nil: a time without a zone is UTC
		return lk, fmt.Errorf("time %w", err)
	}
	return lk, nil
}

// missingKeyError returns the error for a line whose key filter produced text, a null or empty JSON value.
func missingKeyError(text []byte) error {
	what := "null"
	if jq.KindOf(text) != jq.Null {
		what = configkey.Truncate(string(text)) + ", which is entirely null or empty"
	}
	return fmt.Errorf("its key is %s: correct the filter of key, or add a constant, as in [.id, 0], if such lines repeat each other", what)
}

// ApplyLine records the line's key. It forwards the line to the default port ("") if the key is new, and to portDuplicate
// otherwise.
func (s *dedupeStep) ApplyLine(tx *operator.Tx, line *kind.Line, lk lineKey) error {
	if lk.cachedDuplicate {
		line.Pass(portDuplicate)
		return nil
	}
	// line.Origin identifies the partition that the line came from. The set expires keys by the event time of each partition.
	isNew, err := s.set.Add(tx, line.Origin, lk.key, lk.time)
	if s.set.mayHaveForgotten && !s.warnedOfExpiry {
		s.warnedOfExpiry = true
		s.log.Warn("dedupe passes a line that may be a repeat, since the keys of its time have expired",
			"line_time", time.UnixMicro(lk.time).UTC(), "remedy", "raise within, so that keys are kept longer")
	}
	if isNew {
		line.Pass("")
	} else {
		line.Pass(portDuplicate)
	}
	return err
}

func (s *dedupeStep) Flush(tx *operator.Tx) error { return s.set.Flush(tx) }

// Advance runs between batches. It lets the set delete expired keys and continue to build its Bloom filter. Before the
// first batch, it converts the stored keys, and returns true until that is done.
func (s *dedupeStep) Advance(_ context.Context, tx *operator.Tx) (bool, error) {
	if !s.converted {
		first := cmp.Or(ParseStateFormat(tx.StoredFormat()), s.settings)
		if more, err := s.set.Convert(tx, first.Within); more || err != nil {
			return more, err
		}
		s.converted = true
	}
	return false, s.set.Maintain(tx, tx.InputEnded())
}
