package spec

// The columns of a sink's table. Pure.

import (
	"maps"
	"slices"
	"strings"
)

// columnsMax is the most columns of a table, beside the record's own: more would make a batch of small lines large.
const columnsMax = 256

// sources are what a column can have: the line itself, a header of its record, or a field of the line, which is JSON.
var sources = []string{"body", "header", "json"}

// columns reads what the columns of a table have, by name.
func (d *decoder) columns(n yamlNode) (map[string]string, error) {
	columns := make(map[string]string)
	err := d.each(n, "columns", func(name string, at, v yamlNode) error {
		if !isVariable(name) || len(name) > tableBytesMax {
			return d.fail(at, "a column is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", clip(name), tableBytesMax)
		}
		from, err := d.text(v, "column "+name)
		if err != nil {
			return err
		}
		columns[name] = from
		kind, rest, _ := strings.Cut(from, ":")
		if from == "body" || rest != "" && slices.Contains(sources[1:], kind) {
			return nil
		}
		if near := Nearest(kind, sources); near != "" && near != kind {
			return d.fail(v, "column %s is %q: did you mean %q?", name, clip(from), strings.Replace(from, kind, near, 1))
		}
		return d.fail(v, "column %s is %q: it can be body, header:NAME or json:FIELD", name, clip(from))
	})
	if err == nil && (len(columns) == 0 || len(columns) > columnsMax) {
		err = d.fail(n, "columns has %d columns, it can have 1 to %d", len(columns), columnsMax)
	}
	return columns, err
}

// upsert reads the columns that are the unique key of a table.
func (d *decoder) upsert(n yamlNode, columns map[string]string) ([]string, error) {
	if len(columns) == 0 {
		return nil, d.fail(n, "upsert goes with columns, as in {columns: {id: json:id, name: json:name}, upsert: [id]}")
	}
	if _, one := scalar(n); one {
		n = asList(n)
	}
	named := make(map[string]bool)
	return items(d, n, "upsert", "[id]", func(v yamlNode) (string, error) {
		name, err := d.word(v, "a column of upsert", slices.Sorted(maps.Keys(columns)))
		if named[name] {
			err = d.fail(v, "upsert names the column %s twice", name)
		}
		named[name] = true
		return name, err
	})
}

// upserts reports whether the sink updates rows. The later line must win, so such a sink keeps the order of its input.
func (s *Sink) upserts() bool {
	return s != nil && (s.Postgres != nil && len(s.Postgres.Upsert) > 0 || s.SQLite != nil && len(s.SQLite.Upsert) > 0)
}
