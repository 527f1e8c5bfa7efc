package sqlite

import (
	"weir/internal/connector"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/connector/table"
	"weir/stream"
)

// Driver implements sqliteconfig.Driver.
type Driver struct{}

// OpenSink implements sqliteconfig.Driver.
func (Driver) OpenSink(s *sqliteconfig.SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
	cfg := s.Config(env)
	// The wrapper warns of a column that is always NULL, since the name of its header or field is probably misspelled.
	return table.WarnOfNullColumns(NewSink(env.ExpandNode(s.File), cfg), cfg.Columns, env.Log), nil
}
