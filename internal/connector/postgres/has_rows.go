package postgres

import (
	"context"
	"errors"
	"log/slog"

	"github.com/jackc/pgx/v5"
)

// CountRows implements postgresconfig.Driver.
func (Driver) CountRows(ctx context.Context, url, table string, limit int64) (rows int64, _ error) {
	cfg, err := ParseURL(url, "weir")
	if err != nil {
		return 0, err
	}
	s := &sink{configuredTable: table, log: slog.New(slog.DiscardHandler)}
	if s.conn, err = pgx.ConnectConfig(ctx, cfg); err != nil {
		return 0, describeConnectionError(err)
	}
	defer s.disconnect()
	if err := s.resolveTableName(ctx); err != nil {
		return 0, err
	}
	// The sink needs only INSERT. Without SELECT, the size of a plain table still shows whether it may have a row.
	const inspectSQL = `SELECT relkind = 'r' AND NOT has_any_column_privilege(oid, 'SELECT'), least(pg_relation_size(oid), 1)
		FROM pg_class WHERE oid = to_regclass($1)`
	var isUnreadable bool
	err = s.conn.QueryRow(ctx, inspectSQL, s.quotedTable).Scan(&isUnreadable, &rows)
	if errors.Is(err, pgx.ErrNoRows) {
		return 0, nil
	} else if err != nil || isUnreadable && limit == 1 {
		return rows, err
	}
	err = s.conn.QueryRow(ctx, `SELECT count(*) FROM (SELECT 1 FROM `+s.quotedTable+` LIMIT $1) AS counted`, limit).Scan(&rows)
	return rows, err
}
