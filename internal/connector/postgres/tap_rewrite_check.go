package postgres

// When the data files of a table change, the tap must find out whether its position is still valid. TRUNCATE and
// VACUUM FULL both create new files, but only VACUUM FULL preserves the rows, including their xmin.

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// errStaleSnapshot carries the SQLSTATE of a serialization failure, so that the transaction is retried.
var errStaleSnapshot = &pgconn.PgError{Code: "40001", Message: "a partition has changed while the tap waited for its lock"}

// detectReplacedRows checks whether the rows before pos are still those that existed before transaction xid. It
// returns "" if they are, and otherwise the reason why the table must be read from its start.
//
// The rows count as replaced if the table has no row older than xid. A partition that was added or removed does not
// matter, unless it brings in rows that the position has already passed.
func (ts *tableSession) detectReplacedRows(ctx context.Context, pos tablePosition, xid int64) (reason string, err error) {
	isRecent := ts.newFilter().writtenSince(xid)
	if hasOldRows, err := ts.anyRowMatches(ctx, ts.newFilter().where("NOT %s", isRecent)); err != nil || !hasOldRows {
		return "it was truncated, rewritten or replaced", err
	}
	if pos.isAtStart() {
		return "", nil
	}
	// List the partitions that changed since xid. The user may have privileges only on the parent table, so their rows
	// are selected through the parent. Filtering by a partition's constraint lets the server skip the other partitions.
	changed, err := ts.queryRows(ctx, partitionTreeCTE+`SELECT oid::regclass, coalesce(pg_get_partition_constraintdef(oid), 'true'), attached, unseen
		FROM tree JOIN pg_class r USING (oid), LATERAL (SELECT relfilenode <> coalesce(pg_relation_filenode(tree.oid), 0),
			EXISTS (SELECT FROM pg_inherits r WHERE inhrelid = tree.oid AND `+isRecent+`)) p (unseen, attached)
		WHERE relispartition AND oid <> $1::regclass AND (attached OR unseen OR `+isRecent+`)`, []byte(ts.info.quotedName))
	if err != nil {
		return "", err
	}
	for _, row := range changed {
		// The partition has a data file that is newer than this transaction's snapshot.
		if row[3] == "t" {
			return "", errStaleSnapshot
		}
		filter := ts.newFilter().alreadyPassed(pos).where("(%s)", row[1])
		hasPassedRows, err := ts.anyRowMatches(ctx, filter)
		keptOldRows := false
		if attached := row[2] == "t"; err == nil && hasPassedRows && !attached {
			keptOldRows, err = ts.anyRowMatches(ctx, filter.where("NOT %s", isRecent))
		}
		if err != nil || hasPassedRows && !keptOldRows {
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
