package postgres

// This file tells a Parquet sink with `types: input` the types of a tap's columns.

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgtype"

	"weir/internal/connector"
)

// parquetTypes maps the types of Postgres to those of a sink's key `columns`. The sink infers any other from the values.
var parquetTypes = map[uint32]string{
	pgtype.BoolOID: "boolean", pgtype.Int2OID: "smallint", pgtype.Int4OID: "integer", pgtype.Int8OID: "bigint",
	pgtype.Float4OID: "real", pgtype.Float8OID: "double",
	pgtype.TextOID: "text", pgtype.VarcharOID: "text", pgtype.BPCharOID: "text", pgtype.NameOID: "text", pgtype.IntervalOID: "text",
	pgtype.JSONOID: "json", pgtype.JSONBOID: "json", pgtype.UUIDOID: "uuid", pgtype.ByteaOID: "bytea",
	pgtype.DateOID: "date", pgtype.TimeOID: "time", pgtype.TimestampOID: "timestamp", pgtype.TimestamptzOID: "timestamptz",
}

// DescribeTables implements connector.TapCapabilities.DescribeTables. It waits for a server that is unavailable.
func (s *dataSource) DescribeTables(ctx context.Context, _ int) ([]connector.InputTable, error) {
	conn := &session{dataSource: s, txTimeout: responseTimeout}
	defer conn.close()
	var columns rowEncoder
	err := conn.runTxWithRetry(ctx, func(ctx context.Context) (err error) {
		sql := strings.TrimRight(s.Query, "; \t\r\n")
		if s.Query == "" {
			name, err := conn.resolveTable(ctx)
			if err != nil {
				return err
			}
			sql = "SELECT * FROM " + name
		}
		columns, err = conn.newRowEncoder(ctx, sql)
		return err
	})
	table, builtInTypes := connector.InputTable{Name: s.displayName}, pgtype.NewMap()
	for _, c := range columns {
		table.Columns = append(table.Columns, connector.Column{Name: c.field, Type: parquetType(builtInTypes, c.typeOID, c.typeMod)})
	}
	return []connector.InputTable{table}, err
}

// parquetType returns the Parquet type that holds the values of a column, or "" if the definition does not tell.
func parquetType(builtInTypes *pgtype.Map, oid uint32, typeMod int32) string {
	if t, ok := builtInTypes.TypeForOID(oid); ok {
		if array, isArray := t.Codec.(*pgtype.ArrayCodec); isArray {
			if element := parquetType(builtInTypes, array.ElementType.OID, typeMod); element != "" {
				return element + "[]"
			}
		}
	}
	const headerBytes = 4 // Postgres adds VARHDRSZ to the modifier of a numeric.
	if oid != pgtype.NumericOID || typeMod < headerBytes {
		return parquetTypes[oid]
	}
	// The scale has 11 bits and a sign. Parquet allows neither a negative one, nor one above the precision.
	precision, scale := (typeMod-headerBytes)>>16, (typeMod-headerBytes)<<21>>21
	return fmt.Sprintf("decimal(%d,%d)", max(precision, scale, precision-scale), max(scale, 0))
}
