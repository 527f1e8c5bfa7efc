package postgres

// The tap reads a table in the order of its cursor columns, and its position marks the last row that it has read. When
// the data files of the table change, the tap must find out whether that position is still valid. TRUNCATE and VACUUM
// FULL both create new files, but only VACUUM FULL preserves the rows, including their xmin, the ID of the transaction
// that wrote them.
//
// In this file, "partition" means a partition of a Postgres table.

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// errStaleSnapshot carries the SQLSTATE of a serialization failure, so that the transaction is retried.
var errStaleSnapshot = &pgconn.PgError{Code: "40001", Message: "a partition has changed while the tap waited for its lock"}

// detectReplacedRows checks whether the rows before pos are still those that existed before transaction xid. It
// returns "" if they are, and otherwise the reason why the table must be read from its start.
//
// The rows count as replaced if the table has no row older than xid. A Postgres partition that was added or removed
// does not matter, unless it brings in rows that sort before pos, which the tap would never read.
func (ts *tableSession) detectReplacedRows(ctx context.Context, pos tablePosition, xid int64) (reason string, err error) {
	writtenSinceSQL := ts.newFilter().writtenSince(xid)
	if hasOldRows, err := ts.anyRowMatches(ctx, ts.newFilter().where("NOT %s", writtenSinceSQL)); err != nil || !hasOldRows {
		return "it was truncated, rewritten or replaced", err
	}
	if pos.isAtStart() {
		return "", nil
	}
	// List the partitions that changed since xid. The user may have privileges only on the parent table, so their rows
	// are selected through the parent. Filtering by a partition's constraint lets the server skip the other partitions.
	//
	// The columns are: 0, the name; 1, the constraint; 2, whether the partition was attached since xid; and 3, "unseen",
	// whether its data file is newer than this transaction's snapshot.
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
		filter := ts.newFilter().beforePosition(pos).where("(%s)", row[1])
		hasRowsBeforePos, err := ts.anyRowMatches(ctx, filter)
		keptOldRows := false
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
