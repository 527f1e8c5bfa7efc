package kinds

import (
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/csv"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/jobs"
	"weir/internal/connector/kafka"
	"weir/internal/connector/postgres"
	"weir/internal/connector/redis"
	"weir/internal/connector/s3"
	"weir/internal/connector/text"
	"weir/stream"
)

// Tap is where records come from: exactly one field is set, but for the options, such as Follow and CSV. Its JSON is part of the
// program hash.
type Tap struct {
	File     string                `json:",omitempty"` // path; .gz and .zst are unpacked
	Follow   bool                  `json:",omitempty"` // of File or Glob: the lines as they are written, for ever
	FromEnd  bool                  `json:",omitempty"` // of Follow: without the lines that are there at the first start
	UntilEnd bool                  `json:",omitempty"` // of Follow: each run stops at the present end
	Glob     []string              `json:",omitempty"` // patterns of paths; ** is any number of directories
	Watch    bool                  `json:",omitempty"` // of Glob: each file that comes, for ever
	Stdin    bool                  `json:",omitempty"`
	Generate *generate.TapSettings `json:",omitempty"`
	HTTP     *http.TapSettings     `json:",omitempty"`
	Redis    *redis.TapSettings    `json:",omitempty"` // all nodes of the role see the same
	S3       *s3.TapSettings       `json:",omitempty"` // likewise
	Kafka    *kafka.TapSettings    `json:",omitempty"` // likewise
	Postgres *postgres.TapSettings `json:",omitempty"` // likewise
	Exec     []string              `json:",omitempty"` // a program and its arguments, as of a role
	Sh       string                `json:",omitempty"` // the text of sh -c
	Put      bool                  `json:",omitempty"` // what `weir put` brings: no node serves the role
	Jobs     *jobs.TapSettings     `json:",omitempty"` // what `weir submit` accepts; all nodes of the role see the same
	CSV      bool                  `json:",omitempty"` // of text: its lines are rows of CSV, which become JSON objects
	Dialect  *csv.Dialect          `json:",omitempty"` // of CSV; nil: it has no settings
	Events   *text.Events          `json:",omitempty"` // of text: its lines are joined to events, which become JSON objects
	Encoding string                `json:",omitempty"` // of text: it is converted to UTF-8
	JSON     string                `json:",omitempty"` // of text: it is JSON, and the values at this path become lines
	Columns  []string              `json:",omitempty"` // of Parquet: only these are read
	Hive     bool                  `json:",omitempty"` // of File, Glob or S3: rows get the columns of key=value directories

	Other others `json:",omitempty"` // a kind without a field; only a pipeline file sets it
}

func (t *Tap) options() connector.TapOptions {
	return connector.TapOptions{
		Follow: t.Follow, FromEnd: t.FromEnd, UntilEnd: t.UntilEnd, Watch: t.Watch,
		CSV: t.CSV, Dialect: t.Dialect, Events: t.Events, Encoding: t.Encoding, JSON: t.JSON, Columns: t.Columns, Hive: t.Hive,
	}
}

type (
	// A TapRow is a row of Taps.
	TapRow   = row[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
	tapTable = table[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
)

// NewTapRow makes a row of Taps.
func NewTapRow[S any](k connector.Tap[S], field func(*Tap) *S) TapRow {
	return newRow(k, field, func(t *Tap) *others { return &t.Other })
}

// TapType is the value of the key tap.
func TapType() configkey.Type[*Tap] {
	return configkey.NewType(Taps.schema(new(connector.TapOptions).Keys()), func(d *configkey.Decoder, n configkey.Node, key string) (*Tap, error) {
		var t Tap
		var o connector.TapOptions
		err := Taps.read(d, n, key, &t, &o, o.Keys())
		t.Follow = o.Follow
		t.FromEnd = o.FromEnd
		t.UntilEnd = o.UntilEnd
		t.Watch = o.Watch
		t.CSV = o.CSV
		t.Dialect = o.Dialect
		t.Events = o.Events
		t.Encoding = o.Encoding
		t.JSON = o.JSON
		t.Columns = o.Columns
		t.Hive = o.Hive
		if err == nil {
			err = o.CheckText(d, n)
		}
		return &t, err
	})
}

// TapTraits returns the traits of a tap. It returns none for nil.
func TapTraits(t *Tap) (none connector.TapTraits) {
	if r := Taps.find(t); r != nil {
		return r.traits(t, t.options())
	}
	return none
}

// FormatTapKinds lists the kinds that have a trait, for a message.
func FormatTapKinds(has func(connector.TapTraits) bool) string {
	return configkey.JoinOr(Taps.names(func(i int) bool { return has(Taps[i].typical()) }))
}

// OpenTap opens a tap that a node can serve.
func OpenTap(t *Tap, env connector.TapEnv) (stream.Tap, error) {
	env.TapOptions = t.options()
	if TapTraits(t).WholeFiles && !env.Text.Files && t.Events == nil && (t.Hive || t.Columns == nil) { // It may read the rows of a lake.
		env.Text = text.WithHive(env.Text, t.Hive, env.Dir)
	}
	return Taps.open(t, "tap", env)
}
