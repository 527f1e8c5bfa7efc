package kinds

import (
	"context"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/postgres"
	"weir/internal/connector/sqlite"
)

// tableQueryTimeout limits InspectTable. It is short, because the user is waiting for the run to start.
const tableQueryTimeout = 10 * time.Second

// InspectTable finds out whether the table of a sink has rows. databaseFiles lists the files of a SQLite sink, which
// may have one for each node. The result is zero for a sink without a table.
func InspectTable(ctx context.Context, s *Sink, databaseFiles []string) (result connector.Inspection) {
	ctx, cancel := context.WithTimeout(ctx, tableQueryTimeout)
	defer cancel()
	var err error
	switch {
	case s.Postgres != nil:
		result.HasRows, err = postgres.HasRows(ctx, string(s.Postgres.URL), s.Postgres.Table)
	case s.SQLite != nil:
		for _, path := range databaseFiles {
			if result.HasRows, err = sqlite.HasRows(ctx, path, s.SQLite.Table); result.HasRows || err != nil {
				break
			}
		}
	default:
		return result
	}
	result.Table = DescribeDestination(s)
	if err != nil {
		result.HasRows, result.TableError = true, err.Error()
	}
	return result
}
