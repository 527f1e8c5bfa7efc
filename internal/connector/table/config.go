package table

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/spellcheck"
	"weir/internal/configkey"
	"weir/internal/connector"
)

// MaxNameBytes is the longest identifier that Postgres stores without truncation (NAMEDATALEN - 1).
const MaxNameBytes = 63

// maxColumns limits the configured columns of a table, not counting the record ID and the line number. The sink
// inserts rows in batches, which are limited by the number and size of their lines. Each line needs a value for every
// column, so with more columns a batch of many short lines would take too much memory.
const maxColumns = 256

// columnSourceKinds lists where a column can get its value. The sink writes a row for each line that it receives, and a
// column holds the line itself, a header of the line's record, or a JSON field of the line.
var columnSourceKinds = []string{"body", "header", "json"}

// ConfigKeys declares the keys of a pipeline file that the Postgres and SQLite sinks share: "table", "columns" and
// "upsert". The table name may have up to maxNameParts dot-separated parts. The valid values of "upsert" depend on
// "columns", so the caller decodes it afterwards with DecodeUpsert.
func ConfigKeys(name *string, maxNameParts int, columns *map[string]string) configkey.Set {
	checkName := func(d *configkey.Decoder, n configkey.Node, text string) error {
		names := strings.Split(text, ".")
		for _, name := range names {
			if !configkey.IsVariableName(name) || len(name) > MaxNameBytes || len(names) > maxNameParts {
				return d.Errorf(n, "table is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", configkey.Truncate(text), MaxNameBytes)
			}
		}
		return nil
	}
	// Bind gives each key the variable that receives its value, the effect of editing the key, and its documentation. An
	// edit either directs the output to another place (ChangesLocation), or changes how lines are written from then on
	// (ChangesResults).
	return configkey.Set{
		"table": configkey.Text.WithCheck(checkName).Bind(name, configkey.ChangesLocation, "The name of the table."),
		"columns": configkey.NewType(configkey.MapOf(configkey.TextSchema), decodeColumns).Bind(columns,
			configkey.ChangesResults, "Maps each column to its source: body, header:NAME or json:FIELD."),
		// Deferred accepts the key without decoding it. DecodeUpsert looks it up again, so the variable here is never read.
		"upsert": configkey.Deferred(configkey.TextOrListSchema).Bind(new(configkey.Node), configkey.ChangesResults,
			"The columns of a unique key. A line whose key already exists updates that row."),
	}
}

// decodeColumns decodes the setting "columns", which maps each column name to its source.
func decodeColumns(d *configkey.Decoder, n configkey.Node, _ string) (map[string]string, error) {
	columns := make(map[string]string)
	err := d.ForEachPair(n, "columns", func(name string, keyNode, valueNode configkey.Node) error {
		if !configkey.IsVariableName(name) || len(name) > MaxNameBytes {
			return d.Errorf(keyNode, "a column is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", configkey.Truncate(name), MaxNameBytes)
		}
		source, err := d.Text(valueNode, "column "+name)
		if err != nil {
			return err
		}
		columns[name] = source
		kind, rest, _ := strings.Cut(source, ":")
		if source == "body" || rest != "" && slices.Contains(columnSourceKinds[1:], kind) { // header and json need a name after the colon
			return nil
		}
		if suggestion := spellcheck.Nearest(kind, columnSourceKinds); suggestion != "" && suggestion != kind {
			return d.Errorf(valueNode, "column %s is %q: did you mean %q?", name, configkey.Truncate(source), strings.Replace(source, kind, suggestion, 1))
		}
		return d.Errorf(valueNode, "column %s is %q: it must be body, header:NAME or json:FIELD", name, configkey.Truncate(source))
	})
	if err == nil && (len(columns) == 0 || len(columns) > maxColumns) {
		err = d.Errorf(n, "columns has %d columns, but must have 1 to %d", len(columns), maxColumns)
	}
	return columns, err
}

// DecodeUpsert decodes the setting "upsert" in the sink's mapping: the columns that form the table's unique key. It
// returns nil if the setting is absent.
func DecodeUpsert(d *configkey.Decoder, sinkNode configkey.Node, columns map[string]string) ([]string, error) {
	n := configkey.ValueOf(sinkNode, "upsert")
	if n == nil {
		return nil, nil
	}
	if len(columns) == 0 {
		return nil, d.Errorf(n, "upsert requires columns, as in {columns: {id: json:id, name: json:name}, upsert: [id]}")
	}
	if _, isScalar := configkey.Scalar(n); isScalar {
		n = configkey.AsList(n)
	}
	listed := make(map[string]bool)
	return configkey.DecodeList(d, n, "upsert", "[id]", func(v configkey.Node) (string, error) {
		name, err := d.Enum(v, "a column of upsert", slices.Sorted(maps.Keys(columns)))
		if listed[name] {
			err = d.Errorf(v, "upsert names the column %s twice", name)
		}
		listed[name] = true
		return name, err
	})
}

// NewConfig converts the decoded settings of a sink to a Config. The columns are sorted by name.
func NewConfig(name string, columns map[string]string, upsert []string, env connector.SinkEnv) Config {
	// Endless is true if the sink's input is unbounded.
	cfg := Config{Table: name, Upsert: upsert, Role: env.QualifiedRole(), Endless: env.Endless, Log: env.Log, InputTables: env.InputTables}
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
