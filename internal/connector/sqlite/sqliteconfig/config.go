// Package sqliteconfig declares the keys and traits of the sqlite sink, and of a lookup in SQLite.
// It needs no client library. Package sqlite has the driver.
package sqliteconfig

import (
	"context"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

// Driver is the part of the connector that needs the client library for SQLite.
type Driver interface {
	OpenSink(*SinkSettings, connector.SinkEnv) (stream.Sink, error)
	// OpenLookup returns a table of the database at path that is searched by column.
	OpenLookup(path, table, column string) (connector.LookupTable, error)
	// CountRows counts up to limit rows of a table of the database at path, if that exists. It creates nothing.
	CountRows(ctx context.Context, path, table string, limit int64) (int64, error)
}

// Slot holds the Driver.
var Slot = connector.DriverSlot[Driver]{Kind: "sqlite"}

// SinkSettings is the configuration of a sqlite sink in a pipeline file.
type SinkSettings struct {
	File string // path of the database; {node} is replaced by the node's ID
	table.Settings
}

// configKeys declares the sink's keys in the pipeline file: those that all SQL sinks have, and "file". An edit of "file"
// sends the output to another place, which ChangesLocation declares.
func (s *SinkSettings) configKeys() configkey.Set {
	// A table's name may have only 1 dot-separated part, so it cannot include a schema.
	return s.Keys(1).With(configkey.Set{"file": configkey.Path.Bind(&s.File,
		configkey.ChangesLocation, "The path of the database file.")})
}

// SinkKind defines the sqlite sink, which inserts each line as a row of a table.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "sqlite",
	Doc:  "Inserts each line as a row in SQLite.",
	Type: configkey.Object[SinkSettings]{
		Keys:    (*SinkSettings).configKeys,
		Needs:   []string{"file", "table"}, // the required keys
		Example: "{file: out.db, table: lines}",
		Check:   func(d *configkey.Decoder, n configkey.Node, s *SinkSettings) error { return s.DecodeUpsert(d, n) },
	}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		traits := s.Traits()
		traits.Database, traits.Shown = s.File, s.File
		return traits
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenSink),
}

// LookupSettings is the configuration of the SQLite table that a lookup step reads.
type LookupSettings struct {
	File  string // path as written in the pipeline file
	Table string
}

// LookupType decodes LookupSettings from a pipeline file. Both settings are marked ChangesResults: editing them gives
// later lines different results, but leaves stored positions and state valid.
var LookupType = configkey.Object[LookupSettings]{
	Keys: func(s *LookupSettings) configkey.Set {
		return configkey.Set{
			"file":  configkey.ExpandedText.Bind(&s.File, configkey.ChangesResults, "The path of the database file."),
			"table": configkey.Text.Bind(&s.Table, configkey.ChangesResults, "The table or view."),
		}
	},
	Needs:   []string{"file", "table"}, // the required keys
	Example: "{file: users.db, table: users}",
}.Type()
