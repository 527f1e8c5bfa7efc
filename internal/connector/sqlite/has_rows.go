package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
)

// CountRows implements sqliteconfig.Driver.
func (Driver) CountRows(ctx context.Context, path, table string, limit int64) (rows int64, _ error) {
	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	// A read-only connection could not roll back the transaction of a run that was killed.
	options := url.Values{"mode": {"rw"}, "_pragma": {fmt.Sprintf("busy_timeout(%d)", busyTimeoutMillis)}}
	db, err := sql.Open("sqlite", (&url.URL{Scheme: "file", Path: path, RawQuery: options.Encode()}).String())
	if err != nil {
		return 0, err
	}
	defer db.Close()
	var found bool
	if err = db.QueryRowContext(ctx, `SELECT EXISTS (SELECT 1 FROM pragma_table_info(?))`, table).Scan(&found); found {
		err = db.QueryRowContext(ctx, `SELECT count(*) FROM (SELECT 1 FROM "`+table+`" LIMIT ?)`, limit).Scan(&rows) // A valid name has no quote.
	}
	return rows, err
}
