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

	"github.com/zeebo/xxh3"

	"weir/internal/base/jsonl"
	"weir/internal/configkey"
	"weir/internal/connector/csv"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/expr/jq"
	"weir/internal/record/docbuffer"
	"weir/internal/step/kind"
	"weir/internal/step/lookup"
)

// portMissing receives the lines that match no row, if an edge is connected to it.
const portMissing = "missing"

// maxRefreshInterval is the largest allowed value of the `refresh` setting.
const maxRefreshInterval = 7 * 24 * time.Hour

// lookupKind declares the lookup step, which joins each line with the matching row of a file or a database table.
var lookupKind = Kind{
	Name: "lookup",
	Keys: func(s *Settings) configkey.Set {
		return configkey.Set{"lookup": lookupType.Bind(&s.Lookup, configkey.ChangesResults, "Adds the matching row of a file or a table to each line.")}
	},
	// Refuses lists the keys of a role that this step rejects.
	Refuses: []RejectedKeys{{Keys: []string{"output", "under"}, Why: "a lookup adds its row under the field that into names"}},
	isSet:   func(s *Settings) bool { return s.Lookup != nil },
	traits: func(s *Settings) Traits {
		// Given no directory, Path returns the table's file exactly as the pipeline file names it.
		return Traits{ReadsJSON: true, Ports: []string{portMissing}, Table: &Table{Path: s.Lookup.Path(""), Database: s.Lookup.SQLite != nil}}
	},
	// sourceUsage reports whether the `match` filter asks where a line came from, with jq's $meta or input_filename.
	sourceUsage: func(s *Settings) jq.SourceUsage { return sourceUsageOf(s.Lookup.Match) },
	filters:     func(s *Settings) []string { return []string{s.Lookup.Match} },
	compile: func(cfg *Config) (func() lineProcessor, error) {
		match, err := cfg.compileFilters(cfg.Lookup.Match)
		if err != nil {
			return nil, err
		}
		table, err := lookup.Open(cfg.Lookup, cfg.Dir, cfg.RecordMax, cfg.Log.With("role", cfg.Role))
		cfg.backgroundRunner = table                    // the table refreshes itself in the background
		quotedField, _ := json.Marshal(cfg.Lookup.Into) // A string always encodes successfully.
		return func() lineProcessor {
			return &lookupProcessor{table: table, matchFilter: match.NewMachine(cfg.maxLineOutputBytes()), rowObjectPrefix: "{" + string(quotedField) + ":"}
		}, err
	},
}

var lookupType = configkey.Object[lookup.Spec]{
	Keys: func(s *lookup.Spec) configkey.Set {
		return configkey.Set{
			"file":     configkey.ExpandedText.Bind(&s.File, configkey.ChangesResults, "A file of JSON Lines, Parquet or CSV."),
			"csv":      csv.DialectType.Bind(&s.Dialect, configkey.ChangesResults, "Reads the file as CSV.").OnPresent(func() { s.CSV = true }),
			"postgres": postgresconfig.LookupType.Bind(&s.Postgres, configkey.ChangesResults, "A Postgres table."),
			"sqlite":   sqliteconfig.LookupType.Bind(&s.SQLite, configkey.ChangesResults, "A SQLite table."),
			"key":      kind.Filter.Bind(&s.Key, configkey.ChangesResults, "A jq filter that gives the key of a row, as in .id."),
			"match":    kind.Filter.Bind(&s.Match, configkey.ChangesResults, "A jq filter that gives the key to look up for a line (default: the same as key)."),
			"into":     configkey.Text.Bind(&s.Into, configkey.ChangesResults, "The field of the line that gets the row."),
			"refresh": configkey.Duration(maxRefreshInterval).Bind(&s.Refresh, configkey.TuningOnly,
				"How often a changed file is read again, or cached rows are dropped (default: never)."),
		}
	},
	Needs:   []string{"key", "into"}, // the required keys
	Example: "{file: users.csv, csv: true, key: .id, match: .user, into: account}",
	Check:   checkLookup,
}.Type()

func checkLookup(d *configkey.Decoder, n configkey.Node, s *lookup.Spec) error {
	s.Match = cmp.Or(s.Match, s.Key)
	keyNodes := configkey.KeyNodes(n)
	sources := slices.DeleteFunc([]string{"file", "postgres", "sqlite"}, func(key string) bool { return keyNodes[key] == nil })
	switch {
	case len(sources) != 1:
		return d.Errorf(n, "lookup needs exactly one of file, postgres and sqlite")
	case strings.Contains(s.File, "://"):
		return d.Errorf(keyNodes["file"], "the file of a lookup must be local: download it first")
	case s.CSV && s.File == "":
		return d.Errorf(keyNodes["csv"], "lookup has csv, which is valid only with file")
	case s.File == "" && d.ShouldValidate() && s.Column() == "":
		return d.Errorf(keyNodes["key"], "the key of a table must be one column, as in .id: compute others in a view")
	case strings.HasPrefix(s.Into, "."):
		return d.Errorf(keyNodes["into"], "into is the name of a field, not a filter: leave out the dot")
	}
	return nil
}

// lookupProcessor is the lineProcessor of the lookup step. The worker that its methods take is not a program, but the
// loop that feeds a batch of records to the step, line by line, and buffers the outputs.
//
// For a database the worker makes two passes over a batch: the first collects the keys of all lines for a single query,
// and the second adds the rows to the lines.
type lookupProcessor struct {
	table           lookup.Table
	matchFilter     *jq.Machine // runs the jq filter of the `match` setting, which gives a line's key
	rowObjectPrefix string      // `{"FIELD":`, where FIELD is the `into` setting

	// State of the current batch.
	batchKeys      map[string]bool // the keys found by the first pass; nil if the table is a file
	rows           lookup.Rows
	missingHasEdge bool // lines without a row go to portMissing

	keyBuf, rowObjectBuf []byte // reused across lines
}

// SetSource sets where the filter's $meta and input_filename get their values.
func (p *lookupProcessor) SetSource(s jq.LineSource) { p.matchFilter.SetSource(s) }

// prefetchRows fetches the rows for w's entire batch. A database is therefore queried only once, and all lines of a block
// see the same version of a file.
func (p *lookupProcessor) prefetchRows(ctx context.Context, w *worker) (err error) {
	p.missingHasEdge = w.batch.HasEdge(portMissing)
	if w.cfg.Lookup.File == "" {
		p.batchKeys = make(map[string]bool)
		if err := w.collectBatchKeys(ctx); err != nil {
			return err
		}
	}
	p.rows, err = p.table.Find(ctx, slices.Sorted(maps.Keys(p.batchKeys)))
	return err
}

func (p *lookupProcessor) processLine(ctx context.Context, w *worker, line []byte) error {
	if err := p.matchFilter.Load(line); err != nil {
		return err
	}
	row, err := p.findRow(ctx, w.collectingKeys)
	switch {
	case err != nil:
		return fmt.Errorf("match %s: %w", w.cfg.Lookup.Match, err)
	case w.collectingKeys:
		return nil
	case row == "" && p.missingHasEdge && w.isWholeFile:
		// outputs[0] is the buffer of portMissing. A record that is an entire file goes there as one line.
		w.extendOutput(&w.outputs[0], append(append(w.outputs[0].text, jsonl.ToSingleLine(line)...), '\n'), 1)
		return nil
	case row == "" && p.missingHasEdge:
		w.passThrough(&w.outputs[0], line)
		return nil
	}
	p.rowObjectBuf = append(p.rowObjectBuf[:0], p.rowObjectPrefix...)
	if row != "" && p.rows.Type != nil {
		p.rowObjectBuf = p.rows.Type.AppendMarked(p.rowObjectBuf, []byte(row), w.markerOfOutputs())
	} else {
		p.rowObjectBuf = append(p.rowObjectBuf, cmp.Or(row, "null")...)
	}
	p.rowObjectBuf = append(p.rowObjectBuf, '}')
	// rowObjectBuf holds {"FIELD":ROW}. Merge that object into the line, and append the result to the output.
	text, err := p.matchFilter.AppendMerged(w.defaultOutput.text, p.rowObjectBuf)
	if err != nil {
		return err
	}
	return w.extendDefaultOutput(text)
}

// markerOfOutputs returns the marker for the typed values that a step adds to the lines of the current record.
func (w *worker) markerOfOutputs() docbuffer.Marker {
	if w.addedMarker == nil && !w.record.Buffers.HasTypedValues() {
		marker := docbuffer.NewMarker(xxh3.HashSeed(w.record.Body, w.record.ID.Gen))
		w.addedMarker = docbuffer.NewSet(marker.Buffer())
	}
	return cmp.Or(w.addedMarker, w.record.Buffers).Marker(0)
}

// findRow returns the row that matches the loaded line, or "" if there is none. While collectingKeys is set, it only
// records the line's key.
func (p *lookupProcessor) findRow(ctx context.Context, collectingKeys bool) (string, error) {
	values, err := p.matchFilter.Run(ctx, 0) // 0 is the index of the only compiled filter
	if err != nil || len(values) == 0 {
		return "", err
	}
	if len(values) > 1 {
		return "", fmt.Errorf("it has %d values, and a line can match one row", len(values))
	}
	key, ok := lookup.AppendKey(p.keyBuf[:0], values[0])
	p.keyBuf = key
	switch {
	case !ok:
		return "", nil
	case p.batchKeys == nil || p.batchKeys[string(key)]:
		return p.rows.Match(values[0], key), nil
	case collectingKeys:
		p.batchKeys[string(key)] = true
		return "", nil
	}
	// The second pass computed a key that the first did not, so the filter is not deterministic.
	return "", errors.New("it returns a different value each time")
}
