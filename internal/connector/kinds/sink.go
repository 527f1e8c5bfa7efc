package kinds

import (
	"weir/internal/base/cron"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/http"
	"weir/internal/connector/kafka"
	"weir/internal/connector/postgres"
	"weir/internal/connector/redis"
	"weir/internal/connector/s3"
	"weir/internal/connector/sqlite"
	"weir/stream"
)

// Sink is where records end: exactly one field is set, but for the options of a kind. Its JSON is part of the
// program hash.
type Sink struct {
	File   string           `json:",omitempty"` // path; {node} in it stands for the node's ID; .gz and .zst are packed
	Append bool             `json:",omitempty"` // of File: what it held before a run stays
	Header string           `json:",omitempty"` // of File or S3: the first line of each file or object
	Rotate connector.Rotate `json:",omitzero"`  // of File or S3, which has {date} or {n} then

	Directory string `json:",omitempty"` // path: each record is a file there; {node} in it stands for the node's ID
	Name      string `json:",omitempty"` // of Directory: how the files are called, see CheckFileName

	Stdout  bool `json:",omitempty"`
	Discard bool `json:",omitempty"`
	Result  bool `json:",omitempty"` // the results of jobs

	Postgres *postgres.SinkSettings `json:",omitempty"`
	SQLite   *sqlite.SinkSettings   `json:",omitempty"`
	Redis    *redis.SinkSettings    `json:",omitempty"`
	HTTP     *http.Endpoint         `json:",omitempty"`
	S3       *s3.SinkSettings       `json:",omitempty"`
	Kafka    *kafka.SinkSettings    `json:",omitempty"`
	Exec     []string               `json:",omitempty"` // a program that is run for each batch, as a role's
	Sh       string                 `json:",omitempty"`

	Other others `json:",omitempty"` // a kind without a field; only a pipeline file sets it

	Time         string             `json:",omitempty"` // of File, S3 or Kafka: the path of the field that gives the date in the name
	Zone         string             `json:",omitempty"` // of the same: the time zone of that date
	CSV          bool               `json:",omitempty"` // of File, S3 or Stdout
	Columns      []connector.Column `json:",omitempty"` // of a File or S3 that is Parquet
	Hive         bool               `json:",omitempty"` // of File or S3: the files lack the columns of key=value directories
	KeepFormulas bool               `json:",omitempty"` // of CSV: no cell is guarded against spreadsheets
	// ByLine has no effect but on the program hash. Releases before 0.4.0 take the name of such a sink for plain text.
	ByLine bool `json:",omitempty"`
}

// Series returns how the files of the sink follow each other.
func (s *Sink) Series() series.Series {
	if s.S3 != nil {
		return series.Series{} // It has no files.
	}
	return s.options().Series(s.File)
}

func (s *Sink) options() connector.SinkOptions {
	return connector.SinkOptions{
		Append: s.Append, Header: s.Header, Rotate: s.Rotate, Name: s.Name, Time: s.Time, Zone: s.Zone, CSV: s.CSV,
		KeepFormulas: s.KeepFormulas, Columns: s.Columns, Hive: s.Hive,
	}
}

type (
	// A SinkRow is a row of Sinks.
	SinkRow   = row[Sink, connector.SinkOptions, connector.SinkTraits, connector.SinkEnv, stream.Sink]
	sinkTable = table[Sink, connector.SinkOptions, connector.SinkTraits, connector.SinkEnv, stream.Sink]
)

// NewSinkRow makes a row of Sinks.
func NewSinkRow[S any](k connector.Sink[S], field func(*Sink) *S) SinkRow {
	return newRow(k, field, func(s *Sink) *others { return &s.Other })
}

// SinkType is the value of the key sink.
func SinkType() keys.Type[*Sink] {
	return keys.NewType(Sinks.schema(new(connector.SinkOptions).Keys()), func(d *keys.Decoder, n keys.Node, key string) (*Sink, error) {
		var s Sink
		var o connector.SinkOptions
		err := Sinks.read(d, n, key, &s, &o, o.Keys(), "sink-grace")
		s.Append = o.Append
		s.Header = o.Header
		s.Rotate = o.Rotate
		s.Name = o.Name
		s.Time = o.Time
		s.Zone = o.Zone
		s.CSV = o.CSV
		s.KeepFormulas = o.KeepFormulas
		s.Columns = o.Columns
		s.Hive = o.Hive
		if err == nil {
			err = o.CheckFormulas(d, n)
		}
		s.ByLine = err == nil && SinkTraits(&s).ByLine
		return &s, err
	})
}

// SinkTraits returns the traits of a sink. It returns none for nil.
func SinkTraits(s *Sink) (none connector.SinkTraits) {
	if r := Sinks.find(s); r != nil {
		return r.traits(s, s.options())
	}
	return none
}

// OpenSink opens a sink.
func OpenSink(s *Sink, env connector.SinkEnv) (stream.Sink, error) {
	if _, err := cron.LoadZone(s.Zone); err != nil { // A program in Go may have set it.
		return nil, &stream.ConfigError{Err: err}
	}
	env.SinkOptions = s.options()
	return Sinks.open(s, "sink", env)
}
