package postgres

import (
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

// pollMax is the longest time between two looks at a table.
const pollMax = 24 * time.Hour

func urlKey(to *connector.URL, edit keys.EditEffect) keys.Key {
	return connector.URLType("postgres", "postgresql").Bind(to, edit, "The database, as in postgres://USER:${PASSWORD}@HOST/DB.")
}

// TapSettings reads rows of Postgres. Either Table or Query is set.
type TapSettings struct {
	URL    connector.URL
	Table  string        `json:",omitempty"` // NAME or SCHEMA.NAME
	Cursor []string      `json:",omitempty"` // the columns by which Table is read; nil: its primary key
	Poll   time.Duration `json:",omitempty"` // between two looks for new rows of Table; 0: one pass
	Query  string        `json:",omitempty"` // with its variables put in as strings
}

func (s *TapSettings) keys() keys.Set {
	return keys.Set{
		"url":    urlKey(&s.URL, keys.ResetsPosition),
		"table":  keys.NewType(keys.TextSchema, readRelation).Bind(&s.Table, keys.ChangesLocation, "The table or view, as NAME or SCHEMA.NAME."),
		"cursor": keys.NewType(keys.TextOrListSchema, readCursor).Bind(&s.Cursor, keys.ResetsPosition, "The columns whose values grow with each new or changed row (default: the primary key)."),
		"poll":   keys.Duration(pollMax).Bind(&s.Poll, keys.TuningOnly, "How often to poll for new rows, as in 5s (default: the tap reads the table once and ends)."),
		"query":  keys.NewType(keys.TextSchema, readQuery).Bind(&s.Query, keys.ResetsPosition, "A SELECT that is read once, in place of a table."),
	}
}

// TapKind reads a table or a query. It is not Rereadable, since nothing tells whether rows have changed. The IDs of a table's rows
// are stable as long as the node keeps its data directory.
var TapKind = connector.Tap[*TapSettings]{
	Name: "postgres",
	Doc:  "Reads rows of Postgres as JSON objects.",
	Type: keys.Object[TapSettings]{Keys: (*TapSettings).keys, Needs: []string{"url"}, Check: checkTap}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		t := connector.TapTraits{Endless: s.Poll > 0, Resumes: true, StableIDs: true, Ordered: true, Remote: true}
		if s.Query != "" {
			t.Spent = "reads its query only once: make a view of it, and read that by table and cursor"
		}
		return t
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		cfg := Config{
			URL: string(s.URL), Table: s.Table, Cursor: s.Cursor, Poll: s.Poll, Query: s.Query,
			Block: env.Text.Block, BlockBytes: env.Text.BlockBytes, RecordMax: env.Text.RecordMax, Dir: env.DataDir, Log: env.Log,
		}
		if env.DataDir != "" {
			cfg.JournalDir = filepath.Join(env.DataDir, "postgres", env.Pipeline, env.Role)
		}
		return NewTap(cfg)
	},
}

func checkTap(d *keys.Decoder, n keys.Node, t *TapSettings) error {
	switch seen := keys.KeyNodes(n); {
	case t.URL == "" || t.Table == "" && t.Query == "":
		return d.Errorf(n, "postgres needs url, and table or query, as in {url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: orders}")
	case t.Table != "" && t.Query != "":
		return d.Errorf(seen["query"], "postgres has table and query: leave one out")
	case t.Query != "" && t.Cursor != nil:
		return d.Errorf(seen["cursor"], "postgres has cursor, which goes with table: make a view of the query, and name that as the table")
	case t.Query != "" && t.Poll > 0:
		return d.Errorf(seen["poll"], "postgres has poll, which goes with table: make a view of the query, and name that as the table")
	}
	return nil
}

// readRelation reads the name of a table that exists, which may have any characters but a dot.
func readRelation(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	s, err := d.Text(n, "table")
	parts := strings.Split(s, ".")
	if err == nil && (len(parts) > 2 || slices.ContainsFunc(parts, func(p string) bool { return p == "" || len(p) > table.MaxNameBytes })) {
		err = d.Errorf(n, "table is %q: write it as NAME or SCHEMA.NAME, each of %d bytes at most", keys.Truncate(s), table.MaxNameBytes)
	}
	return s, err
}

// readCursor reads the name of a column, or a list of them.
func readCursor(d *keys.Decoder, n keys.Node, _ string) ([]string, error) {
	if _, one := keys.Scalar(n); one {
		name, err := d.Text(n, "cursor")
		return []string{name}, err
	}
	var before []string
	return keys.DecodeList(d, n, "cursor", "[updated_at, id]", func(v keys.Node) (string, error) {
		name, err := d.Text(v, "a column of cursor")
		if err == nil && slices.Contains(before, name) {
			err = d.Errorf(v, "cursor has %s twice", keys.Truncate(name))
		}
		before = append(before, name)
		return name, err
	})
}

// SinkSettings is a table that a sink fills.
type SinkSettings struct {
	URL   connector.URL
	Table string // or SCHEMA.TABLE

	Columns map[string]string `json:",omitempty"` // what each column has, as in the file: body, header:NAME or json:FIELD; none = one column named body
	Upsert  []string          `json:",omitempty"` // the Columns that are its unique key: a line updates the row of its key
}

func (s *SinkSettings) keys() keys.Set {
	return table.ConfigKeys(&s.Table, 2, &s.Columns).With(keys.Set{"url": urlKey(&s.URL, keys.ChangesLocation)})
}

// SinkKind fills a table.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "postgres",
	Doc:  "Inserts each line as a row in Postgres.",
	Type: keys.Object[SinkSettings]{
		Keys:    (*SinkSettings).keys,
		Needs:   []string{"url", "table"},
		Example: "{url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: lines}",
		Check: func(d *keys.Decoder, n keys.Node, s *SinkSettings) (err error) {
			s.Upsert, err = table.DecodeUpsert(d, n, s.Columns)
			return err
		},
	}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Stores: connector.StoresRows, Upserts: len(s.Upsert) > 0}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		cfg := table.NewConfig(s.Table, s.Columns, s.Upsert, env)
		sink, err := NewSink(string(s.URL), cfg)
		return table.WarnOfNullColumns(sink, cfg.Columns, env.Log), err
	},
}
