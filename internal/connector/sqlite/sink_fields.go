package sqlite

// This file writes the rows of an upsert that takes its columns from the table. Each line updates its row, and is inserted only if
// there is none. INSERT … ON CONFLICT alone would check NOT NULL on the columns that a line leaves out even where the row has
// values for them.

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/stream"
)

// queryRowFunc is the method QueryRowContext of a database or a transaction.
type queryRowFunc func(context.Context, string, ...any) *sql.Row

// queryColumns returns the names of the table's columns, and the types that they declare.
func (s *sink) queryColumns(ctx context.Context, queryRow queryRowFunc) (names, types []string, _ error) {
	const query = `SELECT json_array(json_group_array(name), json_group_array(type)) FROM pragma_table_info(?)`
	var text []byte
	if err := queryRow(ctx, query, strings.Trim(s.quotedTable, `"`)).Scan(&text); err != nil {
		return nil, nil, err
	}
	var lists [2][]string
	err := json.Unmarshal(text, &lists)
	return lists[0], lists[1], err
}

// loadTableColumns reads the table's columns. Each transaction does that, since a user may add the column that a line lacked,
// and replay that line while the database is open.
func (s *sink) loadTableColumns(ctx context.Context, queryRow queryRowFunc) error {
	names, _, err := s.queryColumns(ctx, queryRow)
	if err != nil {
		return err
	}
	return s.setTableColumns(names)
}

func (s *sink) setTableColumns(names []string) error {
	if configErr, ok := errors.AsType[*stream.ConfigError](s.SetTableColumns(names)); ok {
		return store.Permanent.Wrap(fmt.Errorf("%s: %w", s.displayName, configErr.Err))
	}
	return nil
}

// fieldStatements write a line that has certain fields. Both take the values of those fields.
type fieldStatements struct {
	update *sql.Stmt // nil if the line has only its key
	insert *sql.Stmt // does nothing if the key has a row
}

// upsertFields writes rows one at a time.
func (ins *txInserter) upsertFields(ctx context.Context, rows []table.Row) error {
	for i := range rows {
		values, err := ins.RowValues(ctx, &rows[i])
		if err != nil {
			return err
		}
		set := table.FieldSetOf(values)
		stmts, err := ins.prepareFields(ctx, set)
		if err != nil {
			return err
		}
		args := make([]any, len(values))
		for column, v := range values {
			if args[column], err = ins.bindValue(column, v); err != nil {
				return err
			}
		}
		args = table.Select(set, args)
		var written int64
		if stmts.update != nil && !rows[i].MustBeNew {
			written, err = ins.exec(ctx, stmts.update, args)
		}
		if err == nil && written == 0 {
			written, err = ins.exec(ctx, stmts.insert, args)
		}
		if err != nil {
			return err
		} else if rows[i].MustBeNew && written == 0 {
			return table.ErrRowMayBeNewer
		}
	}
	return nil
}

func (ins *txInserter) prepareFields(ctx context.Context, set table.FieldSet) (stmts fieldStatements, err error) {
	if stmts, isPrepared := ins.preparedByFields[set]; isPrepared {
		return stmts, nil
	}
	schema := ins.Schema
	schema.Columns = table.Select(set, ins.Columns)
	var params, assignments, sameKey []string
	for i, c := range schema.Columns {
		params = append(params, fmt.Sprintf("?%d", i+1))
		equation := c.Quoted() + " = " + params[i]
		if !slices.Contains(schema.Upsert, c.Name) {
			assignments = append(assignments, equation)
			continue
		}
		collation, err := ins.keyCollation(ctx, ins.tx, c.Name)
		if err != nil {
			return stmts, err
		}
		sameKey = append(sameKey, equation+" COLLATE "+collation)
	}
	where := strings.Join(sameKey, " AND ")
	if len(assignments) > 0 {
		update := fmt.Sprintf(`UPDATE %s SET %s WHERE %s`, ins.quotedTable, strings.Join(assignments, ", "), where)
		if stmts.update, err = ins.tx.PrepareContext(ctx, update); err != nil {
			return stmts, err
		}
	}
	stmts.insert, err = ins.tx.PrepareContext(ctx, fmt.Sprintf(`INSERT INTO %[1]s (%[2]s) SELECT %[3]s WHERE NOT EXISTS (SELECT 1 FROM %[1]s WHERE %[4]s)%[5]s`,
		ins.quotedTable, schema.ColumnListSQL(), strings.Join(params, ", "), where, schema.SkipOnConflictSQL()))
	if err == nil {
		ins.preparedByFields[set] = stmts
	}
	return stmts, err
}
