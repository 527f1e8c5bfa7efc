package postgres

// How an INSERT into Postgres skips the rows that a table has already.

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

// uniqueIndex is a unique index or an exclusion constraint of a table, or of one of its partitions.
type uniqueIndex struct {
	Columns   []string // nil: it is partial, has expressions, or is no unique index
	Immediate bool     // it is not deferrable
}

func (x uniqueIndex) covers(columns []string) bool {
	return !slices.ContainsFunc(columns, func(c string) bool { return !slices.Contains(x.Columns, c) })
}

// indexColumns selects the names of the key's columns, for a row i of pg_index.
const indexColumns = `ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = i.indrelid AND attnum = ANY ((i.indkey::int2[])[:i.indnkeyatts - 1]))`

// indexes are those of the table, the shortest first.
func (s *sink) indexes(ctx context.Context) ([]uniqueIndex, error) {
	found, err := s.conn.Query(ctx, `WITH RECURSIVE tree (oid) AS (SELECT $1::regclass::oid
			UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid JOIN pg_class c ON c.oid = inhrelid WHERE relispartition)
		SELECT CASE WHEN indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL THEN `+indexColumns+` END, indimmediate
		FROM pg_index i JOIN tree ON indrelid = tree.oid WHERE indisunique OR indisexclusion ORDER BY indnkeyatts`, s.table)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(found, pgx.RowToStructByPos[uniqueIndex])
}

// conflictClause returns the end of an INSERT into a table of that schema. It is the first of these that the server plans:
//
//   - ON CONFLICT with the key, which needs the right to SELECT it.
//   - ON CONFLICT without a key, if no other index could refuse a row. Else it would drop rows without a word.
//   - Nothing. Then a duplicate is an error, which isDuplicate knows.
func (s *sink) conflictClause(ctx context.Context, sh table.Schema, explain string) (string, error) {
	indexes, err := s.indexes(ctx)
	if err != nil {
		return "", err
	}
	var isTable, hasPolicies bool
	err = s.conn.QueryRow(ctx, `SELECT relkind IN ('r', 'p'), row_security_active(oid) FROM pg_class WHERE oid = $1::regclass`, s.table).Scan(&isTable, &hasPolicies)
	if err != nil {
		return "", err
	}
	if sh.IsUpsert() {
		if slices.ContainsFunc(indexes, func(x uniqueIndex) bool {
			return !x.Immediate && len(x.Columns) == len(sh.Upsert) && x.covers(sh.Upsert)
		}) {
			return "", &stream.ConfigError{Err: fmt.Errorf("its unique key of %s is deferrable, and upsert needs one that is NOT DEFERRABLE", sh.DescribeKey())}
		}
		return sh.OnConflictSQL(), nil
	}
	id, line := sh.IDColumns()
	key := []string{id, line}
	own := slices.IndexFunc(indexes, func(x uniqueIndex) bool { return x.covers(key) })
	if own < 0 && isTable {
		return sh.OnConflictSQL(), nil // the server says what is missing
	}
	if own >= 0 {
		key = indexes[own].Columns // the key of a partitioned table has the columns of its partitioning too
		s.warnOfDefaults(sh, key)
	}
	var clauses []string
	if !slices.ContainsFunc(indexes, func(x uniqueIndex) bool { return !x.Immediate && x.covers(key) }) {
		if !hasPolicies { // with a key, each row must also pass the policies for SELECT
			clauses = append(clauses, " ON CONFLICT ("+quoteAll(key)+") DO NOTHING")
		}
		if isTable && !slices.ContainsFunc(indexes, func(x uniqueIndex) bool { return !x.Immediate || !x.covers([]string{id, line}) }) {
			clauses = append(clauses, " ON CONFLICT DO NOTHING")
		}
	}
	for _, clause := range clauses {
		_, err := s.conn.Exec(ctx, explain+clause)
		if pe, ok := errors.AsType[*pgconn.PgError](err); !ok || ClassifyError(pe) == store.Transient {
			return clause, err
		}
	}
	if !isTable {
		s.log.Warn("the sink cannot see a unique key: after a crash, rows may be there twice", "sink", s.name,
			"remedy", "give the table behind it a unique key of "+sh.DescribeKey())
	}
	return "", nil
}

// warnOfDefaults warns of a key that may differ for a row that comes again.
func (s *sink) warnOfDefaults(sh table.Schema, key []string) {
	for _, name := range key {
		if !sh.FillsColumn(name) {
			s.log.Warn("the unique key has a column that the sink does not fill: after a crash, rows may be there twice", "sink", s.name,
				"column", name, "remedy", "fill it from the line, with columns")
		}
	}
}

func quoteAll(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = pgx.Identifier{name}.Sanitize()
	}
	return strings.Join(quoted, ", ")
}

// isDuplicate reports whether an error comes from a unique index with the record's ID and the line. That index may be one of a
// partition, or of a table behind a view.
func (s *sink) isDuplicate(ctx context.Context, e *pgconn.PgError) (is bool, err error) {
	if e.Code != notUnique || s.IsUpsert() || e.ConstraintName == "" {
		return false, nil
	}
	id, line := s.IDColumns()
	err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_index i JOIN pg_class c ON c.oid = indexrelid JOIN pg_namespace n ON n.oid = relnamespace
		JOIN pg_attribute a ON a.attrelid = indrelid AND a.attname = $3::text AND (a.atttypid = 'bytea'::regtype OR indrelid = $5::regclass)
		WHERE nspname = $1 AND relname = $2 AND ARRAY[$3::text, $4::text] <@ `+indexColumns+`)`, e.SchemaName, e.ConstraintName, id, line, s.table).Scan(&is)
	return is, err
}

// Codes of SQLSTATE.
const (
	notNull   = "23502"
	notUnique = "23505"
)

// Bits of pg_trigger.tgtype (PostgreSQL, catalog/pg_trigger.h).
const (
	triggerBefore  = 1 << 1
	triggerInsert  = 1 << 2
	triggerUpdate  = 1 << 4
	triggerInstead = 1 << 6
)

// MayComeFromAfterTrigger looks for the function of such a trigger in the context of the error. The trigger may be on a partition, or behind a view.
func (s *sink) MayComeFromAfterTrigger(tx table.Transaction, why store.UnclassifiedError) (bool, error) {
	mask := triggerBefore | triggerInsert | triggerInstead
	if s.IsUpsert() {
		mask |= triggerUpdate
	}
	name, err := tx.Query(fmt.Sprintf(`SELECT proname::text FROM pg_trigger JOIN pg_proc p ON p.oid = tgfoid WHERE tgtype & %d = %d
		AND (strpos($1, proname || '(') > 0 OR strpos($1, proname || '"') > 0) LIMIT 1`, mask, triggerInsert), why.Where)
	return name != nil, err
}
