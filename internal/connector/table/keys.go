package table

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/spellcheck"
	"weir/internal/configkey"
	"weir/internal/connector"
)

// MaxNameBytes is what Postgres keeps of a name, in bytes (NAMEDATALEN - 1).
const MaxNameBytes = 63

// columnsMax is the most columns of a table, beside the record's own: more would make a batch of small lines large.
const columnsMax = 256

// sources are what a column can have: the line itself, a header of its record, or a field of the line, which is JSON.
var sources = []string{"body", "header", "json"}

// ConfigKeys declares the keys of a table whose name has at most so many parts. DecodeUpsert reads the value of upsert afterwards.
func ConfigKeys(name *string, parts int, columns *map[string]string) configkey.Set {
	checkName := func(d *configkey.Decoder, n configkey.Node, text string) error {
		names := strings.Split(text, ".")
		for _, name := range names {
			if !configkey.IsVariableName(name) || len(name) > MaxNameBytes || len(names) > parts {
				return d.Errorf(n, "table is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", configkey.Truncate(text), MaxNameBytes)
			}
		}
		return nil
	}
	return configkey.Set{
		"table":   configkey.Text.WithCheck(checkName).Bind(name, configkey.ChangesLocation, "The name of the table."),
		"columns": configkey.NewType(configkey.MapOf(configkey.TextSchema), readColumns).Bind(columns, configkey.ChangesResults, "Maps each column to its source: body, header:NAME or json:FIELD."),
		"upsert":  configkey.Deferred(configkey.TextOrListSchema).Bind(new(configkey.Node), configkey.ChangesResults, "The columns of a unique key. A line whose key already exists updates that row."),
	}
}

// readColumns reads what the columns of a table have, by name.
func readColumns(d *configkey.Decoder, n configkey.Node, _ string) (map[string]string, error) {
	columns := make(map[string]string)
	err := d.ForEachPair(n, "columns", func(name string, at, v configkey.Node) error {
		if !configkey.IsVariableName(name) || len(name) > MaxNameBytes {
			return d.Errorf(at, "a column is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", configkey.Truncate(name), MaxNameBytes)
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
		if near := spellcheck.Nearest(kind, sources); near != "" && near != kind {
			return d.Errorf(v, "column %s is %q: did you mean %q?", name, configkey.Truncate(from), strings.Replace(from, kind, near, 1))
		}
		return d.Errorf(v, "column %s is %q: it can be body, header:NAME or json:FIELD", name, configkey.Truncate(from))
	})
	if err == nil && (len(columns) == 0 || len(columns) > columnsMax) {
		err = d.Errorf(n, "columns has %d columns, it can have 1 to %d", len(columns), columnsMax)
	}
	return columns, err
}

// DecodeUpsert reads the columns that are the unique key of a table.
func DecodeUpsert(d *configkey.Decoder, table configkey.Node, columns map[string]string) ([]string, error) {
	n := configkey.ValueOf(table, "upsert")
	if n == nil {
		return nil, nil
	}
	if len(columns) == 0 {
		return nil, d.Errorf(n, "upsert goes with columns, as in {columns: {id: json:id, name: json:name}, upsert: [id]}")
	}
	if _, one := configkey.Scalar(n); one {
		n = configkey.AsList(n)
	}
	named := make(map[string]bool)
	return configkey.DecodeList(d, n, "upsert", "[id]", func(v configkey.Node) (string, error) {
		name, err := d.Enum(v, "a column of upsert", slices.Sorted(maps.Keys(columns)))
		if named[name] {
			err = d.Errorf(v, "upsert names the column %s twice", name)
		}
		named[name] = true
		return name, err
	})
}

// NewConfig returns the Config of a table with these settings. Its columns are sorted by name.
func NewConfig(name string, columns map[string]string, upsert []string, env connector.SinkEnv) Config {
	cfg := Config{Table: name, Upsert: upsert, Role: env.QualifiedRole(), Endless: env.Endless, Log: env.Log}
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
