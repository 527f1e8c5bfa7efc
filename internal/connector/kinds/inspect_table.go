package kinds

import (
	"context"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/postgres/postgresconfig"
	"weir/internal/connector/sqlite/sqliteconfig"
)

// tableQueryTimeout limits InspectTable. It is short, because the user is waiting for the run to start.
const tableQueryTimeout = 10 * time.Second

// InspectTable finds out whether the table of a sink has rows. databaseFiles lists the files of a SQLite sink, which
// may have one for each node. The result is zero for a sink without a table.
func InspectTable(ctx context.Context, s *Sink, databaseFiles []string) (result connector.Inspection) {
	if s.tableSettings() == nil {
		return result
	}
	ctx, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	rows, err := CountRows(ctx, s, databaseFiles, 1)
	result.Table, result.HasRows = DescribeDestination(s), rows > 0
	if err != nil {
		result.HasRows, result.TableError = true, err.Error()
	}
	return result
}

// CountRows counts the rows in the table of a sink, up to limit in each database. A table that does not exist has none.
func CountRows(ctx context.Context, s *Sink, databaseFiles []string, limit int64) (total int64, _ error) {
	if s.Postgres != nil {
		driver, err := postgresconfig.Slot.Driver()
		if err != nil {
			return 0, err
		}
		return driver.CountRows(ctx, string(s.Postgres.URL), s.Postgres.Table, limit)
	}
	driver, err := sqliteconfig.Slot.Driver()
	if err != nil {
		return 0, err
	}
	for _, path := range databaseFiles {
		rows, err := driver.CountRows(ctx, path, s.SQLite.Table, limit)
		if total += rows; err != nil {
			return total, err
		}
	}
	return total, nil
}
