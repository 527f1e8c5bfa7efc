package kinds

import (
	"path/filepath"
	"slices"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/csv"
	"weir/internal/connector/generate"
	"weir/internal/connector/http"
	"weir/internal/connector/jobs"
	"weir/internal/connector/kafka/kafkaconfig"
	"weir/internal/connector/parquet"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/redis/redisconfig"
	"weir/internal/connector/s3/s3config"
	"weir/internal/connector/text"
	"weir/stream"
)

// Tap is the parsed configuration of a tap, the source of a pipeline's records. Each kind of tap, such as File or Kafka,
// has a field, and exactly one of those is set. The other fields are options, and their comments say what they are for.
// "For text" means every kind that reads lines of text.
//
// The JSON encoding of a Tap is part of the hash by which nodes check that they run the same role.
type Tap struct {
	File     string                      `json:",omitempty"` // a path; .gz and .zst files are decompressed
	Follow   bool                        `json:",omitempty"` // for File or Glob: keep reading lines as they are appended
	FromEnd  bool                        `json:",omitempty"` // for Follow: skip the lines that exist at the first start
	UntilEnd bool                        `json:",omitempty"` // for Follow: stop each run at the current end
	Glob     []string                    `json:",omitempty"` // path patterns; ** matches any number of directories
	Watch    bool                        `json:",omitempty"` // for Glob: keep reading new files as they appear
	Stdin    bool                        `json:",omitempty"`
	Generate *generate.TapSettings       `json:",omitempty"`
	HTTP     *http.TapSettings           `json:",omitempty"`
	Redis    *redisconfig.TapSettings    `json:",omitempty"` // the role's nodes divide the input among themselves
	S3       *s3config.TapSettings       `json:",omitempty"` // likewise
	Kafka    *kafkaconfig.TapSettings    `json:",omitempty"` // likewise
	Postgres *postgresconfig.TapSettings `json:",omitempty"` // likewise
	Exec     []string                    `json:",omitempty"` // a program and its arguments; the tap reads its output
	Sh       string                      `json:",omitempty"` // a script for sh -c
	Stream   bool                        `json:",omitempty"` // for Exec or Sh: the output has no end, so restart the program
	Put      bool                        `json:",omitempty"` // runs on no node; `weir put` supplies its records
	Jobs     *jobs.TapSettings           `json:",omitempty"` // jobs from `weir submit`, divided among the role's nodes
	CSV      bool                        `json:",omitempty"` // for text: parse CSV rows into JSON objects
	Dialect  *csv.Dialect                `json:",omitempty"` // for CSV; nil if there are no further settings
	Events   *text.Events                `json:",omitempty"` // for text: join log lines into events, as JSON objects
	Encoding string                      `json:",omitempty"` // for text: convert from this encoding to UTF-8
	JSON     string                      `json:",omitempty"` // for text: parse JSON, and emit the values at this path
	Columns  []string                    `json:",omitempty"` // for Parquet or CSV: read only these columns
	Hive     bool                        `json:",omitempty"` // for File, Glob or S3: add key=value directories as columns
	Types    csv.ColumnTypes             `json:",omitzero"`  // for CSV: the declared types of columns; nil if frames get text
	// HiveBelowPattern limits Hive to the directories below the fixed part of a pattern.
	HiveBelowPattern bool     `json:",omitempty"`
	Index            bool     `json:",omitempty"` // for Parquet: read a named range index of pandas as a column
	Rows             int      `json:",omitempty"` // for Parquet: the most rows in a slice, unless the role says so
	Exclude          []string `json:",omitempty"` // for Glob: leave out the paths that match, and those below them
	// Deleted is "drop" or "keep", for File, Glob or S3: what an update does with the results of deleted input. Nodes need not
	// agree on it.
	Deleted string `json:"-"`
	// Changed is "replace" or "add", and likewise says what an update does with the results of a changed file.
	Changed string `json:"-"`

	Other settingsByKind `json:",omitempty"` // a kind without a field of its own; only a pipeline file can set it
}

func (t *Tap) options() connector.TapOptions {
	return connector.TapOptions{
		Follow: t.Follow, FromEnd: t.FromEnd, UntilEnd: t.UntilEnd, Watch: t.Watch, Stream: t.Stream,
		CSV: t.CSV, Dialect: t.Dialect, Events: t.Events, Encoding: t.Encoding, JSON: t.JSON, Columns: t.Columns, Types: t.Types, Hive: t.Hive,
		Index: t.Index, Exclude: t.Exclude, Rows: t.Rows, Deleted: t.Deleted, Changed: t.Changed,
	}
}

type (
	// A TapRow describes one kind of tap. The variable Taps is the table of all such rows.
	TapRow      = registryRow[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
	tapRegistry = registry[Tap, connector.TapOptions, connector.TapTraits, connector.TapEnv, stream.Tap]
)

// NewTapRow creates an entry for Taps. field returns the field of Tap that stores the kind's settings; if it is nil,
// they go in Tap.Other.
func NewTapRow[S any](k connector.Tap[S], field func(*Tap) *S) TapRow {
	return newRow(k, field, func(t *Tap) *settingsByKind { return &t.Other })
}

// TapType returns the parser for the value of the key "tap" in a pipeline file.
func TapType() configkey.Type[*Tap] {
	return configkey.NewType(Taps.schema(new(connector.TapOptions).Keys()), func(d *configkey.Decoder, n configkey.Node, key string) (*Tap, error) {
		var t Tap
		var o connector.TapOptions
		err := Taps.parse(d, n, key, &t, &o, o.Keys())
		t.Follow = o.Follow
		t.FromEnd = o.FromEnd
		t.UntilEnd = o.UntilEnd
		t.Watch = o.Watch
		t.Stream = o.Stream
		t.CSV = o.CSV
		t.Dialect = o.Dialect
		t.Events = o.Events
		t.Encoding = o.Encoding
		t.JSON = o.JSON
		t.Columns, t.Types = o.Columns, o.Types
		t.Hive, t.HiveBelowPattern = o.Hive, o.HiveBelowPattern
		t.Index = o.Index
		t.Rows = o.Rows
		t.Exclude = o.Exclude
		t.Deleted, t.Changed = o.Deleted, o.Changed
		if err == nil {
			err = o.CheckText(d, n) // rejects options that ask for conflicting interpretations of the input
		}
		if err == nil && o.Columns != nil && !o.CSV && !TapTraits(&t).WholeFiles {
			err = d.Errorf(configkey.KeyNodes(n)["columns"], "tap has columns, which needs csv on a tap that does not read files")
		}
		return &t, err
	})
}

// TapTraits returns the static properties of a tap, or the zero value if t is nil.
func TapTraits(t *Tap) (zero connector.TapTraits) {
	if r := Taps.find(t); r != nil {
		return r.traits(t, t.options())
	}
	return zero
}

// FormatTapKinds lists the kinds of taps whose default traits satisfy hasTrait, as in "a, b or c", for use in a
// message.
func FormatTapKinds(hasTrait func(connector.TapTraits) bool) string {
	return configkey.JoinOr(Taps.names(func(i int) bool { return hasTrait(Taps[i].defaultTraits()) }))
}

// OpenTap opens the tap that t describes. t.Put must not be set, because such a tap runs on no node.
func OpenTap(t *Tap, env connector.TapEnv) (stream.Tap, error) {
	env.TapOptions = t.options()
	// The path of a file may have directories named key=value, as in Apache Hive. With t.Hive, their values are added to
	// each row as columns. Without it, the tap warns if its rows lack such a column.
	//
	// Both apply only to the kinds of tap that read files, which have the trait WholeFiles. The tap must also split its
	// files into rows, instead of making each file one record (Text.Files).
	if TapTraits(t).WholeFiles && !env.Text.Files && t.Events == nil && (t.Hive || t.Columns == nil) {
		env.Text = text.WithHive(env.Text, t.Hive, t.hiveBaseDirs(env.Dir)...)
	}
	if env.VolatilePositions {
		env.Text = text.WithSliceShortener(env.Text, parquet.FirstRows)
	}
	return Taps.open(t, "tap", env)
}

// hiveBaseDirs returns the directories below which key=value directories are columns. dir is that of the pipeline file.
func (t *Tap) hiveBaseDirs(dir string) (dirs []string) {
	if !t.HiveBelowPattern {
		return []string{dir}
	}
	traits := TapTraits(t)
	for _, pattern := range slices.Concat(traits.Globs, traits.Objects) {
		dirs = append(dirs, glob.FixedDir(pattern))
	}
	slices.Sort(dirs) // A directory comes before those within it.
	return append(dirs, filepath.Dir(traits.File), dir)
}
