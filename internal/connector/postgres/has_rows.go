package postgres

import (
	"context"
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
	var found bool
	if err = s.conn.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, s.quotedTable).Scan(&found); found {
		err = s.conn.QueryRow(ctx, `SELECT count(*) FROM (SELECT 1 FROM `+s.quotedTable+` LIMIT $1) AS counted`, limit).Scan(&rows)
	}
	return rows, err
}
