package postgres

// The tap reads a table in the order of columns that the user names, called its cursor. Its position marks the last row
// that it has read. When the data files of the table change, the tap must find out whether that position is still valid.
// TRUNCATE and VACUUM FULL both create new files, but only VACUUM FULL preserves the rows, including their xmin, the ID
// of the transaction that wrote them.
//
// In this file, "partition" means a partition of a Postgres table.

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// errStaleSnapshot carries the SQLSTATE of a serialization failure, so that the transaction is retried.
var errStaleSnapshot = &pgconn.PgError{Code: "40001", Message: "a partition has changed while the tap waited for its lock"}

// detectReplacedRows checks whether the rows before pos are still those that the tap has read. It returns "" if they
// are, and otherwise the reason why the table must be read from its start. xid is the first transaction ID that was too
// new for the tap's last read to see. Rows that were written before xid are called old.
//
// If the table has no old row at all, its rows count as replaced. A partition that was added or removed does not matter,
// unless it brings in rows that sort before pos, which the tap would never read.
func (ts *tableSession) detectReplacedRows(ctx context.Context, pos tablePosition, xid int64) (reason string, err error) {
	writtenSinceSQL := ts.newFilter().writtenSince(xid)
	if hasOldRows, err := ts.anyRowMatches(ctx, ts.newFilter().where("NOT %s", writtenSinceSQL)); err != nil || !hasOldRows {
		return "it was truncated, rewritten or replaced", err
	}
	if pos.isAtStart() {
		return "", nil
	}
	// List the partitions that have changed since xid. partitionTreeCTE defines "tree" as the table and all its partitions.
	// The result has four columns:
	//
	//   - 0: the partition's name.
	//   - 1: its constraint, the condition that its rows satisfy.
	//   - 2: "attached", whether it was attached to the table since xid.
	//   - 3: "unseen", whether its data file was replaced after this transaction took its snapshot.
	changedPartitions, err := ts.queryRows(ctx, partitionTreeCTE+`SELECT oid::regclass, coalesce(pg_get_partition_constraintdef(oid), 'true'), attached, unseen
		FROM tree JOIN pg_class r USING (oid), LATERAL (SELECT relfilenode <> coalesce(pg_relation_filenode(tree.oid), 0),
			EXISTS (SELECT FROM pg_inherits r WHERE inhrelid = tree.oid AND `+writtenSinceSQL+`)) p (unseen, attached)
		WHERE relispartition AND oid <> $1::regclass AND (attached OR unseen OR `+writtenSinceSQL+`)`, []byte(ts.info.quotedName))
	if err != nil {
		return "", err
	}
	for _, row := range changedPartitions {
		if row[3] == "t" {
			return "", errStaleSnapshot
		}
		// The user may have privileges only on the parent table, so select the partition's rows through the parent. Filtering by
		// the constraint lets the server skip the other partitions.
		filter := ts.newFilter().beforePosition(pos).where("(%s)", row[1])
		hasRowsBeforePos, err := ts.anyRowMatches(ctx, filter)
		keptOldRows := false
		// If a partition still has old rows before pos, it was not refilled. That says nothing about a newly attached one, whose
		// rows the tap has never read, however old they are.
		if attached := row[2] == "t"; err == nil && hasRowsBeforePos && !attached {
			keptOldRows, err = ts.anyRowMatches(ctx, filter.where("NOT %s", writtenSinceSQL))
		}
		if err != nil || hasRowsBeforePos && !keptOldRows {
			return "its partition " + row[0] + " was attached or refilled with rows that the cursor has passed", err
		}
	}
	return "", nil
}

// anyRowMatches reports whether at least one row of the table matches filter.
func (ts *tableSession) anyRowMatches(ctx context.Context, filter *rowFilter) (bool, error) {
	rows, err := ts.queryRows(ctx, "SELECT"+filter.fromClause()+" LIMIT 1", filter.args...)
	return len(rows) > 0, err
}
