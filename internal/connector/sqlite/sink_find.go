package sqlite

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector/table"
)

// keyCollationSQL selects the collation that the unique key of the table ?1, which has ?2 columns, uses for the column ?3.
// It may differ from that of the column. An INTEGER PRIMARY KEY has no index.
const keyCollationSQL = `SELECT coalesce((SELECT x.coll FROM pragma_index_list(?1) l, pragma_index_xinfo(l.name) x
	WHERE l."unique" AND NOT l.partial AND (SELECT count(*) FROM pragma_index_info(l.name)) = ?2
	AND x.key AND x.name = ?3 COLLATE NOCASE), 'BINARY')`

func (s *sink) keyCollation(ctx context.Context, tx *sql.Tx, column string) (collation string, err error) {
	err = tx.QueryRowContext(ctx, keyCollationSQL, strings.Trim(s.quotedTable, `"`), len(s.Upsert), column).Scan(&collation)
	return collation, err
}

// findShape holds everything that the text of a txFinder's query depends on.
type findShape struct {
	rows           int
	comparesValues bool // all columns are bound, and not only those of the key
}

// txFinder implements table.Transaction.FindRows for one transaction.
type txFinder struct {
	*sink
	tx       *sql.Tx
	prepared map[findShape]*sql.Stmt // closed automatically when tx ends
}

func (f *txFinder) find(ctx context.Context, rows []table.Row, comparesValues bool) ([]table.StoredRow, error) {
	var bound []int // indexes of the columns whose values are bound
	for i, c := range f.Columns {
		if comparesValues || slices.Contains(f.Upsert, c.Name) {
			bound = append(bound, i)
		}
	}
	stored := make([]table.StoredRow, len(rows))
	var args []any
	for start := 0; start < len(rows); {
		shape := findShape{rowsPerStatement(len(rows)-start, len(bound)), comparesValues}
		args = args[:0]
		for i := range shape.rows {
			values, err := f.RowValues(ctx, &rows[start+i])
			if err != nil {
				return nil, err
			}
			for _, column := range bound {
				value, err := f.bindValue(column, values[column])
				if err != nil {
					return nil, err
				}
				args = append(args, value)
			}
		}
		if f.prepared[shape] == nil {
			if err := f.prepare(ctx, shape, bound); err != nil {
				return nil, err
			}
		}
		if err := queryStoredRows(ctx, f.prepared[shape], args, stored[start:]); err != nil {
			return nil, err
		}
		start += shape.rows
	}
	return stored, nil
}

// prepare prepares a query that selects, for each line, its index and the arguments of table.NewStoredRow.
func (f *txFinder) prepare(ctx context.Context, shape findShape, bound []int) (err error) {
	var key, content, sameKey, lines []string
	sameValues := []string{"1"}
	for _, c := range f.Columns {
		content = append(content, "quote(t."+c.Quoted()+")")
	}
	for n, column := range bound {
		c := f.Columns[column]
		// The plus sign makes the comparison convert the line's value by the column's affinity, as the INSERT does.
		stored, line := "t."+c.Quoted(), fmt.Sprintf("+line.column%d", n+2)
		if !slices.Contains(f.Upsert, c.Name) {
			sameValues = append(sameValues, stored+" IS "+line+" COLLATE BINARY")
			continue
		}
		collation, err := f.keyCollation(ctx, f.tx, c.Name)
		if err != nil {
			return err
		}
		key = append(key, "quote(coalesce("+stored+", "+line+"))")
		sameKey = append(sameKey, stored+" = "+line+" COLLATE "+collation)
	}
	for i := range shape.rows {
		lines = append(lines, fmt.Sprintf("(%d%s)", i, strings.Repeat(", ?", len(bound))))
	}
	const comma = " || ',' || "
	f.prepared[shape], err = f.tx.PrepareContext(ctx, fmt.Sprintf(
		`SELECT line.column1, %s, iif(t."%s" IS NULL, NULL, %s), %s FROM (VALUES %s) line LEFT JOIN %s t ON %s`,
		strings.Join(key, comma), f.Upsert[0], strings.Join(content, comma), strings.Join(sameValues, " AND "),
		strings.Join(lines, ", "), f.quotedTable, strings.Join(sameKey, " AND ")))
	return err
}

func queryStoredRows(ctx context.Context, query *sql.Stmt, args []any, stored []table.StoredRow) error {
	result, err := query.QueryContext(ctx, args...)
	if err != nil {
		return err
	}
	defer result.Close()
	var index, equalsLine int64
	var key, content sql.RawBytes
	for result.Next() {
		if err := result.Scan(&index, &key, &content, &equalsLine); err != nil {
			return err
		}
		stored[index] = table.NewStoredRow(key, content, equalsLine == 1)
	}
	return result.Err()
}
