package kinds

import (
	"cmp"

	"weir/internal/base/cron"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file"
	"weir/internal/connector/file/perrecord"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/http"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/redis/redisconfig"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/sqlite/sqliteconfig"
	"weir/internal/connector/table"
	"weir/stream"
)

// Sink is the parsed configuration of a sink, the destination of a pipeline's records. Some fields select the kind of
// sink, such as File or Kafka. Exactly one of those is set, along with any options of that kind.
//
// Nodes check that they run the same role by comparing a hash of its settings, called the program hash. The JSON encoding
// of Sink is part of that hash.
type Sink struct {
	File   string           `json:",omitempty"` // a path; {node} is the node's ID; .gz and .zst files are compressed
	Append bool             `json:",omitempty"` // for File: preserve the content from before the run
	Header string           `json:",omitempty"` // for File or S3: the first line of each file or object
	Rotate connector.Rotate `json:",omitzero"`  // for File or S3, whose name must then contain {date} or {n}

	Directory string `json:",omitempty"` // a directory in which each record becomes a file; {node} is the node's ID
	Name      string `json:",omitempty"` // for Directory: the template for file names

	Stdout  bool `json:",omitempty"`
	Discard bool `json:",omitempty"`
	Result  bool `json:",omitempty"` // return records as the results of jobs

	Postgres *postgresconfig.SinkSettings `json:",omitempty"`
	SQLite   *sqliteconfig.SinkSettings   `json:",omitempty"`
	Redis    *redisconfig.SinkSettings    `json:",omitempty"`
	HTTP     *http.Endpoint               `json:",omitempty"`
	S3       *s3config.SinkSettings       `json:",omitempty"`
	Kafka    *kafkaconfig.SinkSettings    `json:",omitempty"`
	Exec     []string                     `json:",omitempty"` // a program to run for each batch, given as for a role
	Sh       string                       `json:",omitempty"` // like Exec, but a shell command

	Other settingsByKind `json:",omitempty"` // a kind without a field of its own; only a pipeline file can set it

	Time         string             `json:",omitempty"` // for File, S3 or Kafka: the JSON field whose time fills placeholders such as {date} in the name
	Zone         string             `json:",omitempty"` // the time zone for those placeholders
	CSV          bool               `json:",omitempty"` // for File, S3 or Stdout
	Columns      []connector.Column `json:",omitempty"` // for a File or S3 sink that writes Parquet
	Hive         bool               `json:",omitempty"` // for File or S3: omit the columns that key=value directories hold
	KeepFormulas bool               `json:",omitempty"` // for CSV: do not escape cells that spreadsheets treat as formulas
	InputTypes   bool               `json:",omitempty"` // for Parquet: take the column types from the taps upstream
	KeepsLines   bool               `json:",omitempty"` // for CSV: write a line that is no JSON object as it is
	Tabs         bool               `json:",omitempty"` // for CSV: separate cells by tabs
	// ByLine is set for a sink that chooses a file for each line, or encodes each line. It is part of the program hash, which
	// must equal the one that nodes of the previous release report.
	ByLine bool `json:",omitempty"`
}

// Series describes the names of the local files that the sink writes as it rotates its output.
func (s *Sink) Series() fileseries.Series {
	if s.S3 != nil {
		return fileseries.Series{} // An S3 sink writes no local files.
	}
	return s.options().Series(s.File)
}

// tableSettings returns the settings of a Postgres or SQLite sink, or nil for any other.
func (s *Sink) tableSettings() *table.Settings {
	switch {
	case s.Postgres != nil:
		return &s.Postgres.Settings
	case s.SQLite != nil:
		return &s.SQLite.Settings
	}
	return nil
}

func (s *Sink) options() connector.SinkOptions {
	return connector.SinkOptions{
		Append: s.Append, Header: s.Header, Rotate: s.Rotate, Name: s.Name, Time: s.Time, Zone: s.Zone, CSV: s.CSV,
		KeepFormulas: s.KeepFormulas, Columns: s.Columns, Hive: s.Hive, InputTypes: s.InputTypes, KeepsLines: s.KeepsLines, Tabs: s.Tabs,
	}
}

type (
	// A SinkRow is an entry of Sinks, the table of all kinds of sink. It parses, describes and opens one kind.
	SinkRow      = registryRow[Sink, connector.SinkOptions, connector.SinkTraits, connector.SinkEnv, stream.Sink]
	sinkRegistry = registry[Sink, connector.SinkOptions, connector.SinkTraits, connector.SinkEnv, stream.Sink]
)

// NewSinkRow creates an entry for Sinks. field returns the field of Sink that stores the kind's settings; if it is nil,
// they go in Sink.Other.
func NewSinkRow[S any](k connector.Sink[S], field func(*Sink) *S) SinkRow {
	return newRow(k, field, func(s *Sink) *settingsByKind { return &s.Other })
}

// SinkType returns the parser and the schema for the value of the key "sink" in a pipeline file.
func SinkType() configkey.Type[*Sink] {
	return configkey.NewType(Sinks.schema(new(connector.SinkOptions).Keys()), func(d *configkey.Decoder, n configkey.Node, key string) (*Sink, error) {
		var s Sink
		var o connector.SinkOptions
		err := Sinks.parse(d, n, key, &s, &o, o.Keys(), "sink-grace") // The key "sink-grace" is reserved for a future feature, and is rejected.
		s.Append = o.Append
		s.Header = o.Header
		s.Rotate = o.Rotate
		s.Name = o.Name
		s.Time = o.Time
		s.Zone = o.Zone
		s.CSV, s.KeepsLines, s.Tabs = o.CSV, o.KeepsLines, o.Tabs
		s.KeepFormulas = o.KeepFormulas
		s.Columns = o.Columns
		s.Hive = o.Hive
		s.InputTypes = o.InputTypes
		if err == nil {
			// Reject the key "formulas", which sets KeepFormulas, unless the sink writes CSV.
			t := SinkTraits(&s)
			err = o.CheckFormulas(d, n, cmp.Or(t.File, t.Objects))
		}
		s.ByLine = err == nil && SinkTraits(&s).ByLine
		return &s, err
	})
}

// SinkTraits returns the static properties of a sink, or the zero value if s is nil.
func SinkTraits(s *Sink) (none connector.SinkTraits) {
	if r := Sinks.find(s); r != nil {
		return r.traits(s, s.options())
	}
	return none
}

// OpenSink opens the sink that s describes.
func OpenSink(s *Sink, env connector.SinkEnv) (stream.Sink, error) {
	if _, err := cron.LoadZone(s.Zone); err != nil { // A Go program may have set Zone without validation.
		return nil, &stream.ConfigError{Err: err}
	}
	env.SinkOptions = s.options()
	sink, err := Sinks.open(s, "sink", env)
	if naming, ok := sink.(perrecord.NamingSink); ok && err == nil {
		template := SinkTraits(s).RecordName
		return perrecord.ClaimNames(naming, template, file.RecordEncoder(template, env), env)
	}
	return sink, err
}
