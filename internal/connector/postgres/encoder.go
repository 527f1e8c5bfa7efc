package postgres

// Rows as lines of JSON. The result is that of to_json, but common types are converted here, which spares the server.

import (
	"bytes"
	"context"
	"slices"

	"github.com/jackc/pgx/v5/pgtype"
)

// form is how the text of a value becomes JSON.
type form int

const (
	byServer form = iota // the statement has to_json around the column
	asJSON
	asString
	asNumber
	asBool
	asTime
)

func formOf(oid uint32) form {
	switch oid {
	case pgtype.JSONOID, pgtype.JSONBOID:
		return asJSON
	case pgtype.TextOID, pgtype.VarcharOID, pgtype.BPCharOID, pgtype.NameOID, pgtype.UUIDOID, pgtype.DateOID, pgtype.ByteaOID:
		return asString
	case pgtype.Int2OID, pgtype.Int4OID, pgtype.Int8OID, pgtype.Float4OID, pgtype.Float8OID, pgtype.NumericOID:
		return asNumber
	case pgtype.BoolOID:
		return asBool
	case pgtype.TimestampOID, pgtype.TimestamptzOID:
		return asTime
	}
	return byServer
}

// column is a column of a result.
type column struct {
	name   string
	oid    uint32 // of its type
	form   form
	member []byte // the JSON before its value
}

// selected is the column's entry in a select list.
func (c column) selected() string {
	if c.form == byServer {
		return "to_json(r." + quote(c.name) + ")"
	}
	return "r." + quote(c.name)
}

// encoder makes JSON of the first columns of a row.
type encoder []column

// describe returns the encoder for the result of a statement, without running it.
func (s *session) describe(ctx context.Context, sql string) (e encoder, err error) {
	described, err := s.pg.Prepare(ctx, "", sql, nil)
	if err != nil {
		return nil, err
	}
	if len(described.ParamOIDs) > 0 {
		return nil, badConfig("it has a parameter such as $1, and nothing gives that a value")
	}
	if len(described.Fields) == 0 {
		return nil, badConfig("it returns no columns")
	}
	for _, f := range described.Fields {
		if e.index(f.Name) >= 0 {
			return nil, badConfig("it has two columns named %s: rename one with AS", f.Name)
		}
		e = append(e, column{f.Name, f.DataTypeOID, formOf(f.DataTypeOID), append(appendString([]byte{','}, []byte(f.Name)), ':')})
	}
	e[0].member[0] = '{'
	return e, nil
}

func (e encoder) index(name string) int {
	return slices.IndexFunc(e, func(c column) bool { return c.name == name })
}

// selectList names the columns of the relation r.
func (e encoder) selectList() (list []string) {
	for _, c := range e {
		list = append(list, c.selected())
	}
	return list
}

func (e encoder) append(b []byte, values [][]byte) []byte {
	for i := range e {
		b = append(b, e[i].member...)
		switch v, form := values[i], e[i].form; {
		case v == nil:
			b = append(b, "null"...)
		case form == asNumber && v[len(v)-1] <= '9': // NaN and Infinity are no numbers of JSON
			b = append(b, v...)
		case form == asBool && v[0] == 't':
			b = append(b, "true"...)
		case form == asBool:
			b = append(b, "false"...)
		case form == asTime:
			b = appendTime(b, v)
		case form == asJSON, form == byServer:
			b = appendLine(b, v)
		default:
			b = appendString(b, v)
		}
	}
	return append(b, '}')
}

// appendTime turns 2026-03-01 12:00:00+00 into "2026-03-01T12:00:00+00:00". The zone is missing for a timestamp without one.
func appendTime(b, v []byte) []byte {
	b = append(b, '"')
	if date := bytes.IndexByte(v, ' '); date >= 0 { // infinity has none
		b, v = append(append(b, v[:date]...), 'T'), v[date+1:]
	}
	if zone := bytes.IndexByte(v, '+'); zone >= 0 {
		b, v = append(append(b, v[:zone+3]...), ":00"...), v[zone+3:]
	}
	return append(append(b, v...), '"')
}

// appendLine appends JSON as one line. A line break in JSON can only be white space.
func appendLine(b, v []byte) []byte {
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

// appendString appends a string of JSON. The server has checked that v is UTF-8.
func appendString(b, v []byte) []byte {
	const hex, short = "0123456789abcdef", "btn.fr" // short begins at the backspace
	b = append(b, '"')
	plain := 0
	for i, c := range v {
		if c >= ' ' && c != '"' && c != '\\' {
			continue
		}
		b, plain = append(append(b, v[plain:i]...), '\\'), i+1
		switch {
		case c >= ' ':
			b = append(b, c)
		case c >= '\b' && c <= '\r' && c != '\v':
			b = append(b, short[c-'\b'])
		default:
			b = append(b, 'u', '0', '0', hex[c>>4], hex[c&15])
		}
	}
	return append(append(b, v[plain:]...), '"')
}
