package postgres

// This file writes the rows of an upsert that takes its columns from the table. Lines that have the same fields are written
// together. The sink updates the rows that exist before it inserts the others, because INSERT … ON CONFLICT would check NOT NULL
// on the columns that a line leaves out even where the row has values for them.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"weir/internal/connector/table"
)

// refreshTableColumns builds the statements again if the table's columns have changed. A user may add the column that a
// line lacked, and replay that line while the sink is connected.
func (s *sink) refreshTableColumns(ctx context.Context) error {
	types, err := s.ensureTable(ctx)
	if err == nil && !maps.Equal(types, s.stmts.typesByName) {
		s.stmts, err = s.buildStatements(ctx)
	}
	return err
}

// lineGroup identifies the lines of a batch that are written together. Groups are written by ascending round.
type lineGroup struct {
	round  int // how often the fields of a key's lines have changed so far
	fields table.FieldSet
}

// upsertFields writes rows by lineGroup, so that the lines of a key keep their order.
func (s *sink) upsertFields(ctx context.Context, tx pgx.Tx, rows []table.Row) error {
	sets := make([]table.FieldSet, len(rows))
	for i := range rows {
		values, err := s.RowValues(ctx, &rows[i])
		if err != nil {
			return err
		}
		sets[i] = table.FieldSetOf(values)
	}
	if !slices.ContainsFunc(sets, func(set table.FieldSet) bool { return set != sets[0] }) {
		return s.upsertGroup(ctx, tx, sets[0], rows)
	}
	keys, err := s.numberKeys(ctx, tx, rows)
	if err != nil {
		return err
	}
	groups, lastOfKey := make(map[lineGroup][]table.Row), make(map[int]lineGroup)
	for i, row := range rows {
		group := lastOfKey[keys[i]]
		if group.fields != sets[i] {
			group = lineGroup{group.round + 1, sets[i]}
		}
		groups[group], lastOfKey[keys[i]] = append(groups[group], row), group
	}
	byRound := func(a, b lineGroup) int {
		return cmp.Or(cmp.Compare(a.round, b.round), cmp.Compare(a.fields, b.fields))
	}
	for _, group := range slices.SortedFunc(maps.Keys(groups), byRound) {
		if err := s.upsertGroup(ctx, tx, group.fields, groups[group]); err != nil {
			return err
		}
	}
	return nil
}

// numberKeys returns a number for each row, which is the same for rows with the same key. Only the server knows which
// spellings it takes for one key.
func (s *sink) numberKeys(ctx context.Context, tx pgx.Tx, rows []table.Row) ([]int, error) {
	key := s.KeyFieldSet()
	args, err := s.columnArrays(ctx, rows, key)
	if err != nil {
		return nil, err
	}
	schema, selectExprs, arrays := s.restrictTo(key)
	result, err := tx.Query(ctx, fmt.Sprintf(`SELECT min("row number") OVER (PARTITION BY %s) FROM (SELECT "row number", %s) AS typed ORDER BY "row number"`,
		schema.KeySQL(), typedLinesSQL(schema, selectExprs, arrays)), args...)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(result, pgx.RowTo[int])
}

// restrictTo returns the arguments of typedLinesSQL for only the columns of set.
func (s *sink) restrictTo(set table.FieldSet) (schema table.Schema, selectExprs, arrays []string) {
	schema = s.Schema
	schema.Columns = table.Select(set, s.Columns)
	for i := range len(set) {
		arrays = append(arrays, fmt.Sprintf("$%d::bytea[]", i+1))
	}
	return schema, table.Select(set, s.stmts.selectExprs), arrays
}

// upsertGroup writes rows that all have the fields of set.
func (s *sink) upsertGroup(ctx context.Context, tx pgx.Tx, set table.FieldSet, rows []table.Row) error {
	args, err := s.columnArrays(ctx, rows, set)
	if err != nil {
		return err
	}
	schema, selectExprs, arrays := s.restrictTo(set)
	var assignments []string
	for _, c := range schema.Columns {
		if !slices.Contains(schema.Upsert, c.Name) {
			assignments = append(assignments, c.Quoted()+" = line."+c.Quoted())
		}
	}
	sameKey, onConflict := sameKeySQL(schema, s.stmts.typesByName), schema.OnConflictSQL()
	with := `WITH "weir lines" AS (SELECT ` + lastLinesSQL(schema, selectExprs, arrays) + `)`
	newLines := fmt.Sprintf(`FROM "weir lines" line WHERE NOT EXISTS (SELECT FROM %s t WHERE %s)`, s.quotedTable, sameKey)
	if rows[0].MustBeNew {
		onConflict = schema.SkipOnConflictSQL()
	} else {
		update := ""
		if len(assignments) > 0 {
			update = fmt.Sprintf(`, "weir update" AS (UPDATE %s t SET %s FROM "weir lines" line WHERE %s)`,
				s.quotedTable, strings.Join(assignments, ", "), sameKey)
		}
		// Even an INSERT without rows would fail if the key is GENERATED ALWAYS.
		var hasNewLines bool
		if err := tx.QueryRow(ctx, with+update+` SELECT EXISTS (SELECT `+newLines+`)`, args...).Scan(&hasNewLines); err != nil || !hasNewLines {
			return err
		}
	}
	columns := schema.ColumnListSQL()
	result, err := tx.Exec(ctx, fmt.Sprintf(`%s INSERT INTO %s (%s) SELECT %[3]s %s%s`, with, s.quotedTable, columns, newLines, onConflict), args...)
	if err == nil && rows[0].MustBeNew && result.RowsAffected() == 0 {
		return table.ErrRowMayBeNewer
	}
	return err
}
