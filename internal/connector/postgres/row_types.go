package postgres

// This file finds the types of the values in a row's JSON, for the taps and the lookup step. See package rowtype.

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/connector/text"
	"weir/internal/record/docbuffer"
	"weir/internal/record/rowtype"
)

// firstUserOID is the lowest OID of a type that is not built in, such as a composite or an array of a domain.
const firstUserOID = 16384

// valueTypes has the built-in types whose JSON does not tell what they are. An array has the type of its elements.
var valueTypes = func() map[uint32]*rowtype.Type {
	types := make(map[uint32]*rowtype.Type)
	add := func(t rowtype.Type, oids ...uint32) {
		for _, oid := range oids {
			types[oid] = &t
		}
	}
	add(rowtype.Type{Value: docbuffer.Timestamp}, pgtype.TimestampOID, pgtype.TimestampArrayOID, pgtype.TimestamptzOID, pgtype.TimestamptzArrayOID)
	add(rowtype.Type{Value: docbuffer.Date}, pgtype.DateOID, pgtype.DateArrayOID)
	add(rowtype.Type{Value: docbuffer.Time}, pgtype.TimeOID, pgtype.TimeArrayOID, pgtype.TimetzOID, pgtype.TimetzArrayOID)
	add(rowtype.Type{Value: docbuffer.Duration, DetailOf: rowtype.IntervalDetail}, pgtype.IntervalOID, pgtype.IntervalArrayOID)
	add(rowtype.Type{Value: docbuffer.Decimal}, pgtype.NumericOID, pgtype.NumericArrayOID)
	add(rowtype.Type{Value: docbuffer.UUID}, pgtype.UUIDOID, pgtype.UUIDArrayOID)
	add(rowtype.Type{Value: docbuffer.Float}, pgtype.Float4OID, pgtype.Float4ArrayOID, pgtype.Float8OID, pgtype.Float8ArrayOID)
	add(rowtype.Type{Value: docbuffer.SpelledBytes}, pgtype.ByteaOID, pgtype.ByteaArrayOID)
	return types
}()

// rowType returns the type of the encoder's rows, or nil if no role downstream can use it.
func (s *session) rowType(ctx context.Context, e rowEncoder) (_ *rowtype.Row, err error) {
	if !text.MarksTypes(s.text) {
		return nil, nil
	}
	columns := make(map[string]*rowtype.Type)
	for _, c := range e {
		if columns[c.field], err = s.valueType(ctx, c.typeOID); err != nil {
			return nil, err
		}
	}
	return rowtype.NewRow(docbuffer.AsPostgres, columns), nil
}

// partsOfTypeSQL selects the base of a domain or the element of an array without a name, or else each field of a composite.
const partsOfTypeSQL = `SELECT '', greatest(typbasetype, typelem) FROM pg_type WHERE oid = $1 AND (typtype = 'd' OR typcategory = 'A')
	UNION ALL SELECT attname::text, atttypid FROM pg_attribute JOIN pg_type t ON attrelid = typrelid
	WHERE t.oid = $1 AND attnum > 0 AND NOT attisdropped`

// valueType returns the type of a column's values. The server allows no type to contain itself, so the recursion ends.
func (s *session) valueType(ctx context.Context, oid uint32) (*rowtype.Type, error) {
	if oid < firstUserOID {
		return valueTypes[oid], nil
	}
	parts, err := s.queryRows(ctx, partsOfTypeSQL, fmt.Append(nil, oid))
	if err != nil {
		return nil, err
	}
	fields := make(map[string]*rowtype.Type)
	for _, part := range parts {
		t, err := s.valueType(ctx, uint32(parseInt(part[1])))
		if err != nil || part[0] == "" {
			return t, err
		}
		fields[part[0]] = t
	}
	return rowtype.Struct(fields), nil
}
