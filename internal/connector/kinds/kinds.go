// Package kinds is the registry of all kinds of taps and sinks. It parses the keys "tap" and "sink" of a role in a
// pipeline file, returns the traits of the chosen kind, and opens the tap or sink.
package kinds

import (
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/jobs"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/program"
	"weir/internal/connector/redis/redisconfig"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/connector/stdio"
)

// Taps registers every kind of tap, in the order in which error messages list them.
//
// The settings of a tap are parsed into the struct Tap, in which each of these kinds has a field. The function in each
// row returns a pointer to that field. A new kind needs no field: pass nil instead of a function, and its settings go to
// the general-purpose field Tap.Other.
//
// Each row also declares what the kind keeps in its node's data directory, even if that is nothing, and what
// an update does with it.
var Taps = tapRegistry{
	NewTapRow(file.TapKind, func(t *Tap) *string { return &t.File }).keeps(fileTapDirs...).updates(connector.InputCompared),
	NewTapRow(file.GlobTapKind, func(t *Tap) *[]string { return &t.Glob }).keeps(fileTapDirs...).updates(connector.InputCompared),
	NewTapRow(file.DirectoryTapKind, func(t *Tap) *[]string { return &t.Glob }).keeps(fileTapDirs...).updates(connector.InputCompared), // stores its patterns in the same field as the glob tap
	NewTapRow(stdio.StdinKind, func(t *Tap) *bool { return &t.Stdin }).keeps().updates(connector.InputRepeated),
	NewTapRow(generate.TapKind, func(t *Tap) **generate.TapSettings { return &t.Generate }).keeps().updates(connector.InputGenerated),
	NewTapRow(http.TapKind, func(t *Tap) **http.TapSettings { return &t.HTTP }).keeps().updates(connector.InputStreamed),
	NewTapRow(redisconfig.TapKind, func(t *Tap) **redisconfig.TapSettings { return &t.Redis }).keeps().updates(connector.InputStreamed),
	NewTapRow(s3config.TapKind, func(t *Tap) **s3config.TapSettings { return &t.S3 }).keeps(fileTapDirs...).updates(connector.InputCompared),
	NewTapRow(kafkaconfig.TapKind, func(t *Tap) **kafkaconfig.TapSettings { return &t.Kafka }).keeps().updates(connector.InputStreamed),
	NewTapRow(postgresconfig.TapKind, func(t *Tap) **postgresconfig.TapSettings { return &t.Postgres }).keeps(connector.PostgresJournals).updates(connector.InputContinued),
	NewTapRow(program.ExecTapKind, func(t *Tap) *[]string { return &t.Exec }).keeps().updates(connector.InputRepeated),
	NewTapRow(program.ShTapKind, func(t *Tap) *string { return &t.Sh }).keeps().updates(connector.InputRepeated),
	NewTapRow(stdio.PutKind, func(t *Tap) *bool { return &t.Put }).keeps().updates(connector.InputStreamed), // the lines that "weir put" sends
	NewTapRow(jobs.TapKind, func(t *Tap) **jobs.TapSettings { return &t.Jobs }).keeps().updates(connector.InputStreamed),
}

// Sinks registers every kind of sink, in the same manner as Taps.
var Sinks = sinkRegistry{
	NewSinkRow(file.SinkKind, func(s *Sink) *string { return &s.File }).keeps().updates(connector.OutputRewritten),
	NewSinkRow(file.DirectorySinkKind, func(s *Sink) *string { return &s.Directory }).keeps(namingSinkDirs...).updates(connector.OutputNamed),
	NewSinkRow(stdio.StdoutKind, func(s *Sink) *bool { return &s.Stdout }).keeps().updates(connector.OutputPrinted),
	NewSinkRow(stdio.DiscardKind, func(s *Sink) *bool { return &s.Discard }).keeps().updates(connector.OutputDiscarded),
	NewSinkRow(jobs.SinkKind, func(s *Sink) *bool { return &s.Result }).keeps().updates(connector.OutputSent), // stores the result of a job
	NewSinkRow(postgresconfig.SinkKind, func(s *Sink) **postgresconfig.SinkSettings { return &s.Postgres }).keeps().updates(connector.OutputTabled),
	NewSinkRow(sqliteconfig.SinkKind, func(s *Sink) **sqliteconfig.SinkSettings { return &s.SQLite }).keeps().updates(connector.OutputTabled),
	NewSinkRow(redisconfig.SinkKind, func(s *Sink) **redisconfig.SinkSettings { return &s.Redis }).keeps().updates(connector.OutputSent),
	NewSinkRow(s3config.SinkKind, func(s *Sink) **s3config.SinkSettings { return &s.S3 }).keeps(objectSinkDirs...).updates(connector.OutputNamed),
	NewSinkRow(kafkaconfig.SinkKind, func(s *Sink) **kafkaconfig.SinkSettings { return &s.Kafka }).keeps().updates(connector.OutputSent),
	NewSinkRow(http.SinkKind, func(s *Sink) **http.Endpoint { return &s.HTTP }).keeps().updates(connector.OutputSent),
	NewSinkRow(program.ExecSinkKind, func(s *Sink) *[]string { return &s.Exec }).keeps().updates(connector.OutputSent),
	NewSinkRow(program.ShSinkKind, func(s *Sink) *string { return &s.Sh }).keeps().updates(connector.OutputSent),
}
