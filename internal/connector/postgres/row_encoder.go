package postgres

// This file encodes the rows of a Postgres result as lines of JSON, for the Postgres taps and for the lookup step. The
// output equals that of the server's to_json function, but common types are converted here to take load off the server.
//
// With to_json for every column, reading a table of five columns also costs weir itself 1.4 times the CPU time.

import (
	"bytes"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/base/rawjson"
	"weir/internal/connector/text"
)

// jsonFormat selects how the text that Postgres prints for a value is converted to JSON.
type jsonFormat int

const (
	formatViaToJSON jsonFormat = iota // any other type: the statement wraps the column in to_json, so the server converts it
	formatJSON                        // the column's type is json or jsonb, so the value needs no conversion
	formatString
	formatNumber
	formatBool
	formatTimestamp
)

func jsonFormatOf(oid uint32) jsonFormat {
	switch oid {
	case pgtype.JSONOID, pgtype.JSONBOID:
		return formatJSON
	case pgtype.TextOID, pgtype.VarcharOID, pgtype.BPCharOID, pgtype.NameOID, pgtype.UUIDOID, pgtype.DateOID, pgtype.ByteaOID:
		return formatString
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.Float4OID, pgtype.Float8OID, pgtype.NumericOID:
		return formatNumber
	case pgtype.BoolOID:
		return formatBool
	case pgtype.TimestampOID, pgtype.TimestamptzOID:
		return formatTimestamp
	}
	return formatViaToJSON
}

// resultColumn describes one column of a statement's result.
type resultColumn struct {
	name       string
	field      string // the name in a row's JSON, which may have another letter case
	typeOID    uint32
	typeMod    int32 // pg_attribute.atttypmod, such as the digits of a numeric
	format     jsonFormat
	jsonPrefix []byte // the JSON that precedes the value: a brace or comma, the quoted name and a colon
}

// selectExpr returns the expression that selects the column. The caller must give the table or subquery in the FROM
// clause the alias r.
func (c resultColumn) selectExpr() string {
	if c.format == formatViaToJSON {
		return "to_json(r." + quoteIdent(c.name) + ")"
	}
	return "r." + quoteIdent(c.name)
}

// rowEncoder encodes a result row as a JSON object, with one member for each of its columns. A caller may select more
// values after those columns for its own use, such as a sort key. The encoder ignores them.
type rowEncoder []resultColumn

// newRowEncoder returns the encoder for the result of sql. It only prepares the statement, and does not run it.
func (s *session) newRowEncoder(ctx context.Context, sql string) (e rowEncoder, err error) {
	described, err := s.conn.Prepare(ctx, "", sql, nil)
	if err != nil {
		return nil, err
	}
	if len(described.ParamOIDs) > 0 {
		return nil, configErrorf("it has a parameter such as $1, and nothing gives that a value")
	}
	if len(described.Fields) == 0 {
		return nil, configErrorf("it returns no columns")
	}
	for _, f := range described.Fields {
		if e.columnIndex(f.Name) >= 0 {
			return nil, configErrorf("it has two columns named %s: rename one with AS", f.Name)
		}
		e = append(e, resultColumn{name: f.Name, typeOID: f.DataTypeOID, typeMod: f.TypeModifier, format: jsonFormatOf(f.DataTypeOID)})
	}
	fields, _, err := respellForCursor(e.names(), s.Cursor)
	if err != nil {
		return nil, err
	}
	for i, field := range fields {
		e[i].field, e[i].jsonPrefix = field, append(rawjson.Normal.AppendQuoted([]byte{','}, []byte(field)), ':')
	}
	if why := text.MissingUpsertedField(s.text, "schema", e.describeColumns()); why != "" {
		return nil, text.BadDataErrorf("it %s", why)
	}
	e[0].jsonPrefix[0] = '{'
	return e, nil
}

func (e rowEncoder) names() (names []string) {
	for _, c := range e {
		names = append(names, c.name)
	}
	return names
}

func (e rowEncoder) columnIndex(name string) int {
	return slices.IndexFunc(e, func(c resultColumn) bool { return c.name == name })
}

// selectList returns the expressions that select the encoder's columns from a table or subquery with the alias r.
func (e rowEncoder) selectList() (list []string) {
	for _, c := range e {
		list = append(list, c.selectExpr())
	}
	return list
}

// appendRow appends a row to b as a JSON object. The values are in the text format of Postgres, and nil is NULL.
func (e rowEncoder) appendRow(b []byte, values [][]byte) []byte {
	for i := range e {
		b = append(b, e[i].jsonPrefix...)
		switch v, format := values[i], e[i].format; {
		case v == nil:
			b = append(b, "null"...)
		// A finite number ends in a digit. NaN and Infinity end in a letter, and become strings because JSON lacks them.
		case format == formatNumber && v[len(v)-1] <= '9':
			b = append(b, v...)
		case format == formatBool && v[0] == 't':
			b = append(b, "true"...)
		case format == formatBool:
			b = append(b, "false"...)
		case format == formatTimestamp:
			b = appendTimestamp(b, v)
		case format == formatJSON, format == formatViaToJSON:
			b = appendSingleLineJSON(b, v)
		default:
			b = rawjson.Normal.AppendQuoted(b, v) // The server has already checked that v is valid UTF-8.
		}
	}
	return append(b, '}')
}

// appendTimestamp converts 2026-03-01 12:00:00+00 to "2026-03-01T12:00:00+00:00" and appends it. A timestamp
// without time zone has no offset.
func appendTimestamp(b, v []byte) []byte {
	b = append(b, '"')
	if date := bytes.IndexByte(v, ' '); date >= 0 { // "infinity" contains no space
		b, v = append(append(b, v[:date]...), 'T'), v[date+1:]
	}
	// The session's time zone is UTC, so the offset is always +00.
	if zone := bytes.IndexByte(v, '+'); zone >= 0 {
		b, v = append(append(b, v[:zone+3]...), ":00"...), v[zone+3:]
	}
	return append(append(b, v...), '"')
}

// appendSingleLineJSON appends the JSON text v with its line breaks replaced by spaces. That is safe because a
// raw line break in JSON can only be white space.
func appendSingleLineJSON(b, v []byte) []byte {
	b = append(b, v...)
	if v = b[len(b)-len(v):]; bytes.IndexByte(v, '\n') >= 0 || bytes.IndexByte(v, '\r') >= 0 {
		for i, c := range v {
			if c == '\n' || c == '\r' {
				v[i] = ' '
			}
		}
	}
	return b
}

func (e rowEncoder) describeColumns() []text.SchemaColumn {
	columns := make([]text.SchemaColumn, len(e))
	for i, c := range e {
		columns[i].Name = c.field
		if c.format != formatJSON && c.format != formatViaToJSON {
			columns[i].Sample = ""
		}
	}
	return columns
}
