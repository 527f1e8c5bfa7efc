package table

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/keys"
	"weir/internal/base/spell"
	"weir/internal/connector"
)

// NameBytesMax is what Postgres keeps of a name, in bytes (NAMEDATALEN - 1).
const NameBytesMax = 63

// columnsMax is the most columns of a table, beside the record's own: more would make a batch of small lines large.
const columnsMax = 256

// sources are what a column can have: the line itself, a header of its record, or a field of the line, which is JSON.
var sources = []string{"body", "header", "json"}

// Keys declares the keys of a table whose name has at most so many parts. ReadUpsert reads the value of upsert afterwards.
func Keys(name *string, parts int, columns *map[string]string) keys.Set {
	checkName := func(d *keys.Decoder, n keys.Node, text string) error {
		names := strings.Split(text, ".")
		for _, name := range names {
			if !keys.IsVariable(name) || len(name) > NameBytesMax || len(names) > parts {
				return d.Fail(n, "table is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", keys.Clip(text), NameBytesMax)
			}
		}
		return nil
	}
	return keys.Set{
		"table":   keys.Text.Checked(checkName).Into(name, keys.Locates, "The name of the table."),
		"columns": keys.Reading(keys.MapOf(keys.TextSchema), readColumns).Into(columns, keys.Computes, "Maps each column to its source: body, header:NAME or json:FIELD."),
		"upsert":  keys.Later(keys.OneOrMore).Into(new(keys.Node), keys.Computes, "The columns of a unique key. A line whose key already exists updates that row."),
	}
}

// readColumns reads what the columns of a table have, by name.
func readColumns(d *keys.Decoder, n keys.Node, _ string) (map[string]string, error) {
	columns := make(map[string]string)
	err := d.Each(n, "columns", func(name string, at, v keys.Node) error {
		if !keys.IsVariable(name) || len(name) > NameBytesMax {
			return d.Fail(at, "a column is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", keys.Clip(name), NameBytesMax)
		}
		from, err := d.Text(v, "column "+name)
		if err != nil {
			return err
		}
		columns[name] = from
		kind, rest, _ := strings.Cut(from, ":")
		if from == "body" || rest != "" && slices.Contains(sources[1:], kind) {
			return nil
		}
		if near := spell.Nearest(kind, sources); near != "" && near != kind {
			return d.Fail(v, "column %s is %q: did you mean %q?", name, keys.Clip(from), strings.Replace(from, kind, near, 1))
		}
		return d.Fail(v, "column %s is %q: it can be body, header:NAME or json:FIELD", name, keys.Clip(from))
	})
	if err == nil && (len(columns) == 0 || len(columns) > columnsMax) {
		err = d.Fail(n, "columns has %d columns, it can have 1 to %d", len(columns), columnsMax)
	}
	return columns, err
}

// ReadUpsert reads the columns that are the unique key of a table.
func ReadUpsert(d *keys.Decoder, table keys.Node, columns map[string]string) ([]string, error) {
	n := keys.ValueOf(table, "upsert")
	if n == nil {
		return nil, nil
	}
	if len(columns) == 0 {
		return nil, d.Fail(n, "upsert goes with columns, as in {columns: {id: json:id, name: json:name}, upsert: [id]}")
	}
	if _, one := keys.Scalar(n); one {
		n = keys.AsList(n)
	}
	named := make(map[string]bool)
	return keys.Items(d, n, "upsert", "[id]", func(v keys.Node) (string, error) {
		name, err := d.Word(v, "a column of upsert", slices.Sorted(maps.Keys(columns)))
		if named[name] {
			err = d.Fail(v, "upsert names the column %s twice", name)
		}
		named[name] = true
		return name, err
	})
}

// ConfigOf returns the Config of a table with these settings. Its columns are sorted by name.
func ConfigOf(name string, columns map[string]string, upsert []string, env connector.SinkEnv) Config {
	cfg := Config{Table: name, Upsert: upsert, Role: env.FullRole(), Endless: env.Endless, Log: env.Log}
	for _, name := range slices.Sorted(maps.Keys(columns)) {
		c := Column{Name: name}
		switch source, rest, _ := strings.Cut(columns[name], ":"); source {
		case "header":
			c.Header = rest
		case "json":
			c.JSON = rest
		}
		cfg.Columns = append(cfg.Columns, c)
	}
	return cfg
}
