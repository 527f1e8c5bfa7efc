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

// The options by which a sink names and encodes its lines.

// MaxColumns is the most columns of a file: those of a spreadsheet.
const MaxColumns = 16384

// IsParquet reports whether a file or an object of that name is written as Parquet.
func IsParquet(name string) bool { return strings.HasSuffix(strings.ToLower(name), ".parquet") }

// ReadsJSON reports whether a sink of files or objects with that name looks at the fields of its lines.
func (o SinkOptions) ReadsJSON(name string) bool {
	return o.CSV || o.Hive || o.Time != "" || IsParquet(name) || fileseries.HasField(name)
}

// ProcessesEachLine reports whether such a sink names or encodes each line.
func (o SinkOptions) ProcessesEachLine(name string) bool {
	return o.ReadsJSON(name) || fileseries.NeedsNamer(name)
}

// HeaderNames returns the columns that the header of CSV names; nil: there is no header.
func (o SinkOptions) HeaderNames() ([]string, error) {
	if o.Header == "" {
		return nil, nil
	}
	r := csv.NewReader(strings.NewReader(o.Header))
	r.TrimLeadingSpace = true
	names, err := r.Read()
	if err != nil || len(names) > MaxColumns || len(keys.SortedUnique(slices.Clone(names))) < len(names) ||
		len(names) == 1 && strings.ContainsAny(o.Header, ";\t|") {
		return nil, fmt.Errorf("with csv, header must name up to %d columns, each once, with commas between them", MaxColumns)
	}
	return names, nil
}

// RemoveColumns takes columns out of those that the options name.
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

// CheckTime refuses a time or a zone that the name does not use. n is the mapping of the sink.
func (o SinkOptions) CheckTime(d *keys.Decoder, n keys.Node, name string) error {
	if o.Time != "" && !fileseries.HasTime(name) && !d.IsUnresolved(name) {
		return d.Errorf(keys.KeyNodes(n)["time"], "sink has time, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	if o.Zone != "" && o.Rotate.Every == 0 && !fileseries.HasTime(name) && !d.IsUnresolved(name) {
		return d.Errorf(keys.KeyNodes(n)["zone"], "sink has zone, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	return nil
}

// CheckHeader refuses a header of CSV that names no columns.
func (o SinkOptions) CheckHeader(d *keys.Decoder, n keys.Node) error {
	if _, err := o.HeaderNames(); err != nil && o.CSV {
		return d.Errorf(keys.ValueOf(n, "header"), "%v", err)
	}
	return nil
}

// readTime reads json:PATH, and returns the path.
func readTime(d *keys.Decoder, n keys.Node, key string) (string, error) {
	text, err := d.ExpandedText(n, key)
	path, ok := strings.CutPrefix(text, "json:")
	if err == nil && !d.IsUnresolved(text) && (!ok || fieldpath.Parse(path).IsLikelyTypo()) {
		err = d.Errorf(n, "time is %q: it must name a field, as in 'json:time'", keys.Truncate(text))
	}
	return path, err
}

func columnsType() keys.Type[[]Column] {
	schema := keys.Schema{"type": "object", "minProperties": 1, "additionalProperties": keys.TextSchema}
	return keys.NewType(schema, func(d *keys.Decoder, n keys.Node, _ string) (all []Column, _ error) {
		if !keys.IsMapping(n) || len(n.Content) == 0 || len(n.Content) > 2*MaxColumns {
			return nil, d.Errorf(n, "columns must give the types of up to %d columns, as in {id: bigint, name: text}", MaxColumns)
		}
		seen := keys.KeyNodes(n)
		for key, value := range keys.Pairs(n) {
			if seen[key.Value] != key {
				return nil, d.Errorf(key, "columns has %s twice", keys.Truncate(key.Value))
			}
			text, err := d.Text(value, "the type of "+keys.Truncate(key.Value))
			if err != nil {
				return nil, err
			}
			all = append(all, Column{key.Value, text})
		}
		return all, nil
	})
}

// NameZone returns the time zone of the dates in the sink's names. Each result warns at most once, so a sink calls it once.
func (e SinkEnv) NameZone() fileseries.Zone { return fileseries.NewZone(e.Zone, e.Role, e.Log) }
