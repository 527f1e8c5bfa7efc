package connector

import (
	"math"
	"slices"
	"strings"
	"time"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector/csv"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
)

// TapOptions holds the pipeline file keys that several kinds of taps share. They appear next to the key that selects
// the kind, as in tap: {file: in.csv, csv: true}.
type TapOptions struct {
	// Follow reads files as they grow, like tail -F. Watch reads new files as they appear. CSV reads each row as a JSON object.
	Follow, Watch, CSV bool
	// Stream declares that a program prints an endless stream, and does not print earlier lines again after a restart.
	Stream bool
	// FromEnd makes a following tap start at the current end of the input, and UntilEnd makes it stop there.
	FromEnd, UntilEnd bool
	Dialect           *csv.Dialect // nil if the key "csv" has no further settings
	Events            *text.Events // how log lines are joined into multi-line events; nil without the keys "format" and "multiline"
	Encoding          string       // "" means that bytes are not converted
	JSON              string       // the jq path given by the key "json"
	Columns           []string     // the Parquet or CSV columns to read; nil means all
	Hive              bool         // Add the key=value directories of a file's path to its rows, as columns.
	HiveBelowPattern  bool         // With Hive, only the directories below the fixed part of the tap's pattern count.
	Index             bool         // Read a named range index of pandas as a column of Parquet.
	Rows              int          // the most rows in a slice, with `records: table`; 0 if it is not set here
	Exclude           []string     // the patterns of the paths that a glob leaves out
	Deleted           string       // DropDeleted, KeepDeleted or ""
	Changed           string       // ReplaceChanged, AddChanged or ""

	Types csv.ColumnTypes // the declared types of CSV columns; nil if frames get text
}

// The values of the key "deleted", which says what an update does about input that a tap has read and no longer finds.
const (
	DropDeleted = "drop" // The input was withdrawn, so its results must go.
	KeepDeleted = "keep" // The input has expired, so its results must stay.
)

// The values of the key "changed", which says what an update does about a file that has changed other than by appending.
const (
	ReplaceChanged = "replace" // The file is a new version, so the results of the earlier ones must go.
	AddChanged     = "add"     // The file is new input, so the results of the earlier ones must stay.
)

// Keys declares the options, and binds them to the fields of o. Each declaration starts with the type of the value. For
// example, EnumBool("end", "start", "end") accepts "start" or "end", and sets a bool if it is "end", the first argument.
//
// Bind takes the field, the effect of editing the option after the pipeline has run, and the help text. The effect
// TuningOnly means that no result depends on the option.
func (o *TapOptions) Keys() configkey.Set {
	return configkey.Set{
		"follow": configkey.Flag.Bind(&o.Follow, configkey.ChangesRecordIDs,
			"Keeps reading lines as they are appended, also across log rotation, like tail -F."),
		"from": configkey.EnumBool("end", "start", "end").Bind(&o.FromEnd, configkey.ChangesStartPosition,
			"Where a tap with follow begins when it first starts; end skips the existing lines (default: start)."),
		"until": configkey.EnumBool("end", "end").Bind(&o.UntilEnd, configkey.TuningOnly,
			"With follow, stops at the current end of the input. Unfinished lines and windows wait in the data directory for the next run."),
		"watch": configkey.Flag.Bind(&o.Watch, configkey.TuningOnly, "Keeps the tap running, and reads each new file or object that appears."),
		"stream": configkey.Flag.Bind(&o.Stream, configkey.TuningOnly,
			"The program prints an endless stream, and continues with new lines if it is restarted after a failure."),
		"csv": csv.SwitchType(&o.CSV).Bind(&o.Dialect, configkey.ChangesRecordIDs,
			"Reads each row of CSV as a JSON object (default: true for files named .csv or .tsv, if the next role needs documents)."),
		"encoding": csv.EncodingType.Bind(&o.Encoding, configkey.ChangesRecordIDs,
			"The encoding of text without a byte order mark, as in gbk or utf-16le. The tap converts it to UTF-8."),
		"json": text.JSONPathType.Bind(&o.JSON, configkey.ChangesRecordIDs,
			"A jq path. The tap reads JSON in any layout, and makes a line of each value at that path, as in '.Records[]'."),
		"columns": configkey.FieldNames.Bind(&o.Columns, configkey.ChangesRecordIDs, "The columns to read from CSV or Parquet, in this order (default: all)."),
		"types": csv.TypesKey.Bind(&o.Types, configkey.ChangesResults,
			"The types of CSV columns for a function with frames: auto, text, or a mapping of some columns to boolean, integer, float or text (default: auto)."),
		"hive": switchType(&o.HiveBelowPattern).Bind(&o.Hive, configkey.ResetsPosition,
			"Adds a field to each row for each key=value directory in the path of its file. With auto, only those below the fixed part of the "+
				"pattern count (default: auto for Parquet, CSV and JSON Lines)."),
		"index": configkey.Bool.Bind(&o.Index, configkey.ChangesRecordIDs,
			"Reads a named RangeIndex of pandas, which Parquet has only as metadata, as a column (default: true for files named .parquet)."),
		"exclude": configkey.NewType(configkey.TextOrListSchema, readExclude).Bind(&o.Exclude, configkey.ChangesResults,
			"The patterns of the files and directories that a glob or directory tap leaves out, as in '*.tmp'."),
		"deleted": configkey.Enum(DropDeleted, KeepDeleted).Bind(&o.Deleted, configkey.TuningOnly,
			"Whether to drop or keep the results of input that was read, and is gone (default: the run stops)."),
		"changed": configkey.Enum(ReplaceChanged, AddChanged).Bind(&o.Changed, configkey.TuningOnly,
			"Whether a file that has changed other than by appending replaces its earlier results, or adds to them "+
				"(default: a correction replaces them, and otherwise the run stops)."),
		"rows": BindSliceRows(&o.Rows),
	}.With(text.EventKeys(&o.Events))
}

// BindSliceRows declares the key "rows", which a pipeline file may have beside the key "tap" or within it.
func BindSliceRows(rows *int) configkey.Key {
	return configkey.Count(math.MaxInt32).Bind(rows, configkey.ChangesRecordIDs,
		"With records: table, the most rows in a slice. A larger row group is split (default: 131072).")
}

// readExclude parses the value of the key "exclude", which is a pattern or a list of them.
func readExclude(d *configkey.Decoder, n configkey.Node, key string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), key, "['*.tmp']", func(v configkey.Node) (string, error) {
		pattern, err := d.ExpandedText(v, key)
		if err != nil {
			return "", err
		}
		if err := glob.Validate(pattern); err != nil && !d.IsUnresolved(pattern) {
			return "", d.Errorf(v, "exclude: %v", err)
		}
		return pattern, nil
	})
}

// TextOptions returns the given option names, followed by those that every text tap accepts.
func TextOptions(kindOptions ...string) []string {
	return append(kindOptions, "csv", "json", "format", "multiline", "encoding", "types")
}

// CheckText rejects combinations of options that ask for conflicting interpretations of the input, for example as both
// text and Parquet. n is the tap's YAML mapping, which gives the errors their positions.
func (o *TapOptions) CheckText(d *configkey.Decoder, n configkey.Node) error {
	if o.Changed == AddChanged && o.Deleted == DropDeleted {
		return d.Errorf(configkey.KeyNodes(n)["changed"], "tap has changed: add, which keeps the results of earlier input, "+
			"and deleted: drop, which makes all results again from the present input: use deleted: keep or changed: replace")
	}
	if o.Hive && (o.Follow || o.Events != nil) {
		return d.Errorf(configkey.KeyNodes(n)["hive"], "tap has hive, which is for complete files of rows, not for follow, format or multiline: remove one of them")
	}
	if err := o.checkEncoding(d, n); err != nil {
		return err
	}
	if o.Events == nil && o.JSON == "" && o.Columns == nil {
		return nil
	}
	keyNodes := configkey.KeyNodes(n)
	formatKeys := slices.DeleteFunc(TextOptions(), func(key string) bool {
		return keyNodes[key] == nil || key == "encoding" || key == "types" || key == "csv" && !o.CSV
	})
	switch {
	case o.expectsParquet() && len(formatKeys) > 0:
		return d.Errorf(keyNodes["columns"], "tap has columns, which is for Parquet or csv, and %s, which is for text: remove one of them", formatKeys[0])
	case o.expectsParquet() && o.Follow:
		return d.Errorf(keyNodes["columns"], "tap has columns and follow, but a Parquet file does not grow: read new files by glob and watch")
	case len(formatKeys) > 1 && formatKeys[0] != "format":
		return d.Errorf(keyNodes[formatKeys[1]], "tap has %s and %s, which are two ways to read text: remove one of them", formatKeys[0], formatKeys[1])
	case o.JSON != "" && o.Follow:
		return d.Errorf(keyNodes["json"], "tap has json, which cannot be combined with follow: read a file that grows with {sh: 'tail -n +1 -f PATH', json: '.'}")
	}
	return nil
}

// expectsParquet reports whether the options are valid only for Parquet files.
func (o *TapOptions) expectsParquet() bool { return o.Columns != nil && !o.CSV }

// MayReadParquet reports whether a tap of files or objects with these options would accept a Parquet file.
func (o TapOptions) MayReadParquet() bool {
	return !o.Follow && !o.CSV && o.Events == nil && o.JSON == "" && o.Encoding == ""
}

// checkEncoding rejects options that cannot be combined with the key "encoding".
func (o *TapOptions) checkEncoding(d *configkey.Decoder, n configkey.Node) error {
	if o.Encoding == "" {
		return nil
	}
	switch node := configkey.KeyNodes(n)["encoding"]; {
	case o.expectsParquet():
		return d.Errorf(node, "tap has columns, which is for Parquet or csv, and encoding, which is for text: remove one of them")
	case o.Hive && !o.CSV && o.JSON == "":
		return d.Errorf(node, "tap has encoding and hive, which can be combined only with csv or json: for JSON Lines, add json: '.'")
	case o.Dialect != nil && o.Dialect.Encoding != "":
		return d.Errorf(node, "tap has encoding both beside csv and within it: remove one of them")
	case o.Events != nil && o.Events.Format == "docker":
		return d.Errorf(node, "tap has encoding and format: docker, but Docker writes its logs in UTF-8: remove encoding")
	case o.Events != nil && o.Events.Format == "cri" && text.IsUTF16(text.Config{Encoding: o.Encoding}):
		return d.Errorf(node, "tap has the encoding UTF-16 and format: cri, but no container runtime writes that: remove one of them")
	}
	return nil
}

// SinkOptions holds the pipeline file keys that several kinds of sinks share. They appear next to the key that selects
// the kind.
type SinkOptions struct {
	Append bool
	// Header is the first line of each file. Name is the file name template of a directory sink, which writes each record to
	// a file of its own.
	Header, Name string
	Rotate       Rotate
	Time         string // the path of the JSON field whose timestamp fills the time placeholders in file names
	Zone         string // the time zone for dates in file names; "" means UTC
	CSV          bool
	KeepsLines   bool // With `csv: auto`, a line that is no JSON object is written as it is.
	Tabs         bool // With `csv: auto` and a name that ends in .tsv, tabs separate the cells.
	KeepFormulas bool // Do not escape CSV cells that a spreadsheet would treat as formulas.
	Columns      []Column
	InputTypes   bool // Take the columns from the taps upstream. Columns then overrides single ones.
	Hive         bool // Omit the columns that appear as key=value directories in the file's path.
}

// Keys declares the options, and binds them to the fields of o.
func (o *SinkOptions) Keys() configkey.Set {
	return configkey.Set{
		"append": configkey.Bool.Bind(&o.Append, configkey.TuningOnly, "Appends to an existing file instead of replacing it."),
		"header": configkey.NewType(configkey.TextSchema, readHeader).Bind(&o.Header, configkey.ChangesResults,
			"The first line of each file, such as the column names of a CSV."),
		"name": configkey.ExpandedText.Bind(&o.Name, configkey.ChangesLocation, "The template for the file names of a directory sink, as in '{stem}.jpg'."),
		"rotate": rotateType().Bind(&o.Rotate, configkey.TuningOnly,
			"Starts a new file or object by size or by time. The name needs {n} to tell them apart."),
		"time": configkey.NewType(configkey.TextSchema, readTimeField).Bind(&o.Time, configkey.ChangesResults,
			"The field whose timestamp fills {date} and the other time placeholders, as in 'json:time' (default: the current time)."),
		"zone": configkey.Zone.Bind(&o.Zone, configkey.ChangesResults,
			"The time zone of the time placeholders, of timestamps without an offset, and of rotate.every (default: UTC)."),
		"csv": switchType(&o.KeepsLines).Bind(&o.CSV, configkey.ChangesFormat,
			"Writes JSON objects as CSV with a header. With auto, other lines are written as they are, and a .tsv file has tabs "+
				"(default: auto for a name that ends in .csv or .tsv)."),
		"formulas": configkey.EnumBool("keep", "guard", "keep").Bind(&o.KeepFormulas, configkey.ChangesResults,
			"With guard, a cell of CSV that a spreadsheet would take for a formula gets a leading apostrophe (default: guard)."),
		"columns": columnsType().Bind(&o.Columns, configkey.ChangesFormat,
			"The columns of a Parquet file and their types (default: inferred from the first rows)."),
		"types": configkey.EnumBool("input", "input", "infer").Bind(&o.InputTypes, configkey.ChangesFormat,
			"With input, a Parquet file gets the column types of the Parquet or Postgres taps upstream, and columns overrides single ones. "+
				"With infer, only the values count (default: input, unless columns is set)."),
		"hive": configkey.Bool.Bind(&o.Hive, configkey.ChangesFormat, "Omits from the files the fields that already appear in key=value directories of the name."),
	}
}

// switchType parses true, false or auto. That last value counts as true, and sets *isAuto.
func switchType(isAuto *bool) configkey.Type[bool] {
	schema := configkey.AnyOf(configkey.Bool.Schema, configkey.Enum("auto").Schema)
	return configkey.NewType(schema, func(d *configkey.Decoder, n configkey.Node, key string) (bool, error) {
		word, err := d.Enum(n, key, []string{"true", "false", "auto"})
		*isAuto = word == "auto"
		return word != "false", err
	})
}

// CheckFormulas rejects the key "formulas" unless the sink may write CSV. n is the sink's YAML mapping, and name its output's.
func (o SinkOptions) CheckFormulas(d *configkey.Decoder, n configkey.Node, name string) error {
	if !configkey.IsMapping(n) || o.CSV || fileformat.Of(name).IsDelimited() || configkey.KeyNodes(n)["formulas"] == nil {
		return nil
	}
	return d.Errorf(configkey.KeyNodes(n)["formulas"], "sink has formulas, which is valid only with csv: true")
}

// Series returns the series of rotated files or objects that the sink writes under the name template.
func (o SinkOptions) Series(name string) fileseries.Series {
	return fileseries.Series{Name: name, Size: o.Rotate.Size, Every: o.Rotate.Every}
}

// DefaultNameTemplate is the default for a directory sink. It preserves the names and directories of the files that the
// tap read.
const DefaultNameTemplate = "{dir}/{name}"

// The upper limits for the key "rotate" exclude only absurd values. The size exceeds that of any real file, and the
// interval is a leap year.
const (
	maxRotateBytes    int64 = 1 << 50
	maxRotateInterval       = 366 * 24 * time.Hour
)

// Rotate configures when a file sink starts its next file. A field with the zero value sets no limit.
type Rotate struct {
	Size  int64         `json:",omitempty"` // bytes on disk, after compression
	Every time.Duration `json:",omitempty"`
}

func (r *Rotate) keys() configkey.Set {
	return configkey.Set{
		"size": configkey.Size(maxRotateBytes).Bind(&r.Size, configkey.TuningOnly,
			"The maximum size of a file or an object, after compression, as in 100MiB."),
		"every": configkey.Duration(maxRotateInterval).Bind(&r.Every, configkey.TuningOnly,
			"How often to start a new file or object, as in 1h. Periods are aligned to the sink's zone."),
	}
}

func rotateType() configkey.Type[Rotate] {
	schema := new(Rotate).keys().Schema()
	schema["minProperties"] = 1
	return configkey.NewType(schema, func(d *configkey.Decoder, n configkey.Node, key string) (r Rotate, err error) {
		if !configkey.IsMapping(n) || len(n.Content) == 0 {
			return r, d.Errorf(n, "rotate must have size, every or both, as in {size: 100MiB, every: 1h}")
		}
		err = d.DecodeMapping(n, key, r.keys())
		return r, err
	})
}

// readHeader parses the value of the key "header", which is the first line of each of the sink's files.
func readHeader(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	line, err := d.Text(n, "header")
	if line = strings.TrimSuffix(line, "\n"); err == nil && strings.Contains(line, "\n") {
		err = d.Errorf(n, "header must be one line")
	}
	return line, err
}
