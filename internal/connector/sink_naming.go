package connector

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/fileformat"
	"weir/internal/configkey"
	"weir/internal/connector/fileseries"
)

// This file handles the options with which a file or object sink chooses the output file for each line, and encodes the
// line as CSV or Parquet. The sink's file name is a template with placeholders, such as {date}, that can be filled in
// from each line.

// MaxColumns is the maximum number of columns in an output file. It matches the limit of spreadsheets.
const MaxColumns = 16384

// IsParquet reports whether a file or object with this name is written as Parquet.
func IsParquet(name string) bool {
	return fileformat.Of(name) == fileformat.Parquet && fileformat.Compression(name) == ""
}

// ReadsJSON reports whether a file or object sink with this name template must parse its lines as JSON. It must do so
// to encode them as CSV or Parquet, or to fill the template from their fields, including the timestamp field that o.Time
// names. It must also do so for Hive-style partitioning, which leaves a field out of the file if a key=value directory
// in the path already holds it.
func (o SinkOptions) ReadsJSON(name string) bool {
	return o.CSV || o.Hive || o.Time != "" || IsParquet(name) || fileseries.HasField(name)
}

// ProcessesEachLine reports whether a file or object sink with this name template chooses a file for each line or
// encodes each line, instead of copying blocks unchanged.
func (o SinkOptions) ProcessesEachLine(name string) bool {
	return o.ReadsJSON(name) || fileseries.HasPerLinePlaceholder(name)
}

// HeaderNames returns the column names in the configured CSV header, or nil if there is no header.
func (o SinkOptions) HeaderNames() ([]string, error) {
	if o.Header == "" {
		return nil, nil
	}
	r := csv.NewReader(strings.NewReader(o.Header))
	r.TrimLeadingSpace = true
	if o.Tabs && strings.Contains(o.Header, "\t") {
		r.Comma = '\t'
	}
	names, err := r.Read()
	if err != nil || len(names) > MaxColumns || len(configkey.SortedUnique(slices.Clone(names))) < len(names) ||
		len(names) == 1 && strings.ContainsAny(o.Header, ";\t|") {
		return nil, fmt.Errorf("with csv, header must name up to %d columns, each once, with commas between them", MaxColumns)
	}
	return names, nil
}

// RemoveColumns removes the given columns from o.Columns and from the CSV header.
func (o *SinkOptions) RemoveColumns(columns []string) {
	o.Columns = slices.DeleteFunc(slices.Clone(o.Columns), func(c Column) bool { return slices.Contains(columns, c.Name) })
	names, err := o.HeaderNames()
	if !o.CSV || err != nil || names == nil {
		return
	}
	names = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(columns, name) })
	for i, name := range names {
		names[i] = `"` + strings.ReplaceAll(name, `"`, `""`) + `"`
	}
	o.Header = strings.Join(names, ",")
}

// CheckTime rejects the keys "time" and "zone" if they have no effect because the name template has no placeholder for
// a date or an hour. n is the YAML mapping that configures the sink.
func (o SinkOptions) CheckTime(d *configkey.Decoder, n configkey.Node, name string) error {
	// The name is unresolved if it uses a variable of the pipeline file that has no value yet. Such a name is accepted,
	// because the value may add a placeholder.
	if o.Time != "" && !fileseries.HasTime(name) && !d.IsUnresolved(name) {
		return d.Errorf(configkey.KeyNodes(n)["time"], "sink has time, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	// If the sink rotates its files periodically, the zone also determines when the periods begin.
	if o.Zone != "" && o.Rotate.Every == 0 && !fileseries.HasTime(name) && !d.IsUnresolved(name) {
		return d.Errorf(configkey.KeyNodes(n)["zone"], "sink has zone, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	return nil
}

// CheckHeader rejects a CSV header that is not a valid list of column names.
func (o SinkOptions) CheckHeader(d *configkey.Decoder, n configkey.Node) error {
	if _, err := o.HeaderNames(); err != nil && o.CSV {
		return d.Errorf(configkey.ValueOf(n, "header"), "%v", err)
	}
	return nil
}

// readTimeField parses the value of the key "time", which has the form json:PATH. It returns PATH, the field of each
// line that holds the timestamp.
func readTimeField(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	text, err := d.ExpandedText(n, key)
	path, ok := strings.CutPrefix(text, "json:")
	if err == nil && !d.IsUnresolved(text) && (!ok || fieldpath.Parse(path).IsLikelyTypo()) {
		err = d.Errorf(n, "time is %q: it must name a field, as in 'json:time'", configkey.Truncate(text))
	}
	return path, err
}

// columnsType returns the parser and schema for the key "columns", a mapping from column names to types. The parser
// preserves the order of the columns.
func columnsType() configkey.Type[[]Column] {
	schema := configkey.Schema{"type": "object", "minProperties": 1, "additionalProperties": configkey.TextSchema}
	return configkey.NewType(schema, func(d *configkey.Decoder, n configkey.Node, _ string) (columns []Column, _ error) {
		if !configkey.IsMapping(n) || len(n.Content) == 0 || len(n.Content) > 2*MaxColumns {
			return nil, d.Errorf(n, "columns must give the types of up to %d columns, as in {id: bigint, name: text}", MaxColumns)
		}
		seen := configkey.KeyNodes(n)
		for key, value := range configkey.Pairs(n) {
			if seen[key.Value] != key {
				return nil, d.Errorf(key, "columns has %s twice", configkey.Truncate(key.Value))
			}
			text, err := d.Text(value, "the type of "+configkey.Truncate(key.Value))
			if err != nil {
				return nil, err
			}
			columns = append(columns, Column{key.Value, text})
		}
		return columns, nil
	})
}

// NameZone returns the time zone for the dates in the sink's file names. The default is UTC, in which case a line whose
// timestamp has another offset may be filed under a different date than the one written in it. Each Zone that NameZone
// returns warns of that once, so a sink should call NameZone only once.
func (e SinkEnv) NameZone() fileseries.Zone { return fileseries.NewZone(e.Zone, e.Role, e.Log) }
