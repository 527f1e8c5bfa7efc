package postgres

import (
	"path/filepath"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/table"
	"weir/stream"
)

// Driver implements postgresconfig.Driver.
type Driver struct{}

// OpenTap implements postgresconfig.Driver.
func (Driver) OpenTap(s *postgresconfig.TapSettings, env connector.TapEnv) (stream.Tap, error) {
	cfg := Config{
		URL: string(s.URL), Table: s.Table, Cursor: s.Cursor, Poll: s.Poll, Query: s.Query, text: env.Text,
		Block: env.Text.Block, BlockBytes: env.Text.BlockBytes, RecordMax: env.Text.RecordMax, Dir: env.DataDir, Log: env.Log,
		IsSnapshot: s.HasCursorNone(), Harm: env.Harm,
	}
	if env.Counted.ForEver {
		cfg.TotalRole = strings.TrimSuffix(env.Counted.By, "-total") // the name of an aggregate as the user wrote it
	}
	if env.DataDir != "" {
		cfg.JournalDir = filepath.Join(env.DataDir, connector.PostgresJournals.Name, env.Pipeline, env.Role)
	}
	return NewTap(cfg)
}

// OpenSink implements postgresconfig.Driver.
func (Driver) OpenSink(s *postgresconfig.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	cfg := s.Config(env)
	sink, err := NewSink(string(s.URL), cfg)
	return table.WarnOfNullColumns(sink, cfg.Columns, env.Log), err
}
