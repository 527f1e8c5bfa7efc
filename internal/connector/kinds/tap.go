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

// Tap is the parsed configuration of a tap, the source of a pipeline's records. Exactly one field that selects a kind
// is set, along with any options such as Follow and CSV. A kind is "shared" if the nodes of the role divide its input
// among themselves. An option "for text" applies to every kind that reads lines of text.
//
// The JSON encoding of a Tap is part of the hash by which nodes check that they run the same role.
type Tap struct {
	File     string                `json:",omitempty"` // a path; .gz and .zst files are decompressed
	Follow   bool                  `json:",omitempty"` // for File or Glob: keep reading lines as they are appended
	FromEnd  bool                  `json:",omitempty"` // for Follow: skip the lines that exist at the first start
	UntilEnd bool                  `json:",omitempty"` // for Follow: stop each run at the current end
	Glob     []string              `json:",omitempty"` // path patterns; ** matches any number of directories
	Watch    bool                  `json:",omitempty"` // for Glob: keep reading new files as they appear
	Stdin    bool                  `json:",omitempty"`
	Generate *generate.TapSettings `json:",omitempty"`
	HTTP     *http.TapSettings     `json:",omitempty"`
	Redis    *redis.TapSettings    `json:",omitempty"` // shared by all nodes of the role
	S3       *s3.TapSettings       `json:",omitempty"` // shared by all nodes of the role
	Kafka    *kafka.TapSettings    `json:",omitempty"` // shared by all nodes of the role
	Postgres *postgres.TapSettings `json:",omitempty"` // shared by all nodes of the role
	Exec     []string              `json:",omitempty"` // a program and its arguments, given as for a role
	Sh       string                `json:",omitempty"` // a script for sh -c
	Put      bool                  `json:",omitempty"` // records from `weir put`; no node serves the role
	Jobs     *jobs.TapSettings     `json:",omitempty"` // jobs from `weir submit`; shared by all nodes of the role
	CSV      bool                  `json:",omitempty"` // for text: parse CSV rows into JSON objects
	Dialect  *csv.Dialect          `json:",omitempty"` // for CSV; nil if there are no further settings
	Events   *text.Events          `json:",omitempty"` // for text: join log lines into events, as JSON objects
	Encoding string                `json:",omitempty"` // for text: convert from this encoding to UTF-8
	JSON     string                `json:",omitempty"` // for text: parse JSON, and emit the values at this path
	Columns  []string              `json:",omitempty"` // for Parquet: read only these columns
	Hive     bool                  `json:",omitempty"` // for File, Glob or S3: add key=value directories as columns

	Other settingsByKind `json:",omitempty"` // a kind without a field of its own; only a pipeline file can set it
}

func (t *Tap) options() connector.TapOptions {
	return connector.TapOptions{
		Follow: t.Follow, FromEnd: t.FromEnd, UntilEnd: t.UntilEnd, Watch: t.Watch,
		CSV: t.CSV, Dialect: t.Dialect, Events: t.Events, Encoding: t.Encoding, JSON: t.JSON, Columns: t.Columns, Hive: t.Hive,
	}
}

type (
	// A TapRow is an entry of the registry Taps.
	TapRow      = registryRow[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
	tapRegistry = registry[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
)

// NewTapRow creates an entry for Taps. field returns the field of Tap that stores the kind's settings; if it is nil,
// they go in Tap.Other.
func NewTapRow[S any](k connector.Tap[S], field func(*Tap) *S) TapRow {
	return newRow(k, field, func(t *Tap) *settingsByKind { return &t.Other })
}

// TapType parses the value of the tap key in a pipeline file.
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

// TapTraits returns the static properties of a tap, or the zero value if t is nil.
func TapTraits(t *Tap) (none connector.TapTraits) {
	if r := Taps.find(t); r != nil {
		return r.traits(t, t.options())
	}
	return none
}

// FormatTapKinds lists the kinds of taps whose default traits satisfy hasTrait, as in "a, b or c", for use in a
// message.
func FormatTapKinds(hasTrait func(connector.TapTraits) bool) string {
	return configkey.JoinOr(Taps.names(func(i int) bool { return hasTrait(Taps[i].defaultTraits()) }))
}

// OpenTap opens the tap that t describes. It must be of a kind that nodes serve, which excludes put.
func OpenTap(t *Tap, env connector.TapEnv) (stream.Tap, error) {
	env.TapOptions = t.options()
	// The path of a file may have directories named key=value, as in Hive, whose values can be added to each row as
	// columns. That applies only to a tap that reads files (the trait WholeFiles), and only if it splits them into rows,
	// instead of making each file one record (Text.Files).
	if TapTraits(t).WholeFiles && !env.Text.Files && t.Events == nil && (t.Hive || t.Columns == nil) {
		env.Text = text.WithHive(env.Text, t.Hive, env.Dir)
	}
	return Taps.open(t, "tap", env)
}
