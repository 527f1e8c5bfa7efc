// Package postgresconfig declares the keys and traits of the postgres tap and sink, and of a lookup in Postgres.
// It needs no client library. Package postgres has the driver.
package postgresconfig

import (
	"context"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

// Driver is the part of the connector that needs the client library for Postgres.
type Driver interface {
	OpenTap(*TapSettings, connector.TapEnv) (stream.Tap, error)
	OpenSink(*SinkSettings, connector.SinkEnv) (stream.Sink, error)
	// OpenLookup returns a table that is searched by column. fields are the columns that a function may get.
	OpenLookup(s *LookupSettings, column string, marksTypes bool) (connector.LookupTable, error)
	// DigestRows returns a text that changes with the rows of a lookup's table, but not with their order.
	DigestRows(context.Context, *LookupSettings) (string, error)
	// CountRows counts up to limit rows of the table that a sink would write, if that exists. It creates nothing.
	CountRows(ctx context.Context, url, table string, limit int64) (int64, error)
}

// Slot holds the Driver.
var Slot = connector.DriverSlot[Driver]{Kind: "postgres"}

// maxPollInterval is the largest value of the key "poll", which is the time between two checks for new rows.
const maxPollInterval = 24 * time.Hour

// urlConfigKey declares the key "url" of a pipeline file. editEffect states what happens to the stored progress of a
// pipeline if the user edits the URL between two runs.
func urlConfigKey(dst *connector.URL, editEffect configkey.EditEffect) configkey.Key {
	return connector.URLType("postgres", "postgresql").Bind(dst, editEffect, "The database, as in postgres://USER:${PASSWORD}@HOST/DB.")
}

// TapSettings is the configuration of a postgres tap in a pipeline file. Exactly one of Table and Query is set.
type TapSettings struct {
	URL    connector.URL
	Table  string        `json:",omitempty"` // NAME or SCHEMA.NAME
	Cursor []string      `json:",omitempty"` // columns in whose order Table is read; nil means its primary key
	Poll   time.Duration `json:",omitempty"` // interval between checks for new rows of Table; 0 means read it once
	Query  string        `json:",omitempty"` // with its variables already substituted as SQL strings
}

// noCursor is the only element of TapSettings.Cursor for `cursor: none`. No column can have this name.
const noCursor = "\x00"

func (s *TapSettings) HasCursorNone() bool { return slices.Equal(s.Cursor, []string{noCursor}) }

func (s *TapSettings) configKeys() configkey.Set {
	return configkey.Set{
		"url": urlConfigKey(&s.URL, configkey.ResetsPosition),
		"table": configkey.NewType(configkey.TextSchema, decodeTableName).Bind(&s.Table, configkey.ChangesLocation,
			"The table or view, as NAME or SCHEMA.NAME."),
		"cursor": configkey.NewType(configkey.TextOrListSchema, decodeCursor).Bind(&s.Cursor,
			configkey.ResetsPosition, "The columns whose values grow with each new or changed row, or none to read everything in each run."),
		"poll": configkey.Duration(maxPollInterval).Bind(&s.Poll, configkey.TuningOnly,
			"How often to poll for new rows, as in 5s (default: the tap reads the table once and ends)."),
		"query": configkey.NewType(configkey.TextSchema, decodeQuery).Bind(&s.Query, configkey.ResetsPosition,
			"A SELECT that is read once, in place of a table."),
	}
}

// TapKind defines the postgres tap, which reads a table or a query.
//
// After a crash, a table's rows get the same record IDs as before, even if they have changed, because the tap replays them
// from a journal in the node's data directory.
var TapKind = connector.Tap[*TapSettings]{
	Name: "postgres",
	Doc:  "Reads rows of Postgres as JSON objects.",
	// Needs lists the required keys.
	Type: configkey.Object[TapSettings]{Keys: (*TapSettings).configKeys, Needs: []string{"url"}, Check: validateTapSettings}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		// The tap is unbounded if it polls, and it can resume from a stored position. Remote says that its input is on a server
		// that all nodes can reach.
		t := connector.TapTraits{Endless: s.Poll > 0, Resumes: true, StableIDs: true, Ordered: true, Remote: true, HasTypes: true}
		switch { // The first run uses up a query, so a second run would read nothing. Spent is the message that tells the user so.
		case s.HasCursorNone():
			t.IsSnapshot, t.Spent = true, "has cursor: none, for which each run must start over: let cron start weir run instead"
		case s.Query != "":
			t.Spent = "reads its query only once: make a view of it, and read that by table and cursor"
		default:
			t.Rereadable = s.Poll == 0 // checkRowCount notices a row that would come twice.
			t.LacksCursor = s.Poll == 0 && s.Cursor == nil
		}
		return t
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenTap),
}

// validateTapSettings rejects missing keys, and keys that cannot be combined.
func validateTapSettings(d *configkey.Decoder, n configkey.Node, t *TapSettings) error {
	switch present := configkey.KeyNodes(n); {
	case t.URL == "" || t.Table == "" && t.Query == "":
		return d.Errorf(n, "postgres needs url, and table or query, as in {url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: orders}")
	case t.Table != "" && t.Query != "":
		return d.Errorf(present["query"], "postgres has table and query: remove one of them")
	case t.HasCursorNone() && t.Poll > 0:
		return d.Errorf(present["poll"], "postgres has poll, which needs a cursor other than none: name the columns that grow, or remove poll")
	case t.Query != "" && t.Cursor != nil && !t.HasCursorNone():
		return d.Errorf(present["cursor"], "postgres has cursor, which is valid only with table: make a view of the query, and name that as the table")
	case t.Query != "" && t.Poll > 0:
		return d.Errorf(present["poll"], "postgres has poll, which is valid only with table: make a view of the query, and name that as the table")
	}
	return nil
}

// decodeTableName decodes NAME or SCHEMA.NAME. The tap never creates the table, so each part may contain any
// character except a dot.
func decodeTableName(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	s, err := d.Text(n, "table")
	parts := strings.Split(s, ".")
	if err == nil && (len(parts) > 2 || slices.ContainsFunc(parts, func(p string) bool { return p == "" || len(p) > table.MaxNameBytes })) {
		err = d.Errorf(n, "table is %q: write it as NAME or SCHEMA.NAME, each of %d bytes at most", configkey.Truncate(s), table.MaxNameBytes)
	}
	return s, err
}

// decodeCursor decodes the key "cursor", which is none, a column name or a list of distinct column names.
func decodeCursor(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	if _, isScalar := configkey.Scalar(n); isScalar {
		name, err := d.Text(n, "cursor")
		if name == "none" {
			name = noCursor
		}
		return []string{name}, err
	}
	var previous []string
	return configkey.DecodeList(d, n, "cursor", "[updated_at, id]", func(v configkey.Node) (string, error) {
		name, err := d.Text(v, "a column of cursor")
		if err == nil && slices.Contains(previous, name) {
			err = d.Errorf(v, "cursor has %s twice", configkey.Truncate(name))
		}
		previous = append(previous, name)
		return name, err
	})
}

// SinkSettings is the configuration of a postgres sink in a pipeline file.
type SinkSettings struct {
	URL connector.URL
	table.Settings
}

func (s *SinkSettings) configKeys() configkey.Set {
	// The table name may have 2 parts, SCHEMA.NAME.
	return s.Keys(2).With(configkey.Set{"url": urlConfigKey(&s.URL, configkey.ChangesLocation)})
}

// SinkKind defines the postgres sink, which inserts each line as a row of a table.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "postgres",
	Doc:  "Inserts each line as a row in Postgres.",
	Type: configkey.Object[SinkSettings]{
		Keys:    (*SinkSettings).configKeys,
		Needs:   []string{"url", "table"},
		Example: "{url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: lines}",
		Check:   func(d *configkey.Decoder, n configkey.Node, s *SinkSettings) error { return s.DecodeUpsert(d, n) },
	}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits { return s.Traits() },
	Open:   connector.ViaDriver(&Slot, Driver.OpenSink),
}

// LookupSettings is the configuration of the Postgres table that a lookup step reads.
type LookupSettings struct {
	URL   connector.URL
	Table string // NAME or SCHEMA.NAME
}

// LookupType decodes LookupSettings from a pipeline file.
var LookupType = configkey.Object[LookupSettings]{
	Keys: func(s *LookupSettings) configkey.Set {
		return configkey.Set{
			"url": urlConfigKey(&s.URL, configkey.ChangesResults),
			"table": configkey.NewType(configkey.TextSchema, decodeTableName).Bind(&s.Table, configkey.ChangesResults,
				"The table or view, as NAME or SCHEMA.NAME."),
		}
	},
	Needs:   []string{"url", "table"}, // the required keys
	Example: "{url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: users}",
}.Type()
