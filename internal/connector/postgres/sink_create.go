package postgres

// This file creates a missing table. A column that holds a JSON field gets the type of its typed values in the first rows. Failing
// that, it gets the type that the source states for that field, provided that the rows fit it, since a role may have changed the
// field. Otherwise the JSON of those rows decides. Such a table is therefore created only when rows arrive.

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
	"weir/internal/connector"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/table"
	"weir/internal/expr/jq"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// maxSampleRows is how many rows of the first Write choose the types.
	maxSampleRows = 10_000
	// describeTimeout limits the wait for the source's types. The sink's node need not be able to see the input.
	describeTimeout = 10 * time.Second
)

// errAwaitsRows means that the table is missing, and that its types depend on rows that have yet to arrive.
var errAwaitsRows = errors.New("the table is created with its first rows")

// A sourceType is the counterpart in Postgres of a type of Parquet, and the kind of JSON that a tap gives its values.
type sourceType struct {
	name string
	kind jq.Kind
}

// sourceTypes omits the types that Postgres would round, such as times in nanoseconds, and those that their JSON implies.
var sourceTypes = map[string]sourceType{
	"tinyint": {"smallint", jq.Number}, "smallint": {"smallint", jq.Number}, "integer": {"integer", jq.Number}, "bigint": {"bigint", jq.Number},
	"real": {"real", jq.Number}, "double": {"double precision", jq.Number}, "decimal": {"numeric", jq.Number}, "boolean": {"boolean", jq.True},
	"date": {"date", jq.String}, "time": {"time", jq.String}, "time(3)": {"time", jq.String}, "uuid": {"uuid", jq.String},
	"timestamp": {"timestamp", jq.String}, "timestamp(3)": {"timestamp", jq.String}, "bytea": {"bytea", jq.String},
	"timestamptz": {"timestamptz", jq.String}, "timestamptz(3)": {"timestamptz", jq.String},
}

// Write implements stream.Sink.
func (s *sink) Write(ctx context.Context, records []stream.Record, dedupUpdate stream.Seen) error {
	s.writing = records
	defer func() { s.writing = nil }()
	return s.Writer.Write(ctx, records, dedupUpdate)
}

// chooseFieldTypes returns the types of the columns that hold JSON fields, by name.
func (s *sink) chooseFieldTypes(ctx context.Context) (map[string]string, error) {
	fields := slices.DeleteFunc(slices.Clone(s.Columns), func(c table.Column) bool { return c.JSON == "" })
	if len(fields) == 0 {
		return nil, nil
	}
	if s.writing == nil {
		return nil, errAwaitsRows
	}
	types, stated, rows := make(map[string]string), s.statedTypes(ctx), sampleObjects(s.writing)
	for _, c := range fields {
		var values [][]byte
		path := fieldpath.Parse(c.JSON)
		for _, row := range rows {
			if value := path.Find(row.text); len(value) > 0 && jq.KindOf(value) != jq.Null {
				values = append(values, value)
			}
		}
		ofValues := typeOfTypedValues(rows, path)
		if ofValues == "" && s.rowOrigin == connector.RowsFromPython && stated[c.JSON] != "json" && areFloats(values) {
			ofValues = "double precision"
		}
		source, isStated := sourceTypes[stated[c.JSON]]
		switch isNarrowerFloat := ofValues == "double precision" && source.name == "real"; {
		case ofValues != "" && !isNarrowerFloat:
			types[c.Name] = ofValues
		case stated[c.JSON] == "json":
			types[c.Name] = "jsonb"
		case isStated && s.fits(ctx, values, source):
			types[c.Name] = source.name
		default:
			types[c.Name] = typeOfJSON(values)
		}
	}
	return types, nil
}

// A sampleRow is a JSON object. If it has had typed values, typed is the line with their references.
type sampleRow struct {
	text, typed []byte
	buffers     *docbuffer.Set
}

func sampleObjects(records []stream.Record) (rows []sampleRow) {
	for i := range records {
		parts := [][]byte{records[i].Body}
		if !records[i].IsIndivisible() {
			parts = bytes.Split(records[i].Body, []byte("\n"))
		}
		for k, line := range parts {
			if line = jsonl.Trim(line); len(rows) < maxSampleRows && jsonl.Valid(line) && line[0] == '{' {
				typed, buffers := records[i].Buffers.BeforeConversion(k)
				rows = append(rows, sampleRow{line, typed, buffers})
			}
		}
	}
	return rows
}

// typeOfTypedValues returns the type that all values of a field have, of which only numbers may be plain. It is "" if there is none.
func typeOfTypedValues(rows []sampleRow, path fieldpath.Path) (common string) {
	hasPlainNumber := false
	for _, row := range rows {
		v, isTyped := row.buffers.TypedValue(path.Find(row.typed))
		switch plain := path.Find(row.text); {
		case len(plain) == 0 || jq.KindOf(plain) == jq.Null, isTyped && strings.HasSuffix(string(v.Text), "infinity"):
		case !isTyped && (jq.KindOf(plain) == jq.Number || spellsNonFinite(plain)):
			hasPlainNumber = true
		case typeOfValue(v) == "" || common != "" && common != typeOfValue(v):
			return ""
		default:
			common = typeOfValue(v)
		}
	}
	if hasPlainNumber && common != "numeric" && common != "double precision" {
		return ""
	}
	return common
}

// areFloats reports whether there are values, and all are spelled as the floats of Python are.
func areFloats(values [][]byte) bool {
	isFloat := func(value []byte) bool {
		return spellsNonFinite(value) || jq.KindOf(value) == jq.Number && bytes.ContainsAny(value, ".e") && coltype.FitsDouble(value)
	}
	hasNumber := slices.ContainsFunc(values, func(value []byte) bool { return jq.KindOf(value) == jq.Number })
	return hasNumber && !slices.ContainsFunc(values, func(value []byte) bool { return !isFloat(value) })
}

// typeOfValue returns the type that holds a typed value exactly, or "".
func typeOfValue(v docbuffer.Value) string {
	switch t := coltype.TypeOfValue(v); {
	case v.Type == docbuffer.Time && t == nil: // Parquet has no offsets but that of UTC.
		return "timetz"
	case t == nil:
		return ""
	case t.Kind == coltype.KindDecimal:
		return "numeric"
	case t.Kind == coltype.KindTimeTZ && t.SecondDigits == 0:
		return "timetz"
	case t.Kind == coltype.KindBlob && v.Spelling == docbuffer.AsPostgres:
		return "bytea"
	case t.Arrow.DurationTick == time.Microsecond:
		return "interval"
	default:
		return sourceTypes[t.TypeName()].name
	}
}

// statedTypes returns the type of each field on which the taps upstream agree, without the digits of a decimal.
func (s *sink) statedTypes(ctx context.Context) map[string]string {
	if s.inputTables == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, describeTimeout)
	defer cancel()
	inputs, _ := s.inputTables(ctx, 1) // Without them, the JSON decides.
	types := make(map[string]string)
	for _, input := range inputs {
		for _, c := range coltype.ColumnsOf(input) {
			if strings.HasPrefix(c.Type, "decimal") && strings.HasSuffix(c.Type, ")") {
				c.Type = "decimal"
			}
			if known, exists := types[c.Name]; exists && known != c.Type {
				c.Type = ""
			}
			types[c.Name] = c.Type
		}
	}
	return types
}

// fits reports whether JSON values are of the kind that a source gives, and the server can cast them to its type.
func (s *sink) fits(ctx context.Context, values [][]byte, source sourceType) bool {
	texts := []string{}
	for _, value := range values {
		if kindOfValue(value) != source.kind && !(source.kind == jq.Number && spellsNonFinite(value)) {
			return false
		}
		texts = append(texts, string(fieldpath.AppendUnquoted(nil, value)))
	}
	_, err := s.conn.Exec(ctx, "SELECT count(value::"+source.name+") FROM unnest($1::text[]) AS value", texts)
	return err == nil
}

// spellsNonFinite reports whether a JSON value is the string that stands for NaN or an infinity.
func spellsNonFinite(value []byte) bool {
	return slices.Contains([]string{`"NaN"`, `"Infinity"`, `"-Infinity"`}, string(value))
}

// kindOfValue gives both booleans the kind jq.True.
func kindOfValue(value []byte) jq.Kind {
	if kind := jq.KindOf(value); kind != jq.False {
		return kind
	}
	return jq.True
}

// typeOfJSON returns the type that holds JSON values other than null. That is text if there are none, or if their kinds differ.
func typeOfJSON(values [][]byte) string {
	typeOfKind := map[jq.Kind]string{jq.Number: "numeric", jq.True: "boolean", jq.Array: "jsonb", jq.Object: "jsonb", jq.String: "text"}
	if slices.ContainsFunc(values, func(value []byte) bool { return jq.KindOf(value) == jq.Number }) {
		values = slices.DeleteFunc(slices.Clone(values), spellsNonFinite)
	}
	name := "text"
	for i, value := range values {
		if next := typeOfKind[kindOfValue(value)]; i == 0 {
			name = next
		} else if next != name {
			return "text"
		}
	}
	return name
}
