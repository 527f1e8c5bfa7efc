package sqlite

import (
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/table"
	"weir/stream"
)

// SinkSettings is a table of a database that is a file.
type SinkSettings struct {
	File  string // path; {node} in it stands for the node's ID
	Table string

	Columns map[string]string `json:",omitempty"` // as of Postgres
	Upsert  []string          `json:",omitempty"`
}

func (s *SinkSettings) keys() keys.Set {
	return table.ConfigKeys(&s.Table, 1, &s.Columns).With(keys.Set{"file": keys.Path.Bind(&s.File, keys.ChangesLocation, "The path of the database file.")})
}

// SinkKind fills a table.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "sqlite",
	Doc:  "Inserts each line as a row in SQLite.",
	Type: keys.Object[SinkSettings]{
		Keys:    (*SinkSettings).keys,
		Needs:   []string{"file", "table"},
		Example: "{file: out.db, table: lines}",
		Check: func(d *keys.Decoder, n keys.Node, s *SinkSettings) (err error) {
			s.Upsert, err = table.DecodeUpsert(d, n, s.Columns)
			return err
		},
	}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Stores: connector.StoresRows, Upserts: len(s.Upsert) > 0, Database: s.File, Shown: s.File}
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		cfg := table.NewConfig(s.Table, s.Columns, s.Upsert, env)
		return table.WarnOfNullColumns(NewSink(env.ExpandNode(s.File), cfg), cfg.Columns, env.Log), nil
	},
}
