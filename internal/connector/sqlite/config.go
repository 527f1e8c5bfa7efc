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

	// Columns maps each column to its source: body, header:NAME or json:FIELD. If it is empty, there is a single column
	// named body.
	Columns map[string]string `json:",omitempty"`
	// Upsert lists the Columns that form the table's unique key. A line then updates the row that has its key.
	Upsert []string `json:",omitempty"`
}

func (s *SinkSettings) configKeys() configkey.Set {
	// The keys that all SQL sinks have, plus "file". The argument 1 is how many dot-separated parts a table's name may have,
	// so it cannot include a schema. ChangesLocation says that an edit of the key sends the output to another place.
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
		// The table's unique key keeps the sink from storing a record twice. Shown is the destination in a run's summary.
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Stores: connector.StoresRows,
			Upserts: len(s.Upsert) > 0, Database: s.File, Shown: s.File}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		cfg := table.NewConfig(s.Table, s.Columns, s.Upsert, env)
		// The wrapper warns of a column that is always NULL, since its source is probably misspelled.
		return table.WarnOfNullColumns(NewSink(env.ExpandNode(s.File), cfg), cfg.Columns, env.Log), nil
	},
}
