package connector

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/configkey"
	"weir/internal/connector/fileseries"
)

// This file handles the options with which a file or object sink chooses the output file for each line, and encodes the
// line as CSV or Parquet.

// MaxColumns is the maximum number of columns in an output file. It matches the limit of spreadsheets.
const MaxColumns = 16384

// IsParquet reports whether a file or object with this name is written as Parquet.
func IsParquet(name string) bool { return strings.HasSuffix(strings.ToLower(name), ".parquet") }

// ReadsJSON reports whether a file or object sink with this name template must parse its lines as JSON. That is needed
// to encode them, to omit the columns held by key=value directories (Hive), or to fill the template from their fields.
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

// CheckTime rejects a time or zone option that has no effect because the name template has no time placeholder. n is
// the mapping of the sink.
func (o SinkOptions) CheckTime(d *configkey.Decoder, n configkey.Node, name string) error {
	// A name with a variable whose value is not known yet may turn out to have a time placeholder.
	if o.Time != "" && !fileseries.HasTime(name) && !d.IsUnresolved(name) {
		return d.Errorf(configkey.KeyNodes(n)["time"], "sink has time, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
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

// readTimeField parses the value "json:PATH" of the time option, and returns the path.
func readTimeField(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	text, err := d.ExpandedText(n, key)
	path, ok := strings.CutPrefix(text, "json:")
	if err == nil && !d.IsUnresolved(text) && (!ok || fieldpath.Parse(path).IsLikelyTypo()) {
		err = d.Errorf(n, "time is %q: it must name a field, as in 'json:time'", configkey.Truncate(text))
	}
	return path, err
}

// columnsType parses the columns option, a mapping from column names to types, and preserves its order.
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

// NameZone returns the time zone for the dates in the sink's file names. Without a configured zone it is UTC, and the
// returned value warns once if UTC moves a line to another date. A sink should therefore call NameZone only once.
func (e SinkEnv) NameZone() fileseries.Zone { return fileseries.NewZone(e.Zone, e.Role, e.Log) }
