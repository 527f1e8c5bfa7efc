package postgres

import (
	"context"
	"log/slog"

	"github.com/jackc/pgx/v5"
)

// HasRows reports whether the table that a sink would write exists and has a row. It creates nothing.
func HasRows(ctx context.Context, url, table string) (found bool, _ error) {
	cfg, err := ParseURL(url, "weir")
	if err != nil {
		return false, err
	}
	s := &sink{configuredTable: table, log: slog.New(slog.DiscardHandler)}
	if s.conn, err = pgx.ConnectConfig(ctx, cfg); err != nil {
		return false, describeConnectionError(err)
	}
	defer s.disconnect()
	if err := s.resolveTableName(ctx); err != nil {
		return false, err
	}
	if err = s.conn.QueryRow(ctx, `SELECT to_regclass($1) IS NOT NULL`, s.quotedTable).Scan(&found); found {
		err = s.conn.QueryRow(ctx, `SELECT EXISTS (SELECT 1 FROM `+s.quotedTable+`)`).Scan(&found)
	}
	return found, err
}
