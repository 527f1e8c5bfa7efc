package sqlite

import (
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

// SinkSettings is the configuration of a sqlite sink in a pipeline file.
type SinkSettings struct {
	File  string // path of the database; {node} is replaced by the node's ID
	Table string

	// Columns maps each column to where its value comes from: "body" for the entire line, "header:NAME" for a header of the
	// record, or "json:FIELD" for a field of the line. If it is empty, the line goes into a column named "body".
	Columns map[string]string `json:",omitempty"`
	// Upsert lists the Columns that identify a row. If it is set, a line updates the row that has the same values in them.
	Upsert []string `json:",omitempty"`
}

// configKeys declares the sink's keys in the pipeline file: those that all SQL sinks have, and "file". An edit of "file"
// sends the output to another place, which ChangesLocation declares.
func (s *SinkSettings) configKeys() configkey.Set {
	// A table's name may have only 1 dot-separated part, so it cannot include a schema.
	return table.ConfigKeys(&s.Table, 1, &s.Columns).With(configkey.Set{"file": configkey.Path.Bind(&s.File,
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
		Check: func(d *configkey.Decoder, n configkey.Node, s *SinkSettings) (err error) {
			s.Upsert, err = table.DecodeUpsert(d, n, s.Columns)
			return err
		},
	}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		// A redelivered line is never stored twice, because the table has a unique index: on the Upsert columns, or else on
		// the record's ID and the line's index. Shown is how a run's summary names the destination.
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Stores: connector.StoresRows,
			Upserts: len(s.Upsert) > 0, Columns: s.Columns, Database: s.File, Shown: s.File}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		cfg := table.NewConfig(s.Table, s.Columns, s.Upsert, env)
		// The wrapper warns of a column that is always NULL, since the name of its header or field is probably misspelled.
		return table.WarnOfNullColumns(NewSink(env.ExpandNode(s.File), cfg), cfg.Columns, env.Log), nil
	},
}
