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

// Settings holds the settings of a pipeline file that the Postgres and SQLite sinks share.
type Settings struct {
	Table string
	// Columns maps each column to where its value comes from: "body" for the entire line, "header:NAME" for a header of the
	// record, or "json:FIELD" for a field of the line. If it is empty, the line goes into a column named "body", or
	// with Upsert, each of its fields into the column of that name.
	Columns map[string]string `json:",omitempty"`
	// Upsert lists the Columns that form the table's unique key. A line then updates the row that has its key.
	Upsert []string `json:",omitempty"`
}

// Traits returns the traits that all database sinks have. A redelivered line is never stored twice, because the table has
// a unique index: on the Upsert columns, or else on the record's ID and the line's index.
func (s *Settings) Traits() connector.SinkTraits {
	return connector.SinkTraits{
		Repeats: connector.DuplicatesNever, Stores: connector.StoresRows, Columns: s.KnownColumns(),
		Upserts: len(s.Upsert) > 0, UpsertsFields: len(s.Upsert) > 0 && len(s.Columns) == 0,
	}
}

// KnownColumns is like Columns, but has the key of an upsert that takes its other columns from the table.
func (s *Settings) KnownColumns() map[string]string {
	if len(s.Columns) > 0 || len(s.Upsert) == 0 {
		return s.Columns
	}
	columns := make(map[string]string)
	for _, name := range s.Upsert {
		columns[name] = "json:" + name
	}
	return columns
}

// Keys declares the keys "table", "columns" and "upsert". The table name may have up to maxNameParts dot-separated parts.
// The valid values of "upsert" depend on "columns", so the caller decodes it afterwards with DecodeUpsert.
func (s *Settings) Keys(maxNameParts int) configkey.Set {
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
		"table": configkey.Text.WithCheck(checkName).Bind(&s.Table, configkey.ChangesLocation, "The name of the table."),
		"columns": configkey.NewType(configkey.MapOf(configkey.TextSchema), decodeColumns).Bind(&s.Columns,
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
		if err := checkColumnName(d, keyNode, name); err != nil {
			return err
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

// DecodeUpsert sets s.Upsert from the key "upsert" of the sink's mapping, if that is present.
func (s *Settings) DecodeUpsert(d *configkey.Decoder, sinkNode configkey.Node) (err error) {
	n := configkey.ValueOf(sinkNode, "upsert")
	if n == nil {
		return nil
	}
	if _, isScalar := configkey.Scalar(n); isScalar {
		n = configkey.AsList(n)
	}
	listed := make(map[string]bool)
	s.Upsert, err = configkey.DecodeList(d, n, "upsert", "[id]", func(v configkey.Node) (string, error) {
		name, err := s.decodeKeyColumn(d, v)
		if listed[name] {
			err = d.Errorf(v, "upsert names the column %s twice", name)
		}
		listed[name] = true
		return name, err
	})
	return err
}

func (s *Settings) decodeKeyColumn(d *configkey.Decoder, n configkey.Node) (string, error) {
	if len(s.Columns) > 0 {
		return d.Enum(n, "a column of upsert", slices.Sorted(maps.Keys(s.Columns)))
	}
	name, err := d.Text(n, "a column of upsert")
	if err != nil {
		return "", err
	}
	return name, checkColumnName(d, n, name)
}

func checkColumnName(d *configkey.Decoder, n configkey.Node, name string) error {
	if !configkey.IsVariableName(name) || len(name) > MaxNameBytes {
		return d.Errorf(n, "a column is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", configkey.Truncate(name), MaxNameBytes)
	}
	return nil
}

// Config converts the settings to the Config of a sink in env. The columns are sorted by name.
func (s *Settings) Config(env connector.SinkEnv) Config {
	cfg := Config{Table: s.Table, Upsert: s.Upsert, Role: env.QualifiedRole(), Endless: env.Endless, Log: env.Log,
		InputTables: env.InputTables, Rows: env.Rows}
	for _, name := range slices.Sorted(maps.Keys(s.Columns)) {
		c := Column{Name: name}
		switch source, rest, _ := strings.Cut(s.Columns[name], ":"); source {
		case "header":
			c.Header = rest
		case "json":
			c.JSON = rest
		}
		cfg.Columns = append(cfg.Columns, c)
	}
	return cfg
}
