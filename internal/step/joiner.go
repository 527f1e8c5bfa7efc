package step

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
	"weir/internal/connector/csv"
	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
	"weir/internal/step/jq"
	"weir/internal/step/kind"
	"weir/internal/step/lookup"
)

// portMissing takes the lines for which a lookup has no row, if it has an edge.
const portMissing = "missing"

// refreshMax is the longest time between two readings of a table.
const refreshMax = 7 * 24 * time.Hour

var lookupKind = Kind{
	Name: "lookup",
	Keys: func(s *Settings) keys.Set {
		return keys.Set{"lookup": lookupType.Bind(&s.Lookup, keys.ChangesResults, "Adds the matching row of a file or a table to each line.")}
	},
	Refuses: []RejectedKeys{{Keys: []string{"output", "under"}, Why: "a lookup adds its row under the field that into names"}},
	isSet:   func(s *Settings) bool { return s.Lookup != nil },
	traits: func(s *Settings) Traits {
		return Traits{ReadsJSON: true, Ports: []string{portMissing}, Table: &Table{Path: s.Lookup.Path(""), Database: s.Lookup.SQLite != nil}}
	},
	uses: func(s *Settings) jq.Uses { return usesOf(s.Lookup.Match) },
	compile: func(cfg *Config) (func() taker, error) {
		match, err := cfg.compileFilters(cfg.Lookup.Match)
		if err != nil {
			return nil, err
		}
		table, err := lookup.Open(cfg.Lookup, cfg.Dir, cfg.RecordMax, cfg.Log.With("role", cfg.Role))
		cfg.runner = table
		name, _ := json.Marshal(cfg.Lookup.Into) // A text can be encoded.
		return func() taker {
			return &joiner{table: table, machine: match.NewMachine(cfg.outputsMax()), opening: "{" + string(name) + ":"}
		}, err
	},
}

var lookupType = keys.Object[lookup.Spec]{
	Keys: func(s *lookup.Spec) keys.Set {
		return keys.Set{
			"file":     keys.ExpandedText.Bind(&s.File, keys.ChangesResults, "A file of JSON Lines, Parquet or CSV."),
			"csv":      csv.DialectType.Bind(&s.Dialect, keys.ChangesResults, "Reads the file as CSV.").OnPresent(func() { s.CSV = true }),
			"postgres": postgres.LookupType.Bind(&s.Postgres, keys.ChangesResults, "A table of Postgres."),
			"sqlite":   sqlite.LookupType.Bind(&s.SQLite, keys.ChangesResults, "A table of SQLite."),
			"key":      kind.Filter.Bind(&s.Key, keys.ChangesResults, "A jq filter that gives the key of a row, as in .id."),
			"match":    kind.Filter.Bind(&s.Match, keys.ChangesResults, "A jq filter that gives the key that a line asks for (default: the same as key)."),
			"into":     keys.Text.Bind(&s.Into, keys.ChangesResults, "The field of the line that gets the row."),
			"refresh":  keys.Duration(refreshMax).Bind(&s.Refresh, keys.TuningOnly, "How often a changed file is read again, or cached rows are dropped (default: never)."),
		}
	},
	Needs:   []string{"key", "into"},
	Example: "{file: users.csv, csv: true, key: .id, match: .user, into: account}",
	Check:   checkLookup,
}.Type()

func checkLookup(d *keys.Decoder, n keys.Node, s *lookup.Spec) error {
	s.Match = cmp.Or(s.Match, s.Key)
	seen := keys.KeyNodes(n)
	sources := slices.DeleteFunc([]string{"file", "postgres", "sqlite"}, func(key string) bool { return seen[key] == nil })
	switch {
	case len(sources) != 1:
		return d.Errorf(n, "lookup needs exactly one of file, postgres and sqlite")
	case strings.Contains(s.File, "://"):
		return d.Errorf(seen["file"], "the file of a lookup must be local: download it first")
	case s.CSV && s.File == "":
		return d.Errorf(seen["csv"], "lookup has csv, which goes with file")
	case s.File == "" && d.ShouldValidate() && s.Column() == "":
		return d.Errorf(seen["key"], "the key of a table must be one column, as in .id: compute others in a view")
	case strings.HasPrefix(s.Into, "."):
		return d.Errorf(seen["into"], "into is the name of a field, not a filter: leave out the dot")
	}
	return nil
}

// joiner is the step lookup.
type joiner struct {
	table   lookup.Table
	machine *jq.Machine
	opening string // begins an object with the field that gets the row

	// Of the batch.
	asked   map[string]bool // the keys of its lines; nil: the table is a file
	rows    lookup.Rows
	diverts bool // Lines without a row take portMissing.

	key, added []byte // used again
}

func (j *joiner) SetSource(s jq.Source) { j.machine.SetSource(s) }

// fetch gets the rows for the worker's batch. So a database is asked once, and a file is not replaced within a block.
func (j *joiner) fetch(ctx context.Context, w *worker) (err error) {
	j.diverts = w.batch.HasEdge(portMissing)
	if w.cfg.Lookup.File == "" {
		j.asked = make(map[string]bool)
		if err := w.preview(ctx); err != nil {
			return err
		}
	}
	j.rows, err = j.table.Find(ctx, slices.Sorted(maps.Keys(j.asked)))
	return err
}

func (j *joiner) take(ctx context.Context, w *worker, line []byte) error {
	if err := j.machine.Load(line); err != nil {
		return err
	}
	row, err := j.find(ctx, w.previews)
	switch {
	case err != nil:
		return fmt.Errorf("match %s: %w", w.cfg.Lookup.Match, err)
	case w.previews:
		return nil
	case row == "" && j.diverts && w.file:
		w.add(&w.outputs[0], append(append(w.outputs[0].text, jsonl.ToSingleLine(line)...), '\n'), 1)
		return nil
	case row == "" && j.diverts:
		w.pass(&w.outputs[0], line)
		return nil
	}
	j.added = append(j.added[:0], j.opening...)
	j.added = append(append(j.added, cmp.Or(row, "null")...), '}')
	text, err := j.machine.AppendMerged(w.plain.text, j.added)
	if err != nil {
		return err
	}
	return w.addObject(text)
}

// find returns the row of the loaded line, or "". In a preview it only notes the key.
func (j *joiner) find(ctx context.Context, preview bool) (string, error) {
	values, err := j.machine.Run(ctx, 0)
	if err != nil || len(values) == 0 {
		return "", err
	}
	if len(values) > 1 {
		return "", fmt.Errorf("it has %d values, and a line can match one row", len(values))
	}
	key, ok := lookup.AppendKey(j.key[:0], values[0])
	j.key = key
	switch {
	case !ok:
		return "", nil
	case j.asked == nil || j.asked[string(key)]:
		return j.rows.Match(values[0], key), nil
	case preview:
		j.asked[string(key)] = true
		return "", nil
	}
	return "", errors.New("it gives another value each time")
}
