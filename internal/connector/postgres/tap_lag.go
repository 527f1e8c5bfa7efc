package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"

	"weir/stream"
)

// maxExactCount is the largest lag, in rows, that the server counts exactly. A larger lag is estimated by the
// query planner.
const maxExactCount = 10_000

// lagMeter measures the lag of a tap that reads a Postgres table. The tap reads the rows in the order of a sort key, and
// its lag is the number of rows that come after its position in that order. The meter has its own connection, which
// stays open between measurements only while the tap has an open reader.
type lagMeter struct {
	// mu guards the fields below. It is held during a query, for as long as the caller's deadline allows.
	mu         sync.Mutex
	session    *tableSession
	readerOpen bool
}

// setReaderOpen records whether the tap has an open reader. It also closes the meter's connection, so that none outlives
// a reader. The next measurement connects again.
func (m *lagMeter) setReaderOpen(open bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.readerOpen = open
	m.session.close()
}

// measure returns the number of rows after pos. It makes a single attempt.
func (m *lagMeter) measure(ctx context.Context, pos tablePosition) (stream.Lag, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	session, lag := m.session, stream.Lag{Unit: stream.LagRows}
	if !m.readerOpen {
		defer session.close()
	}
	err := session.runTx(ctx, func(ctx context.Context) (err error) {
		// If the table has been replaced, checkTable resets pos to the start of the table, so that all its rows count as lag.
		if _, err = session.checkTable(ctx, &pos); err == nil {
			lag.Behind, err = session.countRowsAfter(ctx, pos)
		}
		return err
	})
	if err != nil {
		return lag, session.wrapError(session.classifyError(err))
	}
	return lag, nil
}

// countRowsAfter returns how many rows come after pos.
//
// The tap reads a table in key order, in successive scans that are called rounds. A round starts after pos.lower, where
// the previous round ended. It ends at pos.upper, the greatest key that the table had when the round started. If pos is
// in the middle of a round, the result is the rest of that round plus all rows beyond it.
func (ts *tableSession) countRowsAfter(ctx context.Context, pos tablePosition) (int64, error) {
	if pos.upper.key == "" { // No round is in progress.
		// The second argument of afterBound is the key of the last row that was read beyond the bound. There is none here.
		return ts.countRows(ctx, ts.newFilter().afterBound(pos.lower, ""))
	}
	leftInRound, err := ts.countRows(ctx, ts.newFilter().restOfRound(pos))
	if err != nil {
		return 0, err
	}
	afterRound, err := ts.countRows(ctx, ts.newFilter().afterBound(pos.upper, ""))
	return leftInRound + afterRound, err
}

// countRows returns the number of rows that match filter. From maxExactCount on, the result is an estimate.
func (ts *tableSession) countRows(ctx context.Context, filter *rowFilter) (int64, error) {
	order := ""
	// If an index covers the first column of the sort key, an ORDER BY makes the server use it instead of scanning the table.
	if ts.info.indexedPrefixLen > 0 {
		order = " ORDER BY " + joinColumnNames(ts.info.sortKey[:1], qualifiedName)
	}
	row, err := ts.queryRow(ctx, fmt.Sprintf("SELECT count(*) FROM (SELECT%s%s LIMIT %d) c", filter.fromClause(), order, maxExactCount), filter.args...)
	if err != nil {
		return 0, err
	}
	if n := parseInt(row[0]); n < maxExactCount {
		return n, nil
	}
	if row, err = ts.queryRow(ctx, "EXPLAIN (FORMAT JSON) SELECT"+filter.fromClause(), filter.args...); err != nil {
		return 0, err
	}
	var plans [1]struct {
		Plan struct {
			Rows float64 `json:"Plan Rows"`
		}
	}
	err = json.Unmarshal([]byte(row[0]), &plans)
	return max(maxExactCount, int64(plans[0].Plan.Rows)), err
}
