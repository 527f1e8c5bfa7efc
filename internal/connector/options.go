package connector

import (
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/csv"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/text"
)

// TapOptions are the keys that several kinds of taps take beside their own.
type TapOptions struct {
	Follow, Watch, CSV bool
	FromEnd, UntilEnd  bool
	Dialect            *csv.Dialect // nil: CSV has no settings
	Events             *text.Events // nil: there is neither format nor multiline
	Encoding           string       // "": the bytes stay as they are
	JSON               string       // the path of the key json
	Columns            []string     // of Parquet; nil: all
	Hive               bool
}

// Keys declares the options.
func (o *TapOptions) Keys() keys.Set {
	return keys.Set{
		"follow":   keys.Flag.Bind(&o.Follow, keys.ChangesRecordIDs, "Keeps reading lines as they are appended, also across log rotation, like tail -F."),
		"from":     keys.EnumBool("end", "start", "end").Bind(&o.FromEnd, keys.ChangesStartPosition, "Where a tap with follow begins when it first starts; end skips the existing lines (default: start)."),
		"until":    keys.EnumBool("end", "end").Bind(&o.UntilEnd, keys.TuningOnly, "With follow, stops at the current end of the input. What is open waits in the data directory for the next run."),
		"watch":    keys.Flag.Bind(&o.Watch, keys.TuningOnly, "Keeps the tap running, and reads each new file or object that appears."),
		"csv":      csv.DialectType.Bind(&o.Dialect, keys.ChangesRecordIDs, "Reads each row of CSV as a JSON object.").OnPresent(func() { o.CSV = true }),
		"encoding": csv.EncodingType.Bind(&o.Encoding, keys.ChangesRecordIDs, "The encoding of text without a byte order mark, as in gbk or utf-16le. The tap converts it to UTF-8."),
		"json":     text.JSONPathType.Bind(&o.JSON, keys.ChangesRecordIDs, "A jq path. The tap reads JSON in any layout, and makes a line of each value at that path, as in '.Records[]'."),
		"columns":  keys.FieldNames.Bind(&o.Columns, keys.ChangesRecordIDs, "The columns to read from a Parquet file, in this order (default: all)."),
		"hive":     keys.Bool.Bind(&o.Hive, keys.ResetsPosition, "Adds a field to each row for each key=value directory in the path of its file."),
	}.With(text.EventKeys(&o.Events))
}

// TextOptions returns the options of each tap of text, after its own.
func TextOptions(own ...string) []string {
	return append(own, "csv", "json", "format", "multiline", "encoding")
}

// CheckText refuses two ways to read one text. n is the mapping of the tap.
func (o *TapOptions) CheckText(d *keys.Decoder, n keys.Node) error {
	if o.Hive && (o.Follow || o.Events != nil) {
		return d.Errorf(keys.KeyNodes(n)["hive"], "tap has hive, which is for complete files of rows, not for follow, format or multiline: leave one out")
	}
	if err := o.checkEncoding(d, n); err != nil {
		return err
	}
	if o.Events == nil && o.JSON == "" && o.Columns == nil {
		return nil
	}
	seen := keys.KeyNodes(n)
	ways := slices.DeleteFunc(TextOptions(), func(key string) bool { return seen[key] == nil || key == "encoding" })
	switch {
	case o.Columns != nil && len(ways) > 0:
		return d.Errorf(seen["columns"], "tap has columns, which is for Parquet, and %s, which is for text: leave one out", ways[0])
	case o.Columns != nil && o.Follow:
		return d.Errorf(seen["columns"], "tap has columns and follow, but a Parquet file does not grow: read new files by glob and watch")
	case len(ways) > 1 && ways[0] != "format":
		return d.Errorf(seen[ways[1]], "tap has %s and %s, which are two ways to read a text: leave one out", ways[0], ways[1])
	case o.JSON != "" && o.Follow:
		return d.Errorf(seen["json"], "tap has json, which does not go with follow: read a file that grows by {sh: 'tail -n +1 -f PATH', json: '.'}")
	}
	return nil
}

// checkEncoding refuses the keys that encoding cannot work with.
func (o *TapOptions) checkEncoding(d *keys.Decoder, n keys.Node) error {
	if o.Encoding == "" {
		return nil
	}
	switch at := keys.KeyNodes(n)["encoding"]; {
	case o.Columns != nil:
		return d.Errorf(at, "tap has columns, which is for Parquet, and encoding, which is for text: leave one out")
	case o.Hive && !o.CSV && o.JSON == "":
		return d.Errorf(at, "tap has encoding and hive, which go together only beside csv or json: for JSON Lines, add json: '.'")
	case o.Dialect != nil && o.Dialect.Encoding != "":
		return d.Errorf(at, "tap has encoding both beside csv and within it: leave one out")
	case o.Events != nil && o.Events.Format == "docker":
		return d.Errorf(at, "tap has encoding and format: docker, but Docker writes its logs in UTF-8: leave encoding out")
	case o.Events != nil && o.Events.Format == "cri" && text.IsUTF16(text.Config{Encoding: o.Encoding}):
		return d.Errorf(at, "tap has the encoding UTF-16 and format: cri, but no container runtime writes that: leave one out")
	}
	return nil
}

// SinkOptions are the keys that several kinds of sinks take beside their own.
type SinkOptions struct {
	Append       bool
	Header, Name string
	Rotate       Rotate
	Time         string // the path of a field
	Zone         string // of the dates in a name; "" = UTC
	CSV          bool
	KeepFormulas bool
	Columns      []Column
	Hive         bool
}

// Keys declares the options.
func (o *SinkOptions) Keys() keys.Set {
	return keys.Set{
		"append":   keys.Bool.Bind(&o.Append, keys.TuningOnly, "Appends to an existing file instead of replacing it."),
		"header":   keys.NewType(keys.TextSchema, readHeader).Bind(&o.Header, keys.ChangesResults, "The first line of each file, such as the column names of a CSV."),
		"name":     keys.ExpandedText.Bind(&o.Name, keys.ChangesLocation, "The template for the file names of a directory sink, as in '{stem}.jpg'."),
		"rotate":   rotateType().Bind(&o.Rotate, keys.TuningOnly, "Starts a new file or object by size or by time. The name needs {n} to tell them apart."),
		"time":     keys.NewType(keys.TextSchema, readTime).Bind(&o.Time, keys.ChangesResults, "The field whose timestamp fills {date} and the other time placeholders, as in 'json:time' (default: the current time)."),
		"zone":     keys.Zone.Bind(&o.Zone, keys.ChangesResults, "The time zone of the time placeholders, of timestamps without an offset, and of rotate.every (default: UTC)."),
		"csv":      keys.Flag.Bind(&o.CSV, keys.ChangesFormat, "Writes JSON lines as CSV with a header."),
		"formulas": keys.EnumBool("keep", "guard", "keep").Bind(&o.KeepFormulas, keys.ChangesResults, "With guard, a cell of CSV that a spreadsheet would take for a formula gets a leading apostrophe (default: guard)."),
		"columns":  columnsType().Bind(&o.Columns, keys.ChangesFormat, "The columns of a Parquet file and their types (default: inferred from the first rows)."),
		"hive":     keys.Bool.Bind(&o.Hive, keys.ChangesFormat, "Leaves the fields that key=value directories of the name hold out of the files."),
	}
}

// CheckFormulas refuses formulas without CSV. n is the mapping of the sink.
func (o SinkOptions) CheckFormulas(d *keys.Decoder, n keys.Node) error {
	if !keys.IsMapping(n) || o.CSV || keys.KeyNodes(n)["formulas"] == nil {
		return nil
	}
	return d.Errorf(keys.KeyNodes(n)["formulas"], "sink has formulas, which goes with csv: true")
}

// Series returns how the outputs of that name follow each other.
func (o SinkOptions) Series(name string) series.Series {
	return series.Series{Name: name, Size: o.Rotate.Size, Every: o.Rotate.Every}
}

// DefaultNameTemplate keeps the names of the files that a tap reads, and the directories that they are in.
const DefaultNameTemplate = "{dir}/{name}"

// The limits of rotate are more than a file system holds in one file, and a leap year.
const (
	rotateSizeMax  int64 = 1 << 50
	rotateEveryMax       = 366 * 24 * time.Hour
)

// Rotate says when a file sink begins its next file. A field with the zero value sets no limit.
type Rotate struct {
	Size  int64         `json:",omitempty"` // bytes on the disk
	Every time.Duration `json:",omitempty"`
}

func (r *Rotate) keys() keys.Set {
	return keys.Set{
		"size":  keys.Size(rotateSizeMax).Bind(&r.Size, keys.TuningOnly, "The maximum size of a file or an object, after compression, as in 100MiB."),
		"every": keys.Duration(rotateEveryMax).Bind(&r.Every, keys.TuningOnly, "How often to start a new file or object, as in 1h. Periods are aligned to the sink's zone."),
	}
}

func rotateType() keys.Type[Rotate] {
	schema := new(Rotate).keys().Schema()
	schema["minProperties"] = 1
	return keys.NewType(schema, func(d *keys.Decoder, n keys.Node, key string) (r Rotate, err error) {
		if !keys.IsMapping(n) || len(n.Content) == 0 {
			return r, d.Errorf(n, "rotate must have size, every or both, as in {size: 100MiB, every: 1h}")
		}
		err = d.DecodeMapping(n, key, r.keys())
		return r, err
	})
}

// readHeader reads the first line of a sink's files.
func readHeader(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	line, err := d.Text(n, "header")
	if line = strings.TrimSuffix(line, "\n"); err == nil && strings.Contains(line, "\n") {
		err = d.Errorf(n, "header must be one line")
	}
	return line, err
}
