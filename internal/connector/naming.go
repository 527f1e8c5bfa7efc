package connector

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/field"
	"weir/internal/base/keys"
	"weir/internal/base/series"
)

// The options by which a sink names and encodes its lines.

// ColumnsMax is the most columns of a file: those of a spreadsheet.
const ColumnsMax = 16384

// IsParquet reports whether a file or an object of that name is written as Parquet.
func IsParquet(name string) bool { return strings.HasSuffix(strings.ToLower(name), ".parquet") }

// ReadsJSON reports whether a sink of files or objects with that name looks at the fields of its lines.
func (o SinkOptions) ReadsJSON(name string) bool {
	return o.CSV || o.Hive || o.Time != "" || IsParquet(name) || series.HasField(name)
}

// ByLine reports whether such a sink names or encodes each line.
func (o SinkOptions) ByLine(name string) bool { return o.ReadsJSON(name) || series.NeedsNamer(name) }

// HeaderNames returns the columns that the header of CSV names; nil: there is no header.
func (o SinkOptions) HeaderNames() ([]string, error) {
	if o.Header == "" {
		return nil, nil
	}
	r := csv.NewReader(strings.NewReader(o.Header))
	r.TrimLeadingSpace = true
	names, err := r.Read()
	if err != nil || len(names) > ColumnsMax || len(keys.Distinct(slices.Clone(names))) < len(names) ||
		len(names) == 1 && strings.ContainsAny(o.Header, ";\t|") {
		return nil, fmt.Errorf("with csv, header must name up to %d columns, each once, with commas between them", ColumnsMax)
	}
	return names, nil
}

// LeaveOut takes columns out of those that the options name.
func (o *SinkOptions) LeaveOut(columns []string) {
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
	if o.Time != "" && !series.HasTime(name) && !d.Unresolved(name) {
		return d.Fail(keys.Of(n)["time"], "sink has time, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	if o.Zone != "" && o.Rotate.Every == 0 && !series.HasTime(name) && !d.Unresolved(name) {
		return d.Fail(keys.Of(n)["zone"], "sink has zone, which needs {date}, {year}, {month}, {day} or {hour} in the name")
	}
	return nil
}

// CheckHeader refuses a header of CSV that names no columns.
func (o SinkOptions) CheckHeader(d *keys.Decoder, n keys.Node) error {
	if _, err := o.HeaderNames(); err != nil && o.CSV {
		return d.Fail(keys.ValueOf(n, "header"), "%v", err)
	}
	return nil
}

// readTime reads json:PATH, and returns the path.
func readTime(d *keys.Decoder, n keys.Node, key string) (string, error) {
	text, err := d.Expanded(n, key)
	path, ok := strings.CutPrefix(text, "json:")
	if err == nil && !d.Unresolved(text) && (!ok || field.Parse(path).Odd()) {
		err = d.Fail(n, "time is %q: it must name a field, as in 'json:time'", keys.Clip(text))
	}
	return path, err
}

func columnsType() keys.Type[[]Column] {
	schema := keys.Schema{"type": "object", "minProperties": 1, "additionalProperties": keys.TextSchema}
	return keys.Reading(schema, func(d *keys.Decoder, n keys.Node, _ string) (all []Column, _ error) {
		if !keys.IsMapping(n) || len(n.Content) == 0 || len(n.Content) > 2*ColumnsMax {
			return nil, d.Fail(n, "columns must give the types of up to %d columns, as in {id: bigint, name: text}", ColumnsMax)
		}
		seen := keys.Of(n)
		for key, value := range keys.Pairs(n) {
			if seen[key.Value] != key {
				return nil, d.Fail(key, "columns has %s twice", keys.Clip(key.Value))
			}
			text, err := d.Text(value, "the type of "+keys.Clip(key.Value))
			if err != nil {
				return nil, err
			}
			all = append(all, Column{key.Value, text})
		}
		return all, nil
	})
}

// NameZone returns the time zone of the dates in the sink's names. Each result warns at most once, so a sink calls it once.
func (e SinkEnv) NameZone() series.Zone { return series.NewZone(e.Zone, e.Role, e.Log) }
