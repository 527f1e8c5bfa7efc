package postgres

// A record may be delivered to the sink more than once. Its rows then have the same record ID and line number, which
// form a unique key of the table. This file determines how an INSERT skips such duplicates.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"weir/internal/connector/store"
	"weir/internal/connector/table"
	"weir/stream"
)

// uniqueIndex describes a unique index or an exclusion constraint of a table, or of one of its partitions.
type uniqueIndex struct {
	Columns   []string // nil for a partial index, an index with expressions, or one that is not a valid unique index
	Immediate bool     // the constraint is not deferrable
}

// hasColumns reports whether the index includes all of the given columns.
func (idx uniqueIndex) hasColumns(columns []string) bool {
	return !slices.ContainsFunc(columns, func(c string) bool { return !slices.Contains(idx.Columns, c) })
}

// indexColumnsSQL is an expression for the names of the key columns of the pg_index row with the alias i.
const indexColumnsSQL = `ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = i.indrelid AND attnum = ANY ((i.indkey::int2[])[:i.indnkeyatts - 1]))`

// loadUniqueIndexes returns the unique indexes of the table and its partitions, those with the fewest columns first.
func (s *sink) loadUniqueIndexes(ctx context.Context) ([]uniqueIndex, error) {
	rows, err := s.conn.Query(ctx, `WITH RECURSIVE tree (oid) AS (SELECT $1::regclass::oid
			UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid JOIN pg_class c ON c.oid = inhrelid WHERE relispartition)
		SELECT CASE WHEN indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL THEN `+indexColumnsSQL+` END, indimmediate
		FROM pg_index i JOIN tree ON indrelid = tree.oid WHERE indisunique OR indisexclusion ORDER BY indnkeyatts`, s.quotedTable)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[uniqueIndex])
}

// conflictClause returns the ON CONFLICT clause to append to the sink's INSERT. A sink that upserts always gets the
// clause that updates the existing row. For any other sink, conflictClause picks the first of these options that the
// server accepts:
//
//   - ON CONFLICT with the columns of the unique key. This needs the SELECT privilege on them.
//   - ON CONFLICT without columns, but only if no other index could reject a row. Otherwise it would silently drop
//     rows that are not duplicates.
//   - No clause, returned as "". A duplicate then causes an error, which isDuplicate recognizes.
//
// explainSQL is an EXPLAIN of the INSERT, with which a clause can be tried without writing anything.
func (s *sink) conflictClause(ctx context.Context, schema table.Schema, explainSQL string) (string, error) {
	indexes, err := s.loadUniqueIndexes(ctx)
	if err != nil {
		return "", err
	}
	var isBaseTable, hasRowSecurity bool
	err = s.conn.QueryRow(ctx, `SELECT relkind IN ('r', 'p'), row_security_active(oid) FROM pg_class WHERE oid = $1::regclass`,
		s.quotedTable).Scan(&isBaseTable, &hasRowSecurity)
	if err != nil {
		return "", err
	}
	if schema.IsUpsert() {
		if slices.ContainsFunc(indexes, func(idx uniqueIndex) bool {
			return !idx.Immediate && len(idx.Columns) == len(schema.Upsert) && idx.hasColumns(schema.Upsert)
		}) {
			return "", &stream.ConfigError{Err: fmt.Errorf("its unique key of %s is deferrable, and upsert needs one that is NOT DEFERRABLE",
				schema.DescribeKey())}
		}
		return schema.OnConflictSQL(), nil
	}
	id, line := schema.IDColumns() // the names of the columns for the record ID and the line number
	key := []string{id, line}
	keyIndex := slices.IndexFunc(indexes, func(idx uniqueIndex) bool { return idx.hasColumns(key) })
	if keyIndex < 0 && isBaseTable {
		// The table lacks the unique key. Name its columns anyway, so that the server rejects the INSERT and reports the problem.
		return schema.OnConflictSQL(), nil
	}
	if keyIndex >= 0 {
		key = indexes[keyIndex].Columns // the key of a partitioned table also includes the partitioning columns
		s.warnOfUnfilledKeyColumns(schema, key)
	}
	var clauses []string
	// ON CONFLICT does not work with a deferrable key.
	if !slices.ContainsFunc(indexes, func(idx uniqueIndex) bool { return !idx.Immediate && idx.hasColumns(key) }) {
		// If the clause names columns, the server also checks each new row against the row security policies for SELECT, which
		// could reject a row that the sink may insert.
		if !hasRowSecurity {
			clauses = append(clauses, " ON CONFLICT ("+quoteIdentList(key)+") DO NOTHING")
		}
		if isBaseTable && !slices.ContainsFunc(indexes, func(idx uniqueIndex) bool { return !idx.Immediate || !idx.hasColumns([]string{id, line}) }) {
			clauses = append(clauses, " ON CONFLICT DO NOTHING")
		}
	}
	for _, clause := range clauses {
		_, err := s.conn.Exec(ctx, explainSQL+clause)
		// Try the next clause only if the server has rejected this one for good. Return after a success or any other error.
		if pe, ok := errors.AsType[*pgconn.PgError](err); !ok || ClassifyError(pe) == store.Transient {
			return clause, err
		}
	}
	if !isBaseTable {
		s.log.Warn("the sink cannot see a unique key: after a crash, rows may be duplicated", "sink", s.displayName,
			"remedy", "give the underlying table a unique key of "+schema.DescribeKey())
	}
	return "", nil
}

// warnOfUnfilledKeyColumns warns about columns of the unique key for which the sink's INSERT supplies no value. Such a
// column gets its default, which may differ when a row is delivered again, so the key would not catch the duplicate.
func (s *sink) warnOfUnfilledKeyColumns(schema table.Schema, key []string) {
	for _, name := range key {
		if !schema.FillsColumn(name) {
			s.log.Warn("the unique key has a column that the sink does not fill: after a crash, rows may be duplicated", "sink", s.displayName,
				"column", name, "remedy", "fill it from the line, with columns")
		}
	}
}

func quoteIdentList(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = pgx.Identifier{name}.Sanitize()
	}
	return strings.Join(quoted, ", ")
}

// isDuplicate reports whether e is a violation of a unique index that includes the record ID and the line number.
// That index may belong to a partition, or to the table that underlies a view. If it is not on the sink's own table, its
// ID column must also have the type of a record ID, bytea.
func (s *sink) isDuplicate(ctx context.Context, e *pgconn.PgError) (duplicate bool, err error) {
	if e.Code != codeUniqueViolation || s.IsUpsert() || e.ConstraintName == "" {
		return false, nil
	}
	id, line := s.IDColumns()
	err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_index i JOIN pg_class c ON c.oid = indexrelid JOIN pg_namespace n ON n.oid = relnamespace
		JOIN pg_attribute a ON a.attrelid = indrelid AND a.attname = $3::text AND (a.atttypid = 'bytea'::regtype OR indrelid = $5::regclass)
		WHERE nspname = $1 AND relname = $2 AND ARRAY[$3::text, $4::text] <@ `+indexColumnsSQL+`)`,
		e.SchemaName, e.ConstraintName, id, line, s.quotedTable).Scan(&duplicate)
	return duplicate, err
}

// SQLSTATE codes.
const (
	codeNotNullViolation = "23502"
	codeUniqueViolation  = "23505"
)

// Bits of pg_trigger.tgtype (PostgreSQL, catalog/pg_trigger.h).
const (
	triggerBefore  = 1 << 1
	triggerInsert  = 1 << 2
	triggerUpdate  = 1 << 4
	triggerInstead = 1 << 6
)

// MayComeFromAfterTrigger reports whether an insert may have failed in an AFTER INSERT trigger. Such a trigger runs after
// the unique keys are checked, so a duplicate row never reaches it. The method looks for the function of such a trigger in
// cause.Where, the server's call stack. It considers the triggers of all tables, since the one in question may be on a
// partition, or on the table that underlies a view.
func (s *sink) MayComeFromAfterTrigger(tx table.Transaction, cause store.UnclassifiedError) (bool, error) {
	mask := triggerBefore | triggerInsert | triggerInstead
	if s.IsUpsert() {
		mask |= triggerUpdate
	}
	name, err := tx.Query(fmt.Sprintf(`SELECT proname::text FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgtype & %d = %d
		AND (strpos($1, proname || '(') > 0 OR strpos($1, proname || '"') > 0) LIMIT 1`, mask, triggerInsert), cause.Where)
	return name != nil, err
}
