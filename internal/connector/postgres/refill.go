package postgres

// Whether a table that has other files also has other rows.

import (
	"context"

	"github.com/jackc/pgx/v5/pgconn"
)

// errOldSnapshot has the SQLSTATE of a serialization failure, so the transaction is retried.
var errOldSnapshot = &pgconn.PgError{Code: "40001", Message: "a partition has changed while the tap waited for its lock"}

// refilled returns why the rows before a mark are not those that were there before the transaction xid, or "" if they are.
// VACUUM FULL makes new files too, but keeps the rows' xmin. A partition that comes or goes does not count, unless it brings such rows.
func (v *view) refilled(ctx context.Context, m mark, xid int64) (why string, err error) {
	recent := v.statement().since(xid)
	if old, err := v.exists(ctx, v.statement().where("NOT %s", recent)); err != nil || !old {
		return "it was truncated, rewritten or replaced", err
	}
	if m.atStart() {
		return "", nil
	}
	// The user may have rights only for the parent. There a partition's constraint lets the server skip the other partitions.
	changed, err := v.rows(ctx, tree+`SELECT oid::regclass, coalesce(pg_get_partition_constraintdef(oid), 'true'), attached, unseen
		FROM tree JOIN pg_class r USING (oid), LATERAL (SELECT relfilenode <> coalesce(pg_relation_filenode(tree.oid), 0),
			EXISTS (SELECT FROM pg_inherits r WHERE inhrelid = tree.oid AND `+recent+`)) p (unseen, attached)
		WHERE relispartition AND oid <> $1::regclass AND (attached OR unseen OR `+recent+`)`, []byte(v.l.table))
	if err != nil {
		return "", err
	}
	for _, row := range changed {
		if row[3] == "t" {
			return "", errOldSnapshot
		}
		s := v.statement().passed(m).where("(%s)", row[1])
		some, err := v.exists(ctx, s)
		kept := false
		if attached := row[2] == "t"; err == nil && some && !attached {
			kept, err = v.exists(ctx, s.where("NOT %s", recent))
		}
		if err != nil || some && !kept {
			return "its partition " + row[0] + " was attached or refilled with rows that the cursor has passed", err
		}
	}
	return "", nil
}

// exists reports whether a statement keeps any row.
func (v *view) exists(ctx context.Context, s *statement) (bool, error) {
	rows, err := v.rows(ctx, "SELECT"+s.from()+" LIMIT 1", s.args...)
	return len(rows) > 0, err
}
